//! A least-recently-used cache with a bound on the total weight of its values.

use std::collections::BTreeMap;

pub(in crate::data::store) struct Cache<V> {
    capacity: usize,
    weight: usize,
    tick: u64,
    slots: BTreeMap<u64, Slot<V>>,
    /// The keys by the tick of their last use.
    by_use: BTreeMap<u64, u64>,
}

struct Slot<V> {
    value: V,
    weight: usize,
    used: u64,
}

impl<V: Clone> Cache<V> {
    pub(in crate::data::store) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            weight: 0,
            tick: 0,
            slots: BTreeMap::new(),
            by_use: BTreeMap::new(),
        }
    }

    pub(in crate::data::store) fn get(&mut self, key: u64) -> Option<V> {
        let slot = self.slots.get_mut(&key)?;
        self.tick += 1;
        self.by_use.remove(&slot.used);
        self.by_use.insert(self.tick, key);
        slot.used = self.tick;
        Some(slot.value.clone())
    }

    /// Adds a value, after evicting as many others as it needs.
    pub(in crate::data::store) fn insert(&mut self, key: u64, value: V, weight: usize) {
        self.remove(key);
        while self.weight + weight > self.capacity
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.remove(oldest);
        }
        self.tick += 1;
        self.weight += weight;
        self.by_use.insert(self.tick, key);
        let used = self.tick;
        self.slots.insert(
            key,
            Slot {
                value,
                weight,
                used,
            },
        );
    }

    pub(in crate::data::store) fn clear(&mut self) {
        *self = Self::new(self.capacity);
    }

    pub(in crate::data::store) fn remove(&mut self, key: u64) {
        if let Some(slot) = self.slots.remove(&key) {
            self.by_use.remove(&slot.used);
            self.weight -= slot.weight;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_values_make_room() {
        let mut cache = Cache::new(10);
        for key in 0..3 {
            cache.insert(key, key, 3);
        }
        cache.get(0);
        cache.insert(3, 3, 5);
        let found = [0, 1, 2, 3].map(|key| cache.get(key));
        assert_eq!((found, cache.weight), ([Some(0), None, None, Some(3)], 8));
    }
}
