//! SHA3-256 (FIPS 202) in lanes.

use core::ops::Range;

use ::keccak::{Backend, BackendClosure, Keccak, ParState1600};

use super::keccak::States;
use super::{Lanes, hash_each};

/// Bytes that SHA3-256 takes in before each permutation (FIPS 202, table 3).
const RATE: usize = 136;

/// Fewer strings do not keep eight lanes busy.
const WIDE_FROM: usize = 16;

/// SHA3-256 (FIPS 202) of each byte string.
pub fn sha3_256_each(messages: &[&[u8]]) -> Vec<[u8; 32]> {
    if messages.len() >= WIDE_FROM && States::are_fastest() {
        return hash_each(&mut States::default(), messages);
    }
    by_library(messages)
}

/// Byte strings that are written into one buffer, and then hashed at once.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    bytes: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl Messages {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(bytes),
            ranges: Vec::new(),
        }
    }

    /// Adds what `append` appends to the buffer.
    pub(crate) fn push(&mut self, append: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        append(&mut self.bytes);
        self.ranges.push(start..self.bytes.len());
    }

    pub(crate) fn len(&self) -> usize {
        self.ranges.len()
    }

    /// SHA3-256 of each, in their order. The buffer is empty afterwards, and keeps its memory.
    pub(crate) fn take_digests(&mut self) -> Vec<[u8; 32]> {
        let message = |range| {
            self.bytes
                .get(range)
                .expect("invariant: the buffer only grows")
        };
        let digests = sha3_256_each(&self.ranges.drain(..).map(message).collect::<Vec<_>>());
        self.bytes.clear();
        digests
    }
}

impl Lanes for States {
    fn count(&self) -> usize {
        Self::LANES
    }

    #[inline]
    fn load(&mut self, lane: usize, message: &[u8], block: usize) -> bool {
        absorb(self.lane(lane), message, block)
    }

    fn advance(&mut self) {
        self.permute();
    }

    #[inline]
    fn finish(&mut self, lane: usize) -> [u8; 32] {
        squeeze(self.lane(lane))
    }
}

/// With as many lanes as the library has for this processor: four at most.
fn by_library(messages: &[&[u8]]) -> Vec<[u8; 32]> {
    struct Each<'a>(&'a [&'a [u8]], &'a mut Vec<[u8; 32]>);

    impl BackendClosure for Each<'_> {
        fn call_once<B: Backend>(self) {
            *self.1 = hash_each(&mut Library::<B>(ParState1600::<B>::default()), self.0);
        }
    }

    let mut digests = Vec::new();
    Keccak::new().with_backend(Each(messages, &mut digests));
    digests
}

/// The library's states. Their alignment is that of the stack frame that holds them.
#[repr(align(32))]
struct Library<B: Backend>(ParState1600<B>);

impl<B: Backend> Lanes for Library<B> {
    fn count(&self) -> usize {
        self.0.len()
    }

    #[inline]
    fn load(&mut self, lane: usize, message: &[u8], block: usize) -> bool {
        absorb(self.lane(lane), message, block)
    }

    fn advance(&mut self) {
        in_own_frame(B::get_par_f1600(), &mut self.0);
    }

    #[inline]
    fn finish(&mut self, lane: usize) -> [u8; 32] {
        squeeze(self.lane(lane))
    }
}

impl<B: Backend> Library<B> {
    fn lane(&mut self, lane: usize) -> impl Iterator<Item = &mut u64> {
        let state = self.0.get_mut(lane);
        state.expect("invariant: it was counted").iter_mut()
    }
}

/// Calls a function with the stack 16 bytes lower.
///
/// The AVX2 permutation keeps its vectors on the stack and does not align it. Below the frame of a
/// [`Library`] and this one they are aligned, as Rust 1.95 compiles it. Otherwise it takes a sixth
/// longer on every other thread, by chance. Only speed depends on this.
#[inline(never)]
fn in_own_frame<T>(call: fn(&mut T), with: &mut T) {
    call(with);
    // Or the call would become a jump.
    core::hint::black_box(());
}

/// Adds a block to the words of a state. `true` for the last one.
#[inline]
fn absorb<'s>(state: impl Iterator<Item = &'s mut u64>, message: &[u8], block: usize) -> bool {
    let rest = message.get(block * RATE..).unwrap_or_default();
    let last;
    let bytes = if let Some(whole) = rest.first_chunk() {
        whole
    } else {
        last = padded(rest);
        &last
    };
    for (word, to) in bytes.as_chunks().0.iter().zip(state) {
        *to ^= u64::from_le_bytes(*word);
    }
    rest.len() < RATE
}

/// FIPS 202, B.2: what is hashed as SHA3 ends in 0x06, the block in 0x80.
fn padded(rest: &[u8]) -> [u8; RATE] {
    let mut block = [0; RATE];
    let (message, padding) = block.split_at_mut(rest.len());
    message.copy_from_slice(rest);
    if let Some(first) = padding.first_mut() {
        *first = 0x06;
    }
    let [.., last] = &mut block;
    *last |= 0x80;
    block
}

/// Takes the digest out of the words of a state, and clears them.
#[inline]
fn squeeze<'s>(mut state: impl Iterator<Item = &'s mut u64>) -> [u8; 32] {
    let mut digest = [0; 32];
    for (to, word) in digest.as_chunks_mut().0.iter_mut().zip(&mut state) {
        *to = core::mem::take(word).to_le_bytes();
    }
    state.for_each(|word| *word = 0);
    digest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::digest::sha3_256;
    use crate::format::lanes::samples;

    #[test]
    fn hashes_of_many_are_those_of_each_whatever_their_lengths() {
        for messages in samples() {
            let messages: Vec<_> = messages.iter().map(Vec::as_slice).collect();
            let alone: Vec<_> = messages.iter().map(|message| sha3_256(message)).collect();
            assert_eq!(by_library(&messages), alone);
            assert_eq!(hash_each(&mut States::default(), &messages), alone);
        }
    }
}
