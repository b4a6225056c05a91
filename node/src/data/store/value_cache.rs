//! A cache of recently served values, so that hot values are not read and hashed on every request.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

/// The capacity of the cache in bytes.
const BYTES_MAX: usize = 32 << 20;

/// The maximum length of a cached value.
const VALUE_BYTES_MAX: usize = BYTES_MAX / 16;

/// A cache with two generations. When the young one is full, it replaces the old one.
#[derive(Default)]
pub(super) struct ValueCache(Mutex<[Generation; 2]>);

/// Values by hash and tenant.
#[derive(Default)]
struct Generation {
    values: BTreeMap<([u8; 32], String), Bytes>,
    bytes: usize,
}

impl ValueCache {
    pub(super) fn get(&self, tenant: &str, hash: &[u8; 32]) -> Option<Bytes> {
        let key = (*hash, tenant.to_owned());
        let mut generations = self.lock();
        let [young, old] = &mut *generations;
        if let Some(value) = young.values.get(&key) {
            return Some(value.clone());
        }

        let value = old.take(&key)?;
        put(&mut generations, key, value.clone());
        Some(value)
    }

    /// Caches a value unless it was erased. `is_erased` runs under the lock, so no
    /// [`ValueCache::forget`] can complete between the check and the insert.
    pub(super) fn insert(
        &self,
        tenant: &str,
        hash: &[u8; 32],
        value: &Bytes,
        is_erased: impl FnOnce() -> bool,
    ) {
        if value.len() > VALUE_BYTES_MAX {
            return;
        }

        let mut generations = self.lock();
        if !is_erased() {
            put(&mut generations, (*hash, tenant.to_owned()), value.clone());
        }
    }

    pub(super) fn forget(&self, tenant: &str, hash: &[u8; 32]) {
        let key = (*hash, tenant.to_owned());
        for generation in &mut *self.lock() {
            generation.take(&key);
        }
    }

    fn lock(&self) -> MutexGuard<'_, [Generation; 2]> {
        self.0.lock()
    }
}

impl Generation {
    fn take(&mut self, key: &([u8; 32], String)) -> Option<Bytes> {
        let value = self.values.remove(key)?;
        self.bytes -= value.len();
        Some(value)
    }
}

fn put([young, old]: &mut [Generation; 2], key: ([u8; 32], String), value: Bytes) {
    if young.bytes + value.len() > BYTES_MAX / 2 {
        *old = std::mem::take(young);
    }

    young.bytes += value.len();
    if let Some(replaced) = young.values.insert(key, value) {
        young.bytes -= replaced.len();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn a_full_cache_keeps_hot_values_and_evicts_the_rest() {
        let cache = ValueCache::default();
        let hash = |number: u8| [number; 32];
        let value = Bytes::from(vec![7; VALUE_BYTES_MAX]);
        for number in 0..100 {
            cache.insert("acme", &hash(number), &value, || false);
            assert_eq!(cache.get("acme", &hash(0)), Some(value.clone()), "{number}");
            let used = cache.lock().iter().map(|used| used.bytes).sum::<usize>();
            assert!(used <= BYTES_MAX);
        }

        assert_eq!(cache.get("acme", &hash(50)), None);
        assert_eq!(cache.get("other", &hash(0)), None);
        cache.forget("acme", &hash(0));
        assert_eq!(cache.get("acme", &hash(0)), None);
        cache.insert("acme", &hash(0), &value, || true);
        assert_eq!(cache.get("acme", &hash(0)), None);
    }
}
