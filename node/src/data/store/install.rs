//! Installs a snapshot: extends a newly opened ledger to a sealed size with fetched entries.
//!
//! Nothing takes effect until the final marker is durable. A start that finds the old marker
//! truncates everything again, so a crash leaves the ledger either unchanged or fully installed.

use std::collections::BTreeMap;

use bytes::Bytes;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::digest::ChainHash;
use candor_ledger::ids::TreeSize;
use candor_ledger::note::Note;
use candor_ledger::tree::NodeHash;

use super::{OpenedLedger, StoreError};
use crate::data::position::LogPos;
use crate::env::Disk;

/// The number of entries appended at once.
const RUN_ENTRIES: usize = 1_024;

/// The number of entries between fsyncs. This bounds the files held open for the marker, and
/// spreads out the disk's work.
const SYNC_ENTRIES: u64 = 1 << 20;

/// The ledger state that an install must reach.
#[derive(Clone, Debug)]
pub struct InstallTarget<'a> {
    /// The snapshot's log id.
    pub at: LogPos,
    /// The Raft membership at that log id.
    pub membership: Bytes,
    /// The ledger size.
    pub size: TreeSize,
    /// The root at that size, from a verified checkpoint.
    pub root: NodeHash,
    /// The chain head at that size, from the same checkpoint.
    pub head: ChainHash,
    /// The size of the newest checkpoint accepted by that log id.
    pub sealed: TreeSize,
    /// The checkpoints retained at that log id, with the CRC-32C of each note.
    pub kept: &'a BTreeMap<u64, u32>,
}

/// An error installing a snapshot. A start from the old marker finds the ledger unchanged.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// The fetched data does not match the checkpoint.
    #[error("the fetched data does not match the sealed ledger: {0}")]
    Differs(String),
    /// Reading or writing the ledger files failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl<D: Disk> OpenedLedger<D> {
    /// Appends entries from the current size on, replaces the retained checkpoints, and makes both
    /// durable with one marker.
    ///
    /// A checkpoint for which `note` returns `None` is skipped: a later command in the Raft log has
    /// dropped it on every node that was asked, and that command then has no effect here.
    ///
    /// # Errors
    /// [`InstallError`], which consumes this handle.
    pub fn install(
        mut self,
        target: &InstallTarget<'_>,
        entries: &mut dyn Iterator<Item = std::io::Result<Vec<u8>>>,
        note: &dyn Fn(TreeSize) -> std::io::Result<Option<String>>,
    ) -> Result<Self, InstallError> {
        self.ledger.begin_import();
        self.append_until(target.size, entries)?;
        let tip = self.ledger.reader().tip();
        if (tip.size, tip.root, tip.head) != (target.size, target.root, target.head) {
            let reason = format!("at size `{}` the root is `{:?}`", tip.size, tip.root);
            return Err(InstallError::Differs(reason));
        }

        // A node that cannot read an entry here must still start, so that it can be repaired.
        self.ledger.finish_import().map_err(|error| match error {
            StoreError::Io(_) => InstallError::Store(error),
            other => InstallError::Differs(other.to_string()),
        })?;

        let local = self.ledger.retained_checkpoints();
        for size in local.keys().filter(|size| !target.kept.contains_key(size)) {
            self.ledger.drop_checkpoint(TreeSize(*size));
        }

        let newest = local.last_key_value().map_or(0, |(size, _)| *size);
        for size in target.kept.keys().filter(|size| **size > newest) {
            let size = TreeSize(*size);
            if let Some(note) = note(size).map_err(StoreError::from)? {
                let checkpoint = parse_checkpoint(&note, size).ok_or_else(|| {
                    InstallError::Differs(format!("invalid note for size `{size}`"))
                })?;
                self.ledger.put_checkpoint(&checkpoint, &note)?;
            }
        }

        let membership = Some(target.membership.clone());
        let draft = self
            .ledger
            .draft_marker(Some(target.at), membership, target.sealed);
        self.marker = self.markers.write(draft)?.clone();
        Ok(self)
    }

    fn append_until(
        &mut self,
        size: TreeSize,
        entries: &mut dyn Iterator<Item = std::io::Result<Vec<u8>>>,
    ) -> Result<(), InstallError> {
        let mut synced_size = self.ledger.size().0;
        while self.ledger.size() < size {
            let remaining = size.0 - self.ledger.size().0;
            let remaining = usize::try_from(remaining)
                .unwrap_or(usize::MAX)
                .min(RUN_ENTRIES);
            let run: Vec<Vec<u8>> = (&mut *entries)
                .take(remaining)
                .collect::<Result<_, _>>()
                .map_err(StoreError::from)?;
            if run.is_empty() {
                let reason = format!("the entries end at `{}`", self.ledger.size());
                return Err(InstallError::Differs(reason));
            }

            let new_size = self.ledger.append(&run)?.0;
            if new_size - synced_size >= SYNC_ENTRIES {
                let files = &self.ledger.files;
                let dirty_set = files.dirty.take();
                dirty_set.sync(&files.disk).map_err(StoreError::from)?;
                synced_size = new_size;
            }
        }
        Ok(())
    }
}

fn parse_checkpoint(note: &str, size: TreeSize) -> Option<Checkpoint> {
    let note = Note::parse(note.as_bytes()).ok()?;
    let checkpoint = Checkpoint::parse(&note.text).ok()?;
    (checkpoint.size == size).then_some(checkpoint)
}
