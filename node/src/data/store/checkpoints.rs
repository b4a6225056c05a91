//! Checkpoint files: one signed note each, named by its size.
//!
//! The set of retained checkpoints is a function of the Raft log. The marker lists them with the
//! CRC-32C of each note, so corruption is detected without verifying signatures and without a
//! second file. It also holds the metadata that thinning needs, so startup does not read every
//! note.

use std::collections::BTreeSet;
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::TreeSize;
use candor_ledger::time::Micros;

use super::checkpoint_index::RetainedCheckpoints;
use super::dirty::Dirty;
use super::locks::{read_locked, write_locked};
use super::thinning::{Thinner, ThinningAges};
use super::{CheckpointIndex, StoreError, names};
use crate::env::{Disk, DiskFile, OpenMode};

/// The retained checkpoints. Only apply changes them.
#[derive(Default)]
pub(super) struct Checkpoints(RwLock<Index>);

#[derive(Default)]
struct Index {
    retained: RetainedCheckpoints,
    /// Dropped checkpoints whose files the durable marker still references.
    dropped: BTreeSet<u64>,
    /// The newest note and its size, cached on first read because most responses need it.
    newest: Option<(u64, Bytes)>,
}

impl Checkpoints {
    pub(super) fn new(retained: &CheckpointIndex) -> Self {
        Self(RwLock::new(Index {
            retained: RetainedCheckpoints::new(retained),
            ..Index::default()
        }))
    }

    /// Writes a note that is newer than all retained ones. Writing the same note again does
    /// nothing.
    pub(super) fn put<D: Disk>(
        &self,
        disk: &D,
        dirty: &Dirty<D>,
        (checkpoint, note): (&Checkpoint, &str),
        permanent: bool,
    ) -> Result<(), StoreError> {
        let crc = crc32c::crc32c(note.as_bytes());
        let size = checkpoint.size;
        let refused = |problem: String| StoreError::BadCheckpoint { size, problem };
        if self.crc(size) == Some(crc) {
            return Ok(());
        }
        if let Some((newest, meta)) = read_locked(&self.0).retained.by_size.last()
            && (*newest >= size.0 || meta.sealed > checkpoint.sealed)
        {
            let sealed = meta.sealed;
            return Err(refused(format!(
                "the newest checkpoint has size `{newest}` and was sealed at `{sealed}`"
            )));
        }

        let path: Arc<str> = names::checkpoint(size.0).into();
        let file = Arc::new(disk.open(&path, OpenMode::Create)?);
        file.set_len(0)?;
        file.write_all_at(note.as_bytes(), 0)?;
        dirty.file(&path, &file);
        dirty.dir(names::CHECKPOINTS);
        write_locked(&self.0)
            .retained
            .push(checkpoint, crc, permanent);
        Ok(())
    }

    /// Drops a checkpoint. Its file is deleted once a durable marker no longer references it.
    pub(super) fn remove(&self, size: TreeSize) -> bool {
        let mut index = write_locked(&self.0);
        index.remove(size.0)
    }

    /// Drops the checkpoints that are superfluous at the newest one's time, and returns their
    /// number.
    pub(super) fn thin(&self, thinner: &mut Thinner, ages: ThinningAges) -> usize {
        let mut index = write_locked(&self.0);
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
        dirty: &Dirty<D>,
        referenced: &CheckpointIndex,
    ) -> Result<(), StoreError> {
        let unreferenced = |size: &u64| !referenced.by_size.contains_key(size);
        let deletable: Vec<u64> = read_locked(&self.0)
            .dropped
            .iter()
            .copied()
            .filter(unreferenced)
            .collect();
        for size in deletable {
            disk.remove_file(&names::checkpoint(size))?;
            dirty.dir(names::CHECKPOINTS);
            write_locked(&self.0).dropped.remove(&size);
        }
        Ok(())
    }

    /// Returns the checkpoints that are retained now, in constant time.
    pub(super) fn retained(&self) -> RetainedCheckpoints {
        read_locked(&self.0).retained.clone()
    }

    /// Returns the size of the newest retained checkpoint.
    pub(super) fn newest(&self) -> Option<TreeSize> {
        let index = read_locked(&self.0);
        let newest = index.retained.by_size.last();
        newest.map(|(size, _)| TreeSize(*size))
    }

    /// Returns the time at which a retained checkpoint was sealed.
    pub(super) fn sealed(&self, size: TreeSize) -> Option<Micros> {
        let index = read_locked(&self.0);
        index.retained.by_size.get(&size.0).map(|meta| meta.sealed)
    }

    /// Returns the newest note, from memory after the first read. Later damage to its file is left
    /// for the verifier to find.
    pub(super) fn newest_note<D: Disk>(
        &self,
        disk: &D,
    ) -> Result<Option<(TreeSize, Bytes)>, StoreError> {
        while let Some(size) = self.newest() {
            if let Some((cached, note)) = &read_locked(&self.0).newest
                && *cached == size.0
            {
                return Ok(Some((size, note.clone())));
            }

            // Retry if the checkpoint was dropped in the meantime.
            if let Some(note) = self.read(disk, size)? {
                let note = Bytes::from(note);
                write_locked(&self.0).newest = Some((size.0, note.clone()));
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
        let note = String::from_utf8(bytes).ok().filter(|_| actual == crc);
        let damaged = || {
            let expected = format!("a note with CRC-32C `{crc:08x}`");
            StoreError::damaged(file, size.0, expected, format!("`{actual:08x}`"))
        };
        note.map(Some).ok_or_else(damaged)
    }

    pub(super) fn crc(&self, size: TreeSize) -> Option<u32> {
        let index = read_locked(&self.0);
        index.retained.by_size.get(&size.0).map(|meta| meta.crc)
    }
}

impl Index {
    fn remove(&mut self, size: u64) -> bool {
        let was_retained = self.retained.by_size.remove_mut(&size);
        if was_retained {
            self.dropped.insert(size);
        }
        was_retained
    }
}
