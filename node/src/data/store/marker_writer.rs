//! Writes markers concurrently with apply.

use std::sync::Arc;

use super::files::LedgerFiles;
use super::marker::{self, Marker};
use super::{RetainedCheckpoints, StoreError, tails};
use crate::data::position::LogPos;
use crate::env::Disk;

/// A marker that is not durable yet: the ledger's state between two Raft log entries.
#[derive(Clone, Debug)]
pub struct MarkerDraft {
    /// The marker, still without its checkpoints and tails.
    pub(crate) marker: Marker,
    pub(super) checkpoints: RetainedCheckpoints,
    /// The end offset of the last line in the last entry file. The offsets file holds it too, but
    /// may be damaged.
    pub(super) lines_end: u64,
}

impl MarkerDraft {
    /// Returns the last log id that the draft covers. That entry must be durable in this node's
    /// Raft log before the draft is written.
    pub fn last_applied(&self) -> Option<LogPos> {
        self.marker.last_applied
    }
}

/// Makes markers durable; owned by one background thread.
pub struct MarkerWriter<D: Disk> {
    files: Arc<LedgerFiles<D>>,
    newest: Marker,
    /// The `lines_end` of the newest marker's draft.
    lines_end: u64,
    /// The last applied log id of the other slot; `None` if that slot is unreadable.
    older_applied: Option<LogPos>,
    stopped: bool,
}

impl<D: Disk> MarkerWriter<D> {
    pub(super) fn new(
        files: Arc<LedgerFiles<D>>,
        newest: Marker,
        lines_end: u64,
        older_applied: Option<LogPos>,
    ) -> Self {
        Self {
            files,
            newest,
            lines_end,
            older_applied,
            stopped: false,
        }
    }

    /// Syncs everything that the draft covers, writes the marker, and then deletes the checkpoints
    /// that it no longer references, and extends the index of values.
    ///
    /// Returns after fsync of values, entries, offsets, tree, checkpoints and their directories,
    /// and of the slot. A crash at any point leaves the earlier marker or this one.
    ///
    /// # Errors
    /// [`StoreError::BadMarker`] for a draft older than the newest marker. [`StoreError::Damaged`]
    /// or a read error before anything was written, after which the draft may be retried. Once the
    /// writer [has stopped](MarkerWriter::has_stopped), the durable state is unknown and the
    /// process must end.
    pub fn write(&mut self, draft: MarkerDraft) -> Result<&Marker, StoreError> {
        if self.stopped {
            return Err(StoreError::Stopped);
        }

        let mut next = draft.marker;
        if next.size < self.newest.size || next.last_applied < self.newest.last_applied {
            return Err(StoreError::BadMarker {
                offered: next.size,
                durable: self.newest.size,
            });
        }

        next.generation = self.newest.generation + 1;
        next.checkpoints = draft.checkpoints.to_index();

        let LedgerFiles {
            disk,
            dirty,
            checkpoints,
            repairing,
            ..
        } = &*self.files;
        let no_repair = repairing.lock();
        next.tails = tails::capture(&self.files, next.size.0, draft.lines_end)?;
        cover_packs(&self.files, &mut next);

        // Stays set if any of the following steps fails.
        self.stopped = true;
        dirty.take().sync(disk)?;
        marker::write(disk, &next)?;

        // A crash here leaves unreferenced files, which the next start removes.
        checkpoints.unlink_dropped(disk, dirty, &next.checkpoints)?;
        self.stopped = false;

        self.older_applied = self.newest.last_applied;
        self.newest = next;
        self.lines_end = draft.lines_end;
        drop(no_repair);

        // The index is derived, so a failure loses nothing. The next marker tries again.
        if let Err(error) = self.files.values.maintain_index(&self.newest.packs) {
            tracing::error!(problem = %error, "cannot write the index of values");
        }
        Ok(&self.newest)
    }

    /// Rewrites the newest marker into both slots in turn. It rereads the tail blocks from the
    /// files, because they may have been repaired. In a compact directory, it also covers the
    /// values that were stored since.
    ///
    /// # Errors
    /// As [`MarkerWriter::write`].
    pub fn rewrite(&mut self) -> Result<(), StoreError> {
        if self.stopped {
            return Err(StoreError::Stopped);
        }

        let _no_repair = self.files.repairing.lock();
        let tails = tails::capture(&self.files, self.newest.size.0, self.lines_end)?;

        // Stays set if a write fails.
        self.stopped = true;
        if self.files.is_compact {
            cover_packs(&self.files, &mut self.newest);
        }
        self.files.dirty.take().sync(&self.files.disk)?;

        for _ in 0..2 {
            let mut next = self.newest.clone();
            next.generation += 1;
            next.tails.clone_from(&tails);
            marker::write(&self.files.disk, &next)?;
            self.older_applied = self.newest.last_applied;
            self.newest = next;
        }

        self.stopped = false;
        Ok(())
    }

    /// Returns whether a write has failed, which leaves the durable state unknown.
    pub(crate) fn has_stopped(&self) -> bool {
        self.stopped
    }

    /// Returns the newest durable marker.
    pub fn newest(&self) -> &Marker {
        &self.newest
    }

    /// Returns the position up to which the Raft log may be purged: the log id of the OLDER slot,
    /// so that a start that can read only that slot still finds the log it needs.
    pub(crate) fn purgeable(&self) -> Option<LogPos> {
        self.older_applied
    }
}

/// In a compact directory, makes a marker cover the packs as they are now, and not as they were
/// drafted, because compaction changes them outside of apply. A replay skips the values that it finds.
fn cover_packs<D: Disk>(files: &LedgerFiles<D>, marker: &mut Marker) {
    if files.is_compact {
        let mut writer = files.packs.lock();
        writer.end_sectors();
        marker.packs = files.values.packs.lengths();
        marker.unused = Some(files.values.packs.unused());
    }
}
