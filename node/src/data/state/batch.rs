//! Flush batches, and the rule for when they are written.

use std::sync::Arc;

use candor_ledger::ids::{Seq, TreeSize};

use super::cached_store::CachedStore;
use super::store::Delta;
use super::{Claim, StateStoreError};

/// A marker with at least this many changes is a sign of a high write rate.
const BUSY_CHANGES: usize = 1_024;
/// About how many index keys a flush adds for an entry.
const INDEX_KEYS_PER_ENTRY: usize = 8;
/// The most entries by which held batches delay the store. A start after a crash replays them.
const HELD_ENTRIES_MAX: u64 = 65_536;

/// The state changes between two marker drafts.
pub struct FlushBatch {
    pub(super) store: Arc<CachedStore>,
    pub(super) number: u64,
    pub(super) from: Option<Claim>,
    pub(super) to: Claim,
    pub(super) changes: Vec<Delta>,
    /// The last entry up to `to` that went into the index buffer.
    pub(super) last_indexed: Option<Seq>,
    /// The number of entries after `from` that did.
    pub(super) indexed: usize,
    /// Whether it has a removal of expired entries, which cannot be finished before it is stored.
    pub(super) has_removal: bool,
}

impl FlushBatch {
    /// Returns whether to hold batches back for more, given that those from `first_new` on
    /// arrived with the latest marker. An engine sorts and merges few large writes with far less
    /// work than many small ones.
    pub(crate) fn should_wait(batches: &[Self], first_new: usize) -> bool {
        let latest = batches.iter().skip(first_new);
        let changes: usize = latest
            .map(|batch| batch.changes.len() + batch.indexed * INDEX_KEYS_PER_ENTRY)
            .sum();

        let stored_size = batches
            .first()
            .and_then(|first| first.from)
            .map_or(0, |claim| claim.size.0);
        let size = batches.last().map_or(0, |last| last.to.size.0);

        let has_removal = batches.iter().any(|batch| batch.has_removal);
        !has_removal
            && changes >= BUSY_CHANGES
            && size.saturating_sub(stored_size) < HELD_ENTRIES_MAX
    }

    /// Derives the index keys of the entries so far, which otherwise the next search would do.
    pub(crate) fn derive_index_keys(&self) {
        drop(self.store.index.keys());
    }

    /// Writes consecutive batches of one state to its store, as one write.
    ///
    /// # Errors
    /// [`StateStoreError`] if the store fails, or a batch does not follow the previous one or is
    /// ahead of the durable ledger. The state is then unreadable and must be rebuilt.
    pub(crate) fn write_all(batches: &[Self], durable: TreeSize) -> Result<(), StateStoreError> {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
            return Ok(());
        };

        let store = &first.store;
        if last.to.size > durable {
            let size = last.to.size;
            let ahead = format!("size `{size}` is ahead of the durable marker at `{durable}`");
            return Err(store.fail(StateStoreError(ahead)));
        }

        let mut previous = store.flushed_claim();
        for batch in batches {
            if batch.from != previous {
                let missing = "the previous flush batch is missing".to_owned();
                return Err(store.fail(StateStoreError(missing)));
            }
            previous = Some(batch.to);
        }

        store.flush(&net_changes(batches), last.last_indexed, &last.to)
    }
}

/// Returns the net change of each key, sorted by key.
fn net_changes(batches: &[FlushBatch]) -> Vec<Delta> {
    let mut changes: Vec<Delta> = batches
        .iter()
        .flat_map(|batch| &batch.changes)
        .cloned()
        .collect();

    // The sort is stable, so the changes of one key stay in their order.
    changes.sort_by(|left, right| left.key.cmp(&right.key));
    changes.dedup_by(|later, earlier| {
        let is_same = later.key == earlier.key;
        if is_same {
            earlier.after = later.after.take();
        }
        is_same
    });
    changes.retain(|delta| delta.before != delta.after);
    changes
}
