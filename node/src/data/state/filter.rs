//! A Bloom filter of the keys that are usually absent when they are looked up.

use std::hash::{DefaultHasher, Hasher as _};
use std::hint::black_box;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use zerocopy::FromZeros as _;

/// The number of bits set per key.
const PROBES: u32 = 5;

/// A layer is full at this many bits per key. Its false positive rate is then 1 in 260.
const BITS_PER_KEY: usize = 13;

/// Each further layer doubles the filter, so it grows to eight times its first size.
const LAYERS_MAX: usize = 4;

/// The number of words in a CPU cache line. All bits of a key are in one line, because the filter
/// is larger than the CPU cache and cache misses dominate its cost.
const LINE_WORDS: usize = 8;

/// The number of cache lines prefetched together.
const PREFETCH_LINES: usize = 64;

/// A Bloom filter that grows by layers. Once the last is full, its false positive rate grows
/// instead of its memory.
///
/// A deleted key stays in it, and only costs a read.
pub(super) struct BloomFilter {
    first_bytes: usize,
    /// A layer is created when those before it are full.
    layers: [OnceLock<Layer>; LAYERS_MAX],
}

struct Layer {
    words: Box<[AtomicU64]>,
    keys: AtomicUsize,
}

/// The positions of a key's bits, in any layer.
#[derive(Clone, Copy)]
pub(super) struct BitPositions {
    /// Selects the cache line.
    line: u64,
    /// Nine bits per probe, which select one of the line's 512 bits.
    bits: u64,
}

impl BloomFilter {
    /// Creates an empty filter whose first layer has about `bytes` bytes. A page takes memory only
    /// once a key is in it.
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            first_bytes: bytes,
            layers: Default::default(),
        }
    }

    pub(super) fn add(&self, key: &[u8]) {
        self.set(BitPositions::of(key));
    }

    /// Adds many keys by their positions, several times faster than one by one.
    pub(super) fn add_all(&self, keys: &[BitPositions]) {
        for keys in keys.chunks(PREFETCH_LINES) {
            // Prefetch: each atomic update waits for its cache line, but plain loads overlap.
            for layer in self.layers() {
                for positions in keys {
                    let word = layer.line(*positions).first();
                    black_box(word.map(|word| word.load(Ordering::Relaxed)));
                }
            }
            for positions in keys {
                self.set(*positions);
            }
        }
    }

    /// Returns whether the key may have been added; `false` is certain.
    pub(super) fn may_contain(&self, key: &[u8]) -> bool {
        self.has(BitPositions::of(key))
    }

    fn has(&self, positions: BitPositions) -> bool {
        self.layers().any(|layer| layer.has(positions))
    }

    fn layers(&self) -> impl Iterator<Item = &Layer> {
        self.layers.iter().map_while(OnceLock::get)
    }

    fn set(&self, positions: BitPositions) {
        // Each scan of the store adds all keys again, which must not fill another layer.
        if self.has(positions) {
            return;
        }

        for (number, layer) in self.layers.iter().enumerate() {
            let bytes = self.first_bytes << number.saturating_sub(1);
            let layer = layer.get_or_init(|| Layer::new(bytes));
            if !layer.is_full() || number + 1 == LAYERS_MAX {
                layer.set(positions);
                return;
            }
        }
    }
}

impl Layer {
    fn new(bytes: usize) -> Self {
        let words = (bytes / size_of::<u64>() / LINE_WORDS).max(1) * LINE_WORDS;
        Self {
            words: <[AtomicU64]>::new_box_zeroed_with_elems(words)
                .expect("invariant: allocation does not fail"),
            keys: AtomicUsize::new(0),
        }
    }

    fn is_full(&self) -> bool {
        self.keys.load(Ordering::Relaxed) * BITS_PER_KEY >= self.words.len() * 64
    }

    fn line(&self, positions: BitPositions) -> &[AtomicU64] {
        let lines = u64::try_from(self.words.len() / LINE_WORDS).unwrap_or(u64::MAX);
        let first = usize::try_from(positions.line % lines).unwrap_or_default() * LINE_WORDS;
        self.words
            .get(first..first + LINE_WORDS)
            .unwrap_or_default()
    }

    fn has(&self, positions: BitPositions) -> bool {
        let line = self.line(positions);
        positions.words().all(|(word, bit)| {
            let word = line.get(word);
            word.is_some_and(|word| word.load(Ordering::Relaxed) & bit != 0)
        })
    }

    fn set(&self, positions: BitPositions) {
        let line = self.line(positions);
        for (word, bit) in positions.words() {
            if let Some(word) = line.get(word) {
                word.fetch_or(bit, Ordering::Relaxed);
            }
        }
        self.keys.fetch_add(1, Ordering::Relaxed);
    }
}

impl BitPositions {
    pub(super) fn of(key: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        let line = hasher.finish();

        // One more byte yields a second hash of the same key.
        hasher.write_u8(0);
        let bits = hasher.finish();
        Self { line, bits }
    }

    /// Returns the word within the line, and the bit mask, of each probe.
    fn words(self) -> impl Iterator<Item = (usize, u64)> {
        (0..PROBES).map(move |probe| {
            // Of a probe's nine bits, the upper three select the word, and the lower six its bit.
            let probe_bits = self.bits >> (9 * probe);
            let word = usize::try_from(probe_bits >> 6 & 7).unwrap_or_default();
            (word, 1 << (probe_bits & 63))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_grows_with_new_keys_and_has_no_false_negatives_and_few_false_positives() {
        // The first layer takes 2,520 keys.
        let filter = BloomFilter::new(4 * 1024);
        let key = |number: u32| number.to_be_bytes();
        for _ in 0..3 {
            for number in 0..2_000 {
                filter.add(&key(number));
            }
        }
        assert_eq!(filter.layers().count(), 1);

        let others: Vec<_> = (2_000..20_000)
            .map(|number| BitPositions::of(&key(number)))
            .collect();
        filter.add_all(&others);
        assert!((0..20_000).all(|number| filter.may_contain(&key(number))));

        // One layer would answer yes for three quarters of them.
        let others = (20_000..40_000).filter(|number| filter.may_contain(&key(*number)));
        assert!(others.count() < 500);
    }
}
