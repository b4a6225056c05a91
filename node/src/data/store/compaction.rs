//! Frees the space of erased values: moves the other values of a sparse pack to the tenant's newest
//! pack, and deletes it. At most two bytes are copied for each byte that is freed.
//!
//! | step | after a crash |
//! | --- | --- |
//! | close the pack, and append a copy of each value | the pack is still in use, and the next attempt skips the copies that survived |
//! | write a marker, which covers the copies and flags the pack | the pack is deleted later |
//! | delete the pack, once both markers flag it | startup forgets it |
//!
//! Until the pack is deleted, an erasure destroys both copies of a value.

use super::values::{Frame, FramePart, SparsePack};
use super::{LedgerReader, StoreError, marker};
use crate::env::Disk;

/// The most values and bytes that are copied at once. Apply waits for their write.
const BATCH_VALUES: usize = 256;
const BATCH_BYTES: usize = 1 << 20;

/// Compacts one ledger's packs. There is at most one, and it blocks its thread.
pub(crate) struct PackCompactor<D: Disk> {
    reader: LedgerReader<D>,
}

impl<D: Disk> PackCompactor<D> {
    pub(crate) fn new(reader: LedgerReader<D>) -> Self {
        Self { reader }
    }

    /// Returns the packs that are worth compacting. A plain directory has none.
    pub(crate) fn sparse_packs(&self) -> Vec<SparsePack> {
        if !self.reader.files.is_compact {
            return Vec::new();
        }
        self.reader.files.values.packs.sparse()
    }

    /// Copies a pack's values, unless it turns out not to be sparse. Cancel-safe.
    pub(crate) async fn copy_values(&self, pack: &SparsePack) -> Result<(), StoreError> {
        let copied = self.reader.report_damage(self.try_copy(pack).await);
        if let Err(StoreError::Damaged { .. }) = copied {
            // What can still be read of it must not be deleted.
            let packs = &self.reader.files.values.packs;
            packs.pin(&pack.tenant, pack.number);
        }
        copied
    }

    async fn try_copy(&self, pack: &SparsePack) -> Result<(), StoreError> {
        let files = &*self.reader.files;
        let values = &files.values;
        let tenant = pack.tenant.as_str();

        // Apply must not run out of space because of this.
        if files.disk.free_bytes()? / 2 < pack.len.saturating_sub(pack.unused) {
            return Ok(());
        }

        // The count of unused bytes is only an upper bound.
        let mut frames = values.frames(tenant, pack.number)?;
        let used = frames.iter().map(|(slot, _)| slot.frame_bytes()).sum();
        tokio::task::yield_now().await;
        if !values.packs.recount(tenant, pack.number, used) {
            return Ok(());
        }

        if pack.is_open {
            let dirty = &files.dirty;
            files
                .packs
                .lock()
                .close(values, dirty, tenant, pack.number)?;
            frames = values.frames(tenant, pack.number)?;
        }

        let mut rest = frames.into_iter().peekable();
        while rest.peek().is_some() {
            let mut batch = Vec::new();
            let mut bytes = 0;
            for (slot, hash) in rest.by_ref().take(BATCH_VALUES) {
                if values.has_later_copy(tenant, &hash, slot)? {
                    continue;
                }

                match values.frame(tenant, &hash, slot, FramePart::Whole)? {
                    Frame::Local(value) => {
                        bytes += value.len();
                        batch.push((slot, hash, value));
                    }
                    Frame::Damaged(file) => {
                        let offset = slot.position().offset;
                        return Err(StoreError::damaged(file, offset, "a value", "other bytes"));
                    }
                    Frame::Other | Frame::Archived(..) => {}
                }
                if bytes >= BATCH_BYTES {
                    break;
                }
            }

            tokio::task::yield_now().await;
            let mut writer = files.packs.lock();
            writer.copy(values, &files.dirty, tenant, &batch)?;
        }

        values.packs.set_copied(tenant, pack.number);
        Ok(())
    }

    /// Returns whether a pack waits for the markers to cover its copies.
    pub(crate) fn needs_markers(&self) -> bool {
        !self.reader.files.values.packs.copied().is_empty()
    }

    /// Deletes the packs whose copies a start finds with either marker.
    pub(crate) fn delete_copied_packs(&self) -> Result<(), StoreError> {
        let files = &*self.reader.files;
        for (tenant, pack) in files.values.packs.copied() {
            let no_marker = files.repairing.lock();
            let is_covered = marker::is_copied_in_both(&files.disk, &tenant, pack)?;
            drop(no_marker);

            if is_covered {
                files.packs.lock().delete(&files.values, &tenant, pack)?;
                tracing::info!(tenant, pack, "compacted a pack of values");
            }
        }
        Ok(())
    }
}
