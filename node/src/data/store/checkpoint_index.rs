//! The metadata of the retained checkpoints.

use std::collections::BTreeMap;

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::time::Micros;
use rpds::RedBlackTreeMapSync;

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

/// Checkpoints by size, in a map whose clones share their nodes.
pub(super) type CheckpointMap = RedBlackTreeMapSync<u64, CheckpointMeta>;

/// A [`CheckpointIndex`] that is cloned in constant time. Apply takes a clone at every seal and
/// every checkpoint, and only the few that reach a marker or a snapshot are ever copied out.
#[derive(Clone, Debug, Default)]
pub(crate) struct RetainedCheckpoints {
    pub(super) by_size: CheckpointMap,
    keyset: [u8; 32],
}

impl RetainedCheckpoints {
    pub(super) fn new(index: &CheckpointIndex) -> Self {
        let by_size = index.by_size.iter().map(|(size, meta)| (*size, *meta));
        Self {
            by_size: by_size.collect(),
            keyset: index.keyset,
        }
    }

    /// Adds the newest checkpoint. `permanent` means that it is the first to cover a membership
    /// change.
    pub(super) fn push(&mut self, checkpoint: &Checkpoint, crc: u32, permanent: bool) {
        // The last checkpoint under a key set ties the new keys to the old, so it is never thinned.
        if self.keyset != checkpoint.keyset
            && let Some((&size, &newest)) = self.by_size.last()
        {
            self.by_size.insert_mut(
                size,
                CheckpointMeta {
                    for_good: true,
                    ..newest
                },
            );
        }

        self.keyset = checkpoint.keyset;
        let meta = CheckpointMeta {
            crc,
            sealed: checkpoint.sealed,
            for_good: permanent,
        };
        self.by_size.insert_mut(checkpoint.size.0, meta);
    }

    /// Copies the list for a marker.
    pub(super) fn to_index(&self) -> CheckpointIndex {
        let by_size = self.by_size.iter().map(|(size, meta)| (*size, *meta));
        CheckpointIndex {
            by_size: by_size.collect(),
            keyset: self.keyset,
        }
    }

    /// Copies the CRC-32C of each note, by size.
    pub(crate) fn checksums(&self) -> BTreeMap<u64, u32> {
        self.by_size
            .iter()
            .map(|(size, meta)| (*size, meta.crc))
            .collect()
    }
}
