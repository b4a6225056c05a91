//! Remembers recent idempotency keys.
//!
//! The ledger itself recognises a repeated record, by its `source_id`. This table adds what the
//! ledger cannot know: that the first attempt still runs, or that it had other records.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// The number of keys that are remembered at least. Twice as many take about 15 MB.
const GENERATION_LEN: usize = 50_000;

type Digest = [u8; 32];

type Slot = Arc<tokio::sync::Mutex<KeyUse>>;

#[derive(Default)]
struct KeyUse {
    /// The digest of the request that the key was first used for.
    request: Option<Digest>,
    is_done: bool,
}

/// The recent keys. Eviction is by generation, so that a key is remembered for a known number of
/// later ones.
#[derive(Default)]
pub(crate) struct IdempotencyKeys(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    newer: HashMap<Digest, Slot>,
    older: HashMap<Digest, Slot>,
}

/// The right to run a request. Others with the same key wait until it is dropped.
pub(super) struct KeyGuard {
    /// Whether an earlier attempt has begun to write.
    pub(super) is_repeat: bool,
    guard: OwnedMutexGuard<KeyUse>,
}

impl KeyGuard {
    /// Whether an earlier attempt has left nothing to do.
    pub(super) fn is_done(&self) -> bool {
        self.guard.is_done
    }

    pub(super) fn mark_done(&mut self) {
        self.guard.is_done = true;
    }
}

impl IdempotencyKeys {
    /// Waits until no other attempt holds the key. Returns `None` if it belongs to another request.
    pub(super) async fn lock(&self, key: Digest, request: Digest) -> Option<KeyGuard> {
        let mut guard = self.slot(key).lock_owned().await;
        let is_repeat = guard.request.is_some();
        if *guard.request.get_or_insert(request) != request {
            return None;
        }

        Some(KeyGuard { is_repeat, guard })
    }

    /// Returns a key's slot, and moves it to the newer generation or creates it there.
    fn slot(&self, key: Digest) -> Slot {
        let mut generations = self.0.lock();
        let Generations { newer, older } = &mut *generations;
        if newer.len() >= GENERATION_LEN {
            *older = std::mem::take(newer);
        }

        let slot = newer
            .entry(key)
            .or_insert_with(|| older.remove(&key).unwrap_or_default());
        Arc::clone(slot)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_ledger::digest::sha3_256;

    use super::*;

    #[tokio::test]
    async fn a_key_is_remembered_for_one_generation_and_forgotten_after_two() {
        let keys = IdempotencyKeys::default();
        let fill = |numbers: std::ops::Range<usize>| {
            numbers.for_each(|number| drop(keys.slot(sha3_256(&number.to_be_bytes()))));
        };
        assert!(!keys.lock([1; 32], [2; 32]).await.unwrap().is_repeat);
        fill(0..GENERATION_LEN);
        assert!(keys.lock([1; 32], [3; 32]).await.is_none());
        assert!(keys.lock([1; 32], [2; 32]).await.unwrap().is_repeat);
        fill(GENERATION_LEN..3 * GENERATION_LEN + 1);
        assert!(!keys.lock([1; 32], [3; 32]).await.unwrap().is_repeat);
    }
}
