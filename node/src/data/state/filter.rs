//! A Bloom filter of the keys that are usually absent when they are looked up.

use std::hash::{DefaultHasher, Hasher as _};
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};

use zerocopy::FromZeros as _;

/// The number of bits set per key. At 13 bits per key (10^7 keys in 16 MiB) the false positive rate
/// is 1 in 260; at 5 bits per key it is 1 in 10.
const PROBES: u32 = 5;

/// The number of words in a CPU cache line. All bits of a key are in one line, because the filter
/// is larger than the CPU cache and cache misses dominate its cost.
const LINE_WORDS: usize = 8;

/// The number of cache lines prefetched together.
const PREFETCH_LINES: usize = 64;

/// A fixed-size Bloom filter: as it fills, its false positive rate grows, but not its memory.
///
/// A deleted key stays in it, and only costs a read.
pub(super) struct BloomFilter {
    words: Box<[AtomicU64]>,
}

/// The positions of a key's bits.
#[derive(Clone, Copy)]
pub(super) struct BitPositions {
    /// The first word of the cache line.
    first: usize,
    /// Nine bits per probe, which select one of the line's 512 bits.
    bits: u64,
}

impl BloomFilter {
    /// Creates an empty filter of about `bytes` bytes. A page takes memory only once a key is in
    /// it.
    pub(super) fn new(bytes: usize) -> Self {
        let words = (bytes / size_of::<u64>() / LINE_WORDS).max(1) * LINE_WORDS;
        Self {
            words: <[AtomicU64]>::new_box_zeroed_with_elems(words)
                .expect("invariant: allocation does not fail"),
        }
    }

    pub(super) fn add(&self, key: &[u8]) {
        self.set(self.positions(key));
    }

    /// Adds many keys by their positions, several times faster than one by one.
    pub(super) fn add_all(&self, keys: &[BitPositions]) {
        for keys in keys.chunks(PREFETCH_LINES) {
            // Prefetch: each atomic update waits for its cache line, but plain loads overlap.
            for positions in keys {
                let word = self.words.get(positions.first);
                black_box(word.map(|word| word.load(Ordering::Relaxed)));
            }
            for positions in keys {
                self.set(*positions);
            }
        }
    }

    /// Returns whether the key may have been added; `false` is certain.
    pub(super) fn may_contain(&self, key: &[u8]) -> bool {
        self.positions(key).words().all(|(word, bit)| {
            let word = self.words.get(word);
            word.is_some_and(|word| word.load(Ordering::Relaxed) & bit != 0)
        })
    }

    pub(super) fn positions(&self, key: &[u8]) -> BitPositions {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        let line = hasher.finish();
        // One more byte yields a second hash of the same key.
        hasher.write_u8(0);
        let bits = hasher.finish();

        let lines = u64::try_from(self.words.len() / LINE_WORDS).unwrap_or(u64::MAX);
        let first = usize::try_from(line % lines).unwrap_or_default() * LINE_WORDS;
        BitPositions { first, bits }
    }

    fn set(&self, positions: BitPositions) {
        for (word, bit) in positions.words() {
            if let Some(word) = self.words.get(word) {
                word.fetch_or(bit, Ordering::Relaxed);
            }
        }
    }
}

impl BitPositions {
    /// Returns the word index and bit mask of each probe.
    fn words(self) -> impl Iterator<Item = (usize, u64)> {
        (0..PROBES).map(move |probe| {
            // Of a probe's nine bits, the upper three select the word, and the lower six its bit.
            let probe_bits = self.bits >> (9 * probe);
            let word = usize::try_from(probe_bits >> 6 & 7).unwrap_or_default();
            (self.first + word, 1 << (probe_bits & 63))
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn there_are_no_false_negatives_and_few_false_positives() {
        let filter = BloomFilter::new(16 * 1024);
        let key = |number: u32| number.to_be_bytes();
        for number in 0..5_000 {
            filter.add(&key(number));
        }

        let others: Vec<_> = (5_000..10_000)
            .map(|number| filter.positions(&key(number)))
            .collect();
        filter.add_all(&others);
        assert!((0..10_000).all(|number| filter.may_contain(&key(number))));
        let others = (10_000..60_000).filter(|number| filter.may_contain(&key(*number)));
        assert!(others.count() < 500);
    }
}
