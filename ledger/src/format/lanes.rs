//! SHA3-256 of many byte strings at once.
//!
//! A hash is a chain of permutations, each of which needs the one before it. So a processor that can
//! permute several states in the time of one has work for that only from several strings.

use core::ops::Range;

use keccak::{Backend, BackendClosure, Keccak, ParState1600, State1600};

/// Bytes that SHA3-256 takes in before each permutation (FIPS 202, table 3).
const RATE: usize = 136;

/// SHA3-256 (FIPS 202) of each byte string.
pub fn sha3_256_each(messages: &[&[u8]]) -> Vec<[u8; 32]> {
    let mut digests = vec![[0; 32]; messages.len()];
    let each = messages.iter().zip(&mut digests);
    let jobs = each.map(|(rest, digest)| Lane {
        rest,
        ended: false,
        digest,
    });
    Keccak::new().with_backend(Each(jobs));
    digests
}

/// Byte strings that are written into one buffer, and then hashed at once.
#[derive(Debug)]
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

    /// SHA3-256 of each, in their order.
    pub(crate) fn into_digests(self) -> Vec<[u8; 32]> {
        let message = |range| {
            self.bytes
                .get(range)
                .expect("invariant: the buffer only grows")
        };
        sha3_256_each(&self.ranges.into_iter().map(message).collect::<Vec<_>>())
    }
}

struct Each<I>(I);

impl<'m, I: Iterator<Item = Lane<'m>>> BackendClosure for Each<I> {
    fn call_once<B: Backend>(self) {
        let Self(mut waiting) = self;
        let permute = B::get_par_f1600();
        let Aligned(states) = &mut Aligned(ParState1600::<B>::default());
        let mut lanes: Vec<_> = states.iter().map(|_| waiting.next()).collect();
        while lanes.iter().any(Option::is_some) {
            for (state, lane) in states.iter_mut().zip(&mut lanes) {
                if let Some(lane) = lane {
                    lane.absorb(state);
                }
            }
            in_own_frame(permute, states);
            for (state, lane) in states.iter_mut().zip(&mut lanes) {
                if let Some(done) = lane.take_if(|lane| lane.ended) {
                    done.squeeze(state);
                    *state = State1600::default();
                    *lane = waiting.next();
                }
            }
        }
    }
}

/// Aligns a value, and so the stack frame that holds it.
#[repr(align(32))]
struct Aligned<T>(T);

/// Calls a function with the stack 16 bytes lower.
///
/// The AVX2 permutation keeps its vectors on the stack and does not align it. Below an [`Aligned`]
/// frame and this one they are aligned, as Rust 1.95 compiles it. Otherwise it takes a sixth longer
/// on every other thread, by chance. Only speed depends on this.
#[inline(never)]
fn in_own_frame<T>(call: fn(&mut T), with: &mut T) {
    call(with);
    // Or the call would become a jump.
    core::hint::black_box(());
}

/// A byte string on its way through one of the states.
struct Lane<'m> {
    rest: &'m [u8],
    /// Its last block, with the padding, was taken in.
    ended: bool,
    digest: &'m mut [u8; 32],
}

impl Lane<'_> {
    fn absorb(&mut self, state: &mut State1600) {
        if let Some((block, rest)) = self.rest.split_first_chunk() {
            self.rest = rest;
            return xor(state, block);
        }
        // FIPS 202, B.2: what is hashed as SHA3 ends in 0x06, the block in 0x80.
        let mut block = [0; RATE];
        let (message, padding) = block.split_at_mut(self.rest.len());
        message.copy_from_slice(self.rest);
        if let Some(first) = padding.first_mut() {
            *first = 0x06;
        }
        let [.., last] = &mut block;
        *last |= 0x80;
        self.ended = true;
        xor(state, &block);
    }

    fn squeeze(self, state: &State1600) {
        let (words, _) = self.digest.as_chunks_mut();
        for (to, word) in words.iter_mut().zip(state) {
            *to = word.to_le_bytes();
        }
    }
}

fn xor(state: &mut State1600, block: &[u8; RATE]) {
    let (words, _) = block.as_chunks();
    for (to, word) in state.iter_mut().zip(words) {
        *to ^= u64::from_le_bytes(*word);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "test")]
    use super::*;
    use crate::format::digest::sha3_256;

    #[test]
    fn hashes_of_many_are_those_of_each_whatever_their_lengths() {
        let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(5 * RATE).collect();
        let messages: Vec<_> = (0..bytes.len())
            .map(|len| &bytes[..len * 7 % bytes.len()])
            .collect();
        for count in [0, 1, 2, 3, 4, 5, 9, messages.len()] {
            let messages = &messages[..count];
            let alone: Vec<_> = messages.iter().map(|message| sha3_256(message)).collect();
            assert_eq!(sha3_256_each(messages), alone);
        }
    }
}
