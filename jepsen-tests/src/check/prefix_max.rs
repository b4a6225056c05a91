//! Prefix-maximum queries in logarithmic time.

use std::collections::BTreeMap;

/// Values by position. Only values greater than all earlier ones are stored.
#[derive(Debug)]
pub(super) struct PrefixMax<V> {
    steps: BTreeMap<u64, V>,
}

impl<V> Default for PrefixMax<V> {
    fn default() -> Self {
        let steps = BTreeMap::new();
        Self { steps }
    }
}

impl<V: Copy + Ord> PrefixMax<V> {
    pub(super) fn put(&mut self, at: u64, value: V) {
        let before = self.steps.range(..=at).next_back();
        if before.is_some_and(|(_, before)| *before >= value) {
            return;
        }

        let dominated: Vec<u64> = self
            .steps
            .range(at..)
            .take_while(|(_, later)| **later <= value)
            .map(|(at, _)| *at)
            .collect();
        for at in dominated {
            self.steps.remove(&at);
        }
        self.steps.insert(at, value);
    }

    /// Returns the greatest value at or before `at`.
    pub(super) fn upto(&self, at: u64) -> Option<V> {
        self.steps.range(..=at).next_back().map(|(_, value)| *value)
    }

    /// Returns the greatest value strictly before `at`.
    pub(super) fn before(&self, at: u64) -> Option<V> {
        self.steps.range(..at).next_back().map(|(_, value)| *value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_match_a_linear_scan() {
        let mut state = 7_u64;
        let mut next = |below: u64| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) % below
        };
        let mut maxima = PrefixMax::default();
        let mut all = Vec::new();
        for _ in 0..2_000 {
            let at = next(50);
            let value = next(1_000);
            let query = next(52);
            maxima.put(at, value);
            all.push((at, value));
            if all.len() % 40 == 0 {
                (maxima, all) = (PrefixMax::default(), Vec::new());
            }

            let greatest = |upto: u64| {
                let before = all.iter().filter(|(at, _)| *at < upto);
                before.map(|(_, value)| *value).max()
            };
            assert_eq!(
                maxima.before(query),
                greatest(query),
                "before {query} of {all:?}"
            );
            assert_eq!(
                maxima.upto(query),
                greatest(query + 1),
                "up to {query} of {all:?}"
            );
        }
    }
}
