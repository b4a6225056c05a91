//! A cache with a bound on the total weight of its values.

use std::borrow::Borrow;
use std::hash::Hash;

use lru::LruCache;

/// Evicts the least recently used values. A new value always stays, alone if it exceeds the
/// capacity, because a reader of the archive waits for it.
pub(super) struct Cache<K, V> {
    /// Each value with its weight.
    entries: LruCache<K, (V, usize)>,
    weight: usize,
    capacity: usize,
}

impl<K: Eq + Hash, V: Clone> Cache<K, V> {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            entries: LruCache::unbounded(),
            weight: 0,
            capacity,
        }
    }

    pub(super) fn get<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key).map(|(value, _)| value.clone())
    }

    /// Adds or replaces a value, after evicting as many others as it needs.
    pub(super) fn insert(&mut self, key: K, value: V, weight: usize) {
        self.remove(&key);
        while self.weight + weight > self.capacity
            && let Some((_, (_, evicted))) = self.entries.pop_lru()
        {
            self.weight -= evicted;
        }

        self.entries.put(key, (value, weight));
        self.weight += weight;
    }

    pub(super) fn remove(&mut self, key: &K) {
        if let Some((_, weight)) = self.entries.pop(key) {
            self.weight -= weight;
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.capacity);
    }

    pub(super) fn weight(&self) -> usize {
        self.weight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_values_make_room_and_a_new_value_always_stays() {
        let mut cache = Cache::new(10);
        for key in 0..3 {
            cache.insert(key, key, 3);
        }

        cache.get(&0);
        cache.insert(3, 3, 5);
        let found = [0, 1, 2, 3].map(|key| cache.get(&key));
        assert_eq!((found, cache.weight), ([Some(0), None, None, Some(3)], 8));
        cache.insert(4, 4, 11);
        assert_eq!((cache.get(&4), cache.weight), (Some(4), 11));
        cache.remove(&4);
        assert_eq!((cache.weight, cache.entries.len()), (0, 0));
    }
}
