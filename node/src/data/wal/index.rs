//! The index of the log's entries: their locations on disk, and a cache of the newest payloads.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

/// The location of a record. One of these (16 bytes) is held for every entry in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    /// The first sequence number of its segment.
    pub(super) segment: u64,
    /// The offset of the record's first byte.
    pub(super) offset: u32,
    /// The length of its payload.
    pub(super) len: u32,
}

/// The log's entries, without gaps. Entries that are not written yet are always in memory.
///
/// ```text
/// range        first ......................... end
/// locations    first ............ written
/// tail                   end - tail.len() .... end     reaches down to `written` or below
/// ```
#[derive(Debug, Default)]
pub(super) struct EntryIndex {
    first: u64,
    end: u64,
    locations: VecDeque<Location>,
    tail: VecDeque<Bytes>,
    tail_bytes: usize,
}

impl EntryIndex {
    /// Returns the range of indexes in the log.
    pub(super) fn range(&self) -> Range<u64> {
        self.first..self.end
    }

    pub(super) fn first(&self) -> Option<u64> {
        (self.first < self.end).then_some(self.first)
    }

    pub(super) fn last(&self) -> Option<u64> {
        (self.first < self.end).then(|| self.end - 1)
    }

    /// Returns whether `index` may be appended next: an empty log may begin anywhere, and otherwise
    /// there must be no gap. `u64::MAX` is rejected, so that every index has a successor.
    pub(super) fn accepts(&self, index: u64) -> bool {
        index < u64::MAX && (self.first == self.end || index == self.end)
    }

    /// Adds the next entry, which is not written yet.
    pub(super) fn push(&mut self, index: u64, payload: Bytes) {
        debug_assert!(self.accepts(index), "the caller checked `accepts`");
        if self.first == self.end {
            self.first = index;
        }
        self.end = index.saturating_add(1);
        self.tail_bytes += payload.len();
        self.tail.push_back(payload);
    }

    /// Adds the next entry during recovery, which leaves all payloads on disk.
    pub(super) fn push_recovered(&mut self, index: u64, location: Location) {
        self.push(index, Bytes::new());
        self.mark_written(index, location);
        self.drop_tail_front();
    }

    /// Records where an entry was written. Entries are written in order.
    pub(super) fn mark_written(&mut self, index: u64, location: Location) {
        debug_assert_eq!(index, self.written_end(), "written in order");
        self.locations.push_back(location);
    }

    /// Removes every entry from this index on.
    pub(super) fn truncate(&mut self, from: u64) {
        while from < self.end && self.first < self.end {
            self.end -= 1;
            if let Some(payload) = self.tail.pop_back() {
                self.tail_bytes -= payload.len();
            }
        }

        if self.first == self.end {
            self.first = 0;
            self.end = 0;
        }
        let remaining = usize::try_from(self.end - self.first).unwrap_or(usize::MAX);
        self.locations.truncate(remaining);
    }

    /// Removes the entries stored in segments before this one.
    pub(super) fn drop_before(&mut self, segment: u64) {
        while self
            .locations
            .front()
            .is_some_and(|location| location.segment < segment)
        {
            self.locations.pop_front();
            self.first += 1;
        }

        while self.tail_first() < self.first {
            self.drop_tail_front();
        }
    }

    /// Evicts the oldest payloads that are on disk, until the rest fit in `bytes_max`.
    pub(super) fn evict(&mut self, bytes_max: usize) {
        while self.tail_bytes > bytes_max && self.tail_first() < self.written_end() {
            self.drop_tail_front();
        }
    }

    /// Returns the payload, if it is in memory.
    pub(super) fn cached(&self, index: u64) -> Option<Bytes> {
        let position = usize::try_from(index.checked_sub(self.tail_first())?).ok()?;
        self.tail.get(position).cloned()
    }

    /// Returns the entry's location, if it has been written.
    pub(super) fn location(&self, index: u64) -> Option<Location> {
        let position = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.locations.get(position).copied()
    }

    /// Returns the oldest segment with an entry above `upto`; `None` if no such entry is written.
    pub(super) fn oldest_segment_above(&self, upto: u64) -> Option<u64> {
        let from = upto.saturating_add(1).max(self.first);
        self.location(from).map(|location| location.segment)
    }

    fn drop_tail_front(&mut self) {
        if let Some(payload) = self.tail.pop_front() {
            self.tail_bytes -= payload.len();
        }
    }

    fn tail_first(&self) -> u64 {
        self.end - to_u64(self.tail.len())
    }

    fn written_end(&self) -> u64 {
        self.first + to_u64(self.locations.len())
    }
}

fn to_u64(len: usize) -> u64 {
    u64::try_from(len).expect("invariant: a length in memory fits 64 bits")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    fn payload(index: u64) -> Bytes {
        Bytes::from(index.to_be_bytes().to_vec())
    }

    fn at(segment: u64) -> Location {
        Location {
            segment,
            offset: 0,
            len: 8,
        }
    }

    #[test]
    fn unwritten_entries_stay_cached_and_the_oldest_is_evicted_first() {
        let mut entries = EntryIndex::default();
        (10..15).for_each(|index| entries.push(index, payload(index)));
        entries.evict(0);
        assert_eq!(entries.cached(10), Some(payload(10)));
        (10..13).for_each(|index| entries.mark_written(index, at(1)));
        entries.evict(24);
        assert_eq!(
            (entries.cached(11), entries.cached(12)),
            (None, Some(payload(12)))
        );
        entries.evict(0);
        assert_eq!(
            (entries.cached(12), entries.cached(13)),
            (None, Some(payload(13)))
        );
        assert_eq!(
            (entries.location(12), entries.location(13)),
            (Some(at(1)), None)
        );
    }

    #[test]
    fn truncation_removes_cached_written_or_all_entries() {
        let mut entries = EntryIndex::default();
        (5..10).for_each(|index| entries.push(index, payload(index)));
        (5..9).for_each(|index| entries.mark_written(index, at(1)));
        entries.evict(8);
        entries.truncate(9);
        assert_eq!((entries.range(), entries.cached(9)), (5..9, None));
        entries.truncate(7);
        assert_eq!((entries.range(), entries.location(7)), (5..7, None));
        assert!(entries.accepts(7) && !entries.accepts(8));
        entries.push(7, payload(70));
        assert_eq!(entries.cached(7), Some(payload(70)));
        entries.truncate(0);
        assert_eq!((entries.first(), entries.last()), (None, None));
        assert!(entries.accepts(1_000));
    }

    #[test]
    fn dropping_old_segments_drops_their_entries() {
        let mut entries = EntryIndex::default();
        (1..7).for_each(|index| entries.push(index, payload(index)));
        (1..4).for_each(|index| entries.mark_written(index, at(1)));
        (4..6).for_each(|index| entries.mark_written(index, at(4)));
        assert_eq!(entries.oldest_segment_above(2), Some(1));
        assert_eq!(entries.oldest_segment_above(3), Some(4));
        assert_eq!(entries.oldest_segment_above(5), None);
        entries.drop_before(4);
        assert_eq!((entries.range(), entries.location(4)), (4..7, Some(at(4))));
        assert_eq!(entries.cached(6), Some(payload(6)));
    }
}
