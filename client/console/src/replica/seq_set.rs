//! A set of entries that is kept by segment, so that a change copies only that segment's list.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// By the first entry of a part, its marked entries, in order. No list is empty.
#[derive(Clone, Default)]
pub(crate) struct SeqSet(BTreeMap<u64, Arc<Vec<u64>>>);

impl SeqSet {
    /// Returns a set of one part.
    pub(crate) fn from_sorted(seqs: Vec<u64>) -> Self {
        let part = (!seqs.is_empty()).then(|| (0, Arc::new(seqs)));
        Self(BTreeMap::from_iter(part))
    }

    pub(crate) fn contains(&self, seq: u64) -> bool {
        let list = self.0.range(..=seq).next_back();
        list.is_some_and(|(_, seqs)| seqs.binary_search(&seq).is_ok())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.values().map(|seqs| seqs.len()).sum()
    }

    /// Returns the marked entries of the parts that start in a range, in order.
    pub(crate) fn in_parts(&self, starts: Range<u64>) -> Vec<u64> {
        let lists = self.0.range(starts);
        lists.flat_map(|(_, seqs)| seqs.iter().copied()).collect()
    }

    /// Returns the list of the part that starts at an entry. It is replaced only if it changes.
    pub(super) fn of_part(&self, start: u64) -> Option<&Arc<Vec<u64>>> {
        self.0.get(&start)
    }

    /// Sets or clears the marks of some entries of these parts.
    pub(super) fn change(
        &mut self,
        parts: impl Iterator<Item = Range<u64>>,
        changes: &BTreeMap<u64, bool>,
    ) {
        for part in parts {
            let start = part.start;
            let in_part = changes.range(part);
            let is_new = |(seq, is_marked): (&u64, &bool)| self.contains(*seq) != *is_marked;
            if !in_part.clone().any(is_new) {
                continue;
            }

            let earlier = self.0.remove(&start).unwrap_or_default();
            let mut seqs: BTreeSet<_> = earlier.iter().copied().collect();
            for (seq, is_marked) in in_part {
                if *is_marked {
                    seqs.insert(*seq);
                } else {
                    seqs.remove(seq);
                }
            }

            if !seqs.is_empty() {
                self.0.insert(start, Arc::new(Vec::from_iter(seqs)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_replaces_only_the_lists_that_differ() {
        let parts = || [0..10, 10..20, 20..30, 30..30].into_iter();
        let mut marks = SeqSet::default();
        let first = BTreeMap::from([(3, true), (10, true), (25, true)]);
        marks.change(parts(), &first);

        let earlier = marks.clone();
        let second = BTreeMap::from([(3, true), (10, false), (21, true)]);
        marks.change(parts(), &second);

        assert_eq!(earlier.in_parts(0..20), [3, 10]);
        assert_eq!(marks.in_parts(0..30), [3, 21, 25]);
        let found: Vec<_> = (0..40).filter(|seq| marks.contains(*seq)).collect();
        assert_eq!(found, [3, 21, 25]);

        let address = |marks: &SeqSet| marks.of_part(0).map(Arc::as_ptr);
        assert_eq!(address(&marks), address(&earlier));
        assert!(marks.of_part(10).is_none());
    }
}
