//! The kept notes, without their texts.

use std::collections::BTreeMap;

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::time::Micros;

/// What is known of a kept note without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kept {
    /// CRC-32C of its bytes.
    pub crc: u32,
    /// Time of its seal.
    pub sealed: Micros,
    /// Never thinned out: the last one under its key set, or the first over a change of members.
    pub for_good: bool,
}

/// The kept notes of a ledger, as its marker has them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptNotes {
    /// By size.
    pub by_size: BTreeMap<u64, Kept>,
    /// Id of the key set that the newest is signed by; zeros before the first.
    pub keyset: [u8; 32],
}

impl KeptNotes {
    /// Adds a note that is newer than all here. `for_good`: it is the first over a change of members.
    pub(super) fn push(&mut self, checkpoint: &Checkpoint, crc: u32, for_good: bool) {
        if let Some(mut newest) = self.by_size.last_entry() {
            newest.get_mut().for_good |= self.keyset != checkpoint.keyset;
        }
        self.keyset = checkpoint.keyset;
        let kept = Kept {
            crc,
            sealed: checkpoint.sealed,
            for_good,
        };
        self.by_size.insert(checkpoint.size.0, kept);
    }
}
