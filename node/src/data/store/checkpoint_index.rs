//! The metadata of the retained checkpoints.

use std::collections::BTreeMap;

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::time::Micros;

/// The metadata of a retained checkpoint, available without reading its note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointMeta {
    /// The CRC-32C of the note.
    pub crc: u32,
    /// The time of its seal.
    pub sealed: Micros,
    /// Whether it is exempt from thinning: it is the last checkpoint under its key set, or the
    /// first that covers a membership change.
    pub for_good: bool,
}

/// The retained checkpoints of a ledger, as stored in its marker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckpointIndex {
    /// The checkpoints, by size.
    pub by_size: BTreeMap<u64, CheckpointMeta>,
    /// The id of the key set that signed the newest checkpoint; zeros before the first.
    pub keyset: [u8; 32],
}

impl CheckpointIndex {
    /// Adds the newest checkpoint. `for_good` means that it is the first to cover a membership
    /// change.
    pub(super) fn push(&mut self, checkpoint: &Checkpoint, crc: u32, for_good: bool) {
        if let Some(mut newest) = self.by_size.last_entry() {
            newest.get_mut().for_good |= self.keyset != checkpoint.keyset;
        }
        self.keyset = checkpoint.keyset;
        let meta = CheckpointMeta {
            crc,
            sealed: checkpoint.sealed,
            for_good,
        };
        self.by_size.insert(checkpoint.size.0, meta);
    }
}
