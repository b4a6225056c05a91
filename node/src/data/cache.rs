//! A cache with a bound on the total weight of its values.
#![allow(clippy::disallowed_types, reason = "nothing iterates over the map")]

use std::borrow::Borrow;
use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

/// Eviction is second-chance: the oldest entry is evicted unless it was read since it was inserted
/// or last spared. A read only sets a flag. A value that exceeds the capacity is held alone.
pub(super) struct Cache<K, V> {
    entries: HashMap<K, CacheEntry<V>>,
    /// Every key once, oldest first.
    queue: VecDeque<K>,
    weight: usize,
    capacity: usize,
}

struct CacheEntry<V> {
    value: V,
    weight: usize,
    referenced: bool,
}

impl<K: Clone + Eq + Hash, V: Clone> Cache<K, V> {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            entries: HashMap::new(),
            queue: VecDeque::new(),
            weight: 0,
            capacity,
        }
    }

    pub(super) fn get<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let entry = self.entries.get_mut(key)?;
        entry.referenced = true;
        Some(entry.value.clone())
    }

    /// Adds or replaces a value, after evicting as many others as it needs.
    pub(super) fn insert(&mut self, key: &K, value: V, weight: usize) {
        self.evict(weight);
        self.weight += weight;

        let entry = CacheEntry {
            value,
            weight,
            referenced: false,
        };
        match self.entries.insert(key.clone(), entry) {
            Some(replaced) => self.weight -= replaced.weight,
            None => self.queue.push_back(key.clone()),
        }
    }

    /// Removes a value, in time proportional to the size of the cache.
    pub(super) fn remove(&mut self, key: &K) {
        if let Some(entry) = self.entries.remove(key) {
            self.weight -= entry.weight;
            self.queue.retain(|queued| queued != key);
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.capacity);
    }

    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    fn evict(&mut self, needed: usize) {
        while self.weight + needed > self.capacity
            && let Some(key) = self.queue.pop_front()
        {
            match self.entries.get_mut(&key) {
                Some(entry) if entry.referenced => {
                    entry.referenced = false;
                    self.queue.push_back(key);
                }
                _ => self.weight -= self.entries.remove(&key).map_or(0, |entry| entry.weight),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_values_make_room_and_a_new_value_always_stays() {
        let mut cache = Cache::new(10);
        for key in 0..3 {
            cache.insert(&key, key, 3);
        }

        cache.get(&0);
        cache.insert(&3, 3, 5);
        let found = [0, 1, 2, 3].map(|key| cache.get(&key));
        assert_eq!((found, cache.weight), ([Some(0), None, None, Some(3)], 8));
        cache.insert(&4, 4, 11);
        assert_eq!((cache.get(&4), cache.weight), (Some(4), 11));
        cache.remove(&4);
        assert_eq!((cache.weight, cache.queue.len()), (0, 0));
    }
}
