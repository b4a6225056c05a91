//! Checkpoint files: one signed note each, named by its size.
//!
//! The set of retained checkpoints is a function of the Raft log. The marker lists them with the
//! CRC-32C of each note, so corruption is detected without verifying signatures and without a
//! second file. It also holds the metadata that thinning needs, so startup does not read every
//! note.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::TreeSize;
use candor_ledger::time::Micros;
use parking_lot::RwLock;

use super::checkpoint_index::RetainedCheckpoints;
use super::dirty::DirtyTracker;
use super::thinning::{Thinner, ThinningAges};
use super::{CheckpointIndex, StoreError, names};
use crate::env::{Disk, DiskFile, OpenMode};

/// The retained checkpoints. Only apply changes them.
#[derive(Default)]
pub(super) struct Checkpoints(RwLock<CheckpointsState>);

#[derive(Default)]
struct CheckpointsState {
    retained: RetainedCheckpoints,
    /// Dropped checkpoints whose files the durable marker still references.
    dropped: BTreeSet<u64>,
    /// The newest note and its size, cached on first read because most responses need it.
    newest: Option<(u64, Bytes)>,
}

impl Checkpoints {
    pub(super) fn new(retained: &CheckpointIndex) -> Self {
        Self(RwLock::new(CheckpointsState {
            retained: RetainedCheckpoints::new(retained),
            ..CheckpointsState::default()
        }))
    }

    /// Writes a note that is newer than all retained ones. Writing the same note again does
    /// nothing.
    pub(super) fn put<D: Disk>(
        &self,
        disk: &D,
        dirty: &DirtyTracker<D>,
        checkpoint: &Checkpoint,
        note: &str,
        permanent: bool,
    ) -> Result<(), StoreError> {
        let crc = crc32c::crc32c(note.as_bytes());
        let size = checkpoint.size;
        if self.crc(size) == Some(crc) {
            return Ok(());
        }

        if let Some((newest, meta)) = self.0.read().retained.by_size.last()
            && (*newest >= size.0 || meta.sealed > checkpoint.sealed)
        {
            let sealed = meta.sealed;
            let problem =
                format!("the newest checkpoint has size `{newest}` and was sealed at `{sealed}`");
            return Err(StoreError::BadCheckpoint { size, problem });
        }

        let path: Arc<str> = names::checkpoint(size.0).into();
        let file = Arc::new(disk.open(&path, OpenMode::Create)?);
        file.set_len(0)?;
        file.write_all_at(note.as_bytes(), 0)?;
        dirty.mark_file(&path, &file);
        dirty.mark_dir(names::CHECKPOINTS);

        self.0.write().retained.push(checkpoint, crc, permanent);
        Ok(())
    }

    /// Drops a checkpoint. Its file is deleted once a durable marker no longer references it.
    pub(super) fn remove(&self, size: TreeSize) -> bool {
        let mut index = self.0.write();
        index.remove(size.0)
    }

    /// Drops the checkpoints that are superfluous at the newest one's time, and returns their
    /// number.
    pub(super) fn thin(&self, thinner: &mut Thinner, ages: ThinningAges) -> usize {
        let mut index = self.0.write();
        let superfluous = thinner.superfluous(&index.retained.by_size, ages);
        for size in &superfluous {
            index.remove(*size);
        }
        superfluous.len()
    }

    /// Deletes the files of dropped checkpoints that the new durable marker does not reference.
    pub(super) fn unlink_dropped<D: Disk>(
        &self,
        disk: &D,
        dirty: &DirtyTracker<D>,
        referenced: &CheckpointIndex,
    ) -> Result<(), StoreError> {
        let unreferenced = |size: &u64| !referenced.by_size.contains_key(size);
        let deletable: Vec<u64> = self
            .0
            .read()
            .dropped
            .iter()
            .copied()
            .filter(unreferenced)
            .collect();

        for size in deletable {
            disk.remove_file(&names::checkpoint(size))?;
            dirty.mark_dir(names::CHECKPOINTS);
            self.0.write().dropped.remove(&size);
        }
        Ok(())
    }

    /// Returns the checkpoints that are retained now, in constant time.
    pub(super) fn retained(&self) -> RetainedCheckpoints {
        self.0.read().retained.clone()
    }

    /// Returns the size of the newest retained checkpoint.
    pub(super) fn newest(&self) -> Option<TreeSize> {
        let index = self.0.read();
        let newest = index.retained.by_size.last();
        newest.map(|(size, _)| TreeSize(*size))
    }

    /// Returns the time at which a retained checkpoint was sealed.
    pub(super) fn sealed(&self, size: TreeSize) -> Option<Micros> {
        let index = self.0.read();
        index.retained.by_size.get(&size.0).map(|meta| meta.sealed)
    }

    /// Returns the newest note, from memory after the first read. Later damage to its file is left
    /// for the verifier to find.
    pub(super) fn newest_note<D: Disk>(
        &self,
        disk: &D,
    ) -> Result<Option<(TreeSize, Bytes)>, StoreError> {
        while let Some(size) = self.newest() {
            if let Some((cached, note)) = &self.0.read().newest
                && *cached == size.0
            {
                return Ok(Some((size, note.clone())));
            }

            // Retry if the checkpoint was dropped in the meantime.
            if let Some(note) = self.read(disk, size)? {
                let note = Bytes::from(note);
                self.0.write().newest = Some((size.0, note.clone()));
                return Ok(Some((size, note)));
            }
        }
        Ok(None)
    }

    /// Reads a note and verifies its checksum; `None` if it is not retained.
    pub(super) fn read<D: Disk>(
        &self,
        disk: &D,
        size: TreeSize,
    ) -> Result<Option<String>, StoreError> {
        let Some(crc) = self.crc(size) else {
            return Ok(None);
        };

        let file = names::checkpoint(size.0);
        let bytes = disk.read(&file)?;
        // The checkpoint may have been dropped and deleted since the lookup.
        let (Some(_), Some(bytes)) = (self.crc(size), bytes) else {
            return match self.crc(size) {
                None => Ok(None),
                Some(_) => Err(StoreError::damaged(
                    file,
                    size.0,
                    "a signed note",
                    "nothing",
                )),
            };
        };

        let actual = crc32c::crc32c(&bytes);
        match String::from_utf8(bytes) {
            Ok(note) if actual == crc => Ok(Some(note)),
            _ => {
                let expected = format!("a note with CRC-32C `{crc:08x}`");
                let found = format!("`{actual:08x}`");
                Err(StoreError::damaged(file, size.0, expected, found))
            }
        }
    }

    /// Returns the checksum of a note; `None` if it is not retained.
    pub(super) fn crc(&self, size: TreeSize) -> Option<u32> {
        let index = self.0.read();
        index.retained.by_size.get(&size.0).map(|meta| meta.crc)
    }
}

impl CheckpointsState {
    fn remove(&mut self, size: u64) -> bool {
        let was_retained = self.retained.by_size.remove_mut(&size);
        if was_retained {
            self.dropped.insert(size);
        }
        was_retained
    }
}
