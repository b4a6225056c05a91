//! The ledger's writer.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::hashes_of;

use super::entries::{self, EntryWriter};
use super::expired::ExpiryTraces;
use super::files::LedgerFiles;
use super::lengths::to_u64;
use super::thinning::Thinner;
use super::tree::TreeWriter;
use super::{
    CheckpointIndex, HashedValue, LedgerReader, Marker, MarkerDraft, Repairer, RetainedCheckpoints,
    StoreError, ThinningAges,
};
use crate::data::position::LogPos;
use crate::env::Disk;

/// The single writer of a ledger; owned by apply.
pub struct Ledger<D: Disk> {
    pub(super) files: Arc<LedgerFiles<D>>,
    pub(super) entries: EntryWriter<D>,
    pub(super) tree: TreeWriter<D>,
    pub(super) thinner: Thinner,
    /// Set after a failed write. The files may hold part of it, which only a restart truncates.
    pub(super) stopped: bool,
    pub(super) import: Option<Import>,
}

/// The part of a snapshot or a backup that has been appended so far (`expiry/import.rs`).
pub(super) struct Import {
    /// The ledger's size before it.
    pub(super) from: u64,
    /// The positions of the files that it has adopted from the archive.
    pub(super) adopted: Option<Range<u64>>,
    pub(super) traces: ExpiryTraces,
}

impl<D: Disk> Ledger<D> {
    /// Appends entries, each without its LF, and returns the new size.
    ///
    /// Readers see all of them or none. Nothing is durable yet.
    ///
    /// # Errors
    /// [`StoreError::BadEntry`] before anything is written. After any other error this ledger
    /// accepts no more writes, and the node must restart.
    pub fn append<B: AsRef<[u8]>>(&mut self, entries: &[B]) -> Result<TreeSize, StoreError> {
        let size = self.size();
        for (seq, entry) in (size.0..).zip(entries) {
            entries::check(Seq(seq), entry.as_ref())?;
        }

        let Some(last) = entries.last() else {
            return Ok(size);
        };
        let (_, head) = hashes_of(last.as_ref());
        if let Some(import) = &mut self.import {
            import.traces.push(size.0, entries);
        }

        self.write(|ledger| {
            let mut must_reopen = ledger.files.appending.lock();
            if std::mem::take(&mut *must_reopen) {
                ledger.entries.close();
            }

            ledger.entries.append(&ledger.files.dirty, entries)?;
            let new_nodes = ledger.tree.append(&ledger.files.dirty, entries)?;

            let mut published = ledger.files.published.write();
            published.size += to_u64(entries.len());
            published.head = head;
            published.root = ledger.tree.root();
            published.recent.extend(new_nodes);
            Ok(TreeSize(published.size))
        })
    }

    /// Stores a checkpoint's signed note. Storing the same note again does nothing.
    ///
    /// # Errors
    /// [`StoreError::BadCheckpoint`] if it differs from the stored note or is not the newest.
    pub fn put_checkpoint(
        &mut self,
        checkpoint: &Checkpoint,
        note: &str,
    ) -> Result<(), StoreError> {
        let appended = self.size();
        if checkpoint.size > appended {
            return Err(StoreError::Beyond {
                asked: checkpoint.size.0,
                size: appended,
            });
        }

        let permanent = match self.reader().changes_sealed_at(checkpoint.size) {
            Ok(changes) => !changes.is_empty(),
            // A seal that covers a change is in its file's index, and never needs the archive.
            Err(StoreError::Archive(_)) => false,
            // Damage hides which changes it covers, and one checkpoint too many is harmless.
            Err(_) => true,
        };

        self.write(|ledger| {
            let files = &ledger.files;
            files
                .checkpoints
                .put(&files.disk, &files.dirty, checkpoint, note, permanent)
        })
    }

    /// Drops the checkpoints that the newest one makes superfluous (`thinning.rs`), and returns
    /// their number. Their files are deleted once a durable marker no longer references them.
    pub(crate) fn thin_checkpoints(&mut self, ages: ThinningAges) -> usize {
        self.files.checkpoints.thin(&mut self.thinner, ages)
    }

