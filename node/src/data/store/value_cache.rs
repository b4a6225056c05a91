//! A cache of recently served values, so that hot values are not read and hashed on every request.

use bytes::Bytes;
use parking_lot::Mutex;

use crate::data::cache::Cache;

/// The capacity of the cache in bytes.
const BYTES_MAX: usize = 32 << 20;

/// The maximum length of a cached value.
const VALUE_BYTES_MAX: usize = BYTES_MAX / 16;

/// Values by hash and tenant.
pub(super) struct ValueCache(Mutex<Cache<([u8; 32], String), Bytes>>);

impl Default for ValueCache {
    fn default() -> Self {
        Self(Mutex::new(Cache::new(BYTES_MAX)))
    }
}

impl ValueCache {
    pub(super) fn get(&self, tenant: &str, hash: &[u8; 32]) -> Option<Bytes> {
        let key = (*hash, tenant.to_owned());
        self.0.lock().get(&key)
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

        let mut cache = self.0.lock();
        if !is_erased() {
            cache.insert((*hash, tenant.to_owned()), value.clone(), value.len());
        }
    }

    pub(super) fn forget(&self, tenant: &str, hash: &[u8; 32]) {
        self.0.lock().remove(&(*hash, tenant.to_owned()));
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
            assert!(cache.0.lock().weight() <= BYTES_MAX);
        }

        assert_eq!(cache.get("acme", &hash(50)), None);
        assert_eq!(cache.get("other", &hash(0)), None);
        cache.forget("acme", &hash(0));
        assert_eq!(cache.get("acme", &hash(0)), None);
        cache.insert("acme", &hash(0), &value, || true);
        assert_eq!(cache.get("acme", &hash(0)), None);
    }
}
