//! Remembers recent idempotency keys.
//!
//! The ledger itself recognises a repeated record, by its `source_id`. This table adds what the
//! ledger cannot know: that the first attempt still runs, or that it had other records.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::OwnedMutexGuard;

/// The number of keys that are remembered at least. Twice as many take about 15 MB.
const GENERATION_LEN: usize = 50_000;

type Digest = [u8; 32];

/// The digest of the request that a key was first used for.
type Slot = Arc<tokio::sync::Mutex<Option<Digest>>>;

/// The newer and the older generation of keys.
#[derive(Default)]
pub(super) struct Keys(Mutex<[HashMap<Digest, Slot>; 2]>);

/// The right to run a request. Others with the same key wait until it is dropped.
pub(super) struct Turn {
    /// Whether an earlier attempt has begun to write.
    pub(super) is_repeat: bool,
    _guard: OwnedMutexGuard<Option<Digest>>,
}

impl Keys {
    /// Waits for the key's turn. Returns `None` if the key belongs to another request.
    pub(super) async fn turn(&self, key: Digest, request: Digest) -> Option<Turn> {
        let mut guard = self.slot(key).lock_owned().await;
        let is_repeat = guard.is_some();
        let is_own = *guard.get_or_insert(request) == request;
        is_own.then_some(Turn {
            is_repeat,
            _guard: guard,
        })
    }

    fn slot(&self, key: Digest) -> Slot {
        let mut generations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let [newer, older] = &mut *generations;
        if newer.len() >= GENERATION_LEN {
            *older = std::mem::take(newer);
        }
        let remembered = || older.remove(&key).unwrap_or_default();
        Arc::clone(newer.entry(key).or_insert_with(remembered))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_ledger::digest::sha3_256;

    use super::*;

    #[tokio::test]
    async fn a_key_is_remembered_for_one_generation_and_forgotten_after_two() {
        let keys = Keys::default();
        let fill = |numbers: std::ops::Range<usize>| {
            numbers.for_each(|it| drop(keys.slot(sha3_256(&it.to_be_bytes()))));
        };
        assert!(!keys.turn([1; 32], [2; 32]).await.unwrap().is_repeat);
        fill(0..GENERATION_LEN);
        assert!(keys.turn([1; 32], [3; 32]).await.is_none());
        assert!(keys.turn([1; 32], [2; 32]).await.unwrap().is_repeat);
        fill(GENERATION_LEN..3 * GENERATION_LEN + 1);
        assert!(!keys.turn([1; 32], [3; 32]).await.unwrap().is_repeat);
    }
}