    /// Drops the checkpoint of a size, and returns whether it was retained. Its file is deleted
    /// once a durable marker no longer references it.
    pub(crate) fn drop_checkpoint(&mut self, size: TreeSize) -> bool {
        self.files.checkpoints.remove(size)
    }

    /// Stores a value under its SHA3-256; `false` if it was already stored.
    ///
    /// Cost: one write.
    ///
    /// # Errors
    /// [`StoreError::BadValue`] if the tenant name is empty.
    pub(crate) fn put_value(
        &mut self,
        tenant: &str,
        value: HashedValue<'_>,
    ) -> Result<bool, StoreError> {
        Ok(self.put_values(tenant, &[value])? > 0)
    }

    /// Like [`Ledger::put_value`] for several values, with one write. Returns how many were new.
    pub(crate) fn put_values(
        &mut self,
        tenant: &str,
        values: &[HashedValue<'_>],
    ) -> Result<usize, StoreError> {
        self.write(|ledger| ledger.files.put_values(tenant, values))
    }

    /// Sets how many values are indexed in memory before they are written to an index file.
    pub(crate) fn limit_pending_values(&self, count: u64) {
        self.files.values.set_pending_max(count);
    }

    /// Overwrites a value with zeros, or its key if it is archived; `false` if it was not stored.
    ///
    /// Cost: one write of the value's length, and three syncs in a compact directory.
    ///
    /// # Errors
    /// [`StoreError::Io`].
    pub fn erase_value(&mut self, tenant: &str, hash: &[u8; 32]) -> Result<bool, StoreError> {
        Ok(self.erase_values(&[(tenant.to_owned(), *hash)])? > 0)
    }

    /// Like [`Ledger::erase_value`] for several values, which share the syncs. Returns how many
    /// were stored.
    pub(crate) fn erase_values(&mut self, ids: &[(String, [u8; 32])]) -> Result<usize, StoreError> {
        self.write(|ledger| ledger.files.erase_values(ids))
    }

    /// Drafts a marker for the current contents, which must be the result of applying the log
    /// exactly up to `last_applied`. [`MarkerWriter::write`] makes it durable.
    ///
    /// Cost: copies the list of packs.
    pub fn draft_marker(
        &self,
        last_applied: Option<LogPos>,
        membership: Option<Bytes>,
        sealed: TreeSize,
    ) -> MarkerDraft {
        let published = self.files.published.read();
        let marker = Marker {
            generation: 0,
            size: TreeSize(published.size),
            head: published.head,
            root: published.root,
            last_applied,
            membership,
            sealed,
            checkpoints: CheckpointIndex::default(),
            packs: self.files.values.packs.lengths(),
            unused: None,
            tails: Vec::new(),
        };

        MarkerDraft {
            marker,
            checkpoints: self.retained(),
            lines_end: self.entries.end(),
        }
    }

    /// Returns the number of entries.
    pub fn size(&self) -> TreeSize {
        TreeSize(self.files.published.read().size)
    }

    /// Returns the retained checkpoints, with the CRC-32C of each note.
    pub(crate) fn retained_checkpoints(&self) -> BTreeMap<u64, u32> {
        self.retained().checksums()
    }

    /// Returns the checkpoints that are retained now, in constant time.
    pub(crate) fn retained(&self) -> RetainedCheckpoints {
        self.files.checkpoints.retained()
    }

    /// Returns a handle that repairs damaged data and adds missing values, concurrently with this
    /// writer.
    pub(crate) fn repairer(&self) -> Repairer<D> {
        Repairer::new(Arc::clone(&self.files))
    }

    /// Returns a reader of this ledger.
    pub fn reader(&self) -> LedgerReader<D> {
        LedgerReader::new(Arc::clone(&self.files))
    }

    /// Runs a write. An I/O error leaves the files in an unknown state, and stops all further
    /// writes.
    pub(super) fn write<T>(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        if self.stopped {
            return Err(StoreError::Stopped);
        }
        let result = write(self);
        self.stopped = matches!(result, Err(StoreError::Io(_)));
        result
    }
}
