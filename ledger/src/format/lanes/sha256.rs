//! SHA-256 (FIPS 180-4) in lanes.
//!
//! The library uses a processor's SHA instructions. Where there are none, as on Intel's servers
//! before Ice Lake, vector instructions hash 16 strings in about the time of two.

use sha2::block_api::compress256;

use super::compress::Words;
use super::{Lanes, hash_each};

/// Bytes that SHA-256 takes in at a time.
const BLOCK: usize = 64;

/// Fewer strings are done sooner one by one.
const WIDE_FROM: usize = 4;

/// The state before any block: FIPS 180-4, section 5.3.3.
pub(crate) const START: [u32; 8] = [
    0x6a09_e667,
    0xbb67_ae85,
    0x3c6e_f372,
    0xa54f_f53a,
    0x510e_527f,
    0x9b05_688c,
    0x1f83_d9ab,
    0x5be0_cd19,
];

/// Whether strings are hashed much sooner side by side than the library hashes them.
pub(crate) fn has_wide_lanes() -> bool {
    Words::are_fastest()
}

/// SHA-256 of each string with one byte before it.
pub(crate) fn prefixed_each<B: AsRef<[u8]>>(prefix: u8, messages: &[B]) -> Vec<[u8; 32]> {
    if messages.len() >= WIDE_FROM && has_wide_lanes() {
        return hash_each(&mut Wide(prefix, Words::new(START)), messages);
    }
    in_pairs(prefix, messages)
}

/// Lets a copy of one state take in each block, and shows the outcome to `then`.
#[inline]
pub(crate) fn compress_each(
    start: [u32; 8],
    blocks: &mut [[u8; BLOCK]],
    then: impl Fn(&mut [u8; BLOCK], [u32; 8]),
) {
    let few = Some(blocks.len() % Words::LANES).filter(|few| *few < WIDE_FROM);
    let wide = blocks.len() - few.unwrap_or(0);
    let (wide, single) = blocks.split_at_mut(if has_wide_lanes() { wide } else { 0 });
    compress_wide(start, wide, &then);
    for block in single {
        let mut state = start;
        compress256(&mut state, core::slice::from_ref(block));
        then(block, state);
    }
}

/// FIPS 180-4, section 5.1.1: the zeros after `len` bytes get a first bit, and end in the length.
#[inline]
pub(crate) fn padded(bytes: &mut [u8], len: usize) -> &[[u8; BLOCK]] {
    *bytes.get_mut(len).expect("invariant: there is room") = 0x80;
    *bytes.last_chunk_mut().expect("invariant: there is room") = bits(len);
    bytes.as_chunks().0
}

/// The digest that a state stands for after the last block.
#[inline]
pub(crate) fn digest(state: [u32; 8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(state.map(u32::to_be_bytes).as_flattened());
    bytes
}

#[inline]
fn compress_wide(
    start: [u32; 8],
    blocks: &mut [[u8; BLOCK]],
    then: impl Fn(&mut [u8; BLOCK], [u32; 8]),
) {
    if blocks.is_empty() {
        return;
    }
    let mut words = Words::new(start);
    for blocks in blocks.chunks_mut(Words::LANES) {
        for (lane, block) in blocks.iter().enumerate() {
            *words.block(lane) = *block;
        }
        words.compress();
        for (lane, block) in blocks.iter_mut().enumerate() {
            then(block, words.replace(lane, start));
        }
    }
}

/// With the byte before each string.
struct Wide(u8, Words);

impl Lanes for Wide {
    fn count(&self) -> usize {
        Words::LANES
    }

    #[inline]
    fn load(&mut self, lane: usize, message: &[u8], block: usize) -> bool {
        let Self(prefix, words) = self;
        let rest = (block * BLOCK).checked_sub(1);
        if let Some(whole) = rest.and_then(|start| message.get(start..)?.first_chunk()) {
            *words.block(lane) = *whole;
            return false;
        }
        write_end(words.block(lane), *prefix, message, block)
    }

    fn advance(&mut self) {
        self.1.compress();
    }

    #[inline]
    fn finish(&mut self, lane: usize) -> [u8; 32] {
        digest(self.1.replace(lane, START))
    }
}

/// Writes a block that has the prefix or padding. `true` for the last one.
#[inline]
fn write_end(bytes: &mut [u8; BLOCK], prefix: u8, message: &[u8], block: usize) -> bool {
    let (start, len) = (block * BLOCK, 1 + message.len());
    bytes.fill(0);
    let (room, rest) = if let Some(taken) = start.checked_sub(1) {
        (&mut bytes[..], message.get(taken..).unwrap_or_default())
    } else {
        bytes[0] = prefix;
        (&mut bytes[1..], message)
    };
    let taken = rest.len().min(room.len());
    room.split_at_mut(taken)
        .0
        .copy_from_slice(rest.split_at(taken).0);
    if let Some(end) = len.checked_sub(start).and_then(|end| bytes.get_mut(end)) {
        *end = 0x80;
    }
    let is_last = start + BLOCK == padded_len(len);
    if is_last {
        bytes[BLOCK - 8..].copy_from_slice(&bits(len));
    }
    is_last
}

/// Given the blocks of two strings in turn, SHA instructions work on both at once.
fn in_pairs<B: AsRef<[u8]>>(prefix: u8, messages: &[B]) -> Vec<[u8; 32]> {
    let mut digests = Vec::with_capacity(messages.len());
    let (mut left, mut right) = (Vec::new(), Vec::new());
    for pair in messages.chunks(2) {
        let [one, other] = [(pair.first(), &mut left), (pair.get(1), &mut right)]
            .map(|(it, room)| it.map_or(&[][..], |it| blocks(prefix, it.as_ref(), room)));
        let mut states = [START; 2];
        for at in 0..one.len().max(other.len()) {
            for (state, blocks) in states.iter_mut().zip([one, other]) {
                if let Some(block) = blocks.get(at) {
                    compress256(state, core::slice::from_ref(block));
                }
            }
        }
        digests.extend(states.into_iter().take(pair.len()).map(digest));
    }
    digests
}

/// What is hashed for a string, written into a buffer that is used again.
fn blocks<'b>(prefix: u8, message: &[u8], buffer: &'b mut Vec<u8>) -> &'b [[u8; BLOCK]] {
    buffer.clear();
    buffer.push(prefix);
    buffer.extend_from_slice(message);
    let len = buffer.len();
    buffer.resize(padded_len(len), 0);
    padded(buffer, len)
}

fn padded_len(len: usize) -> usize {
    (len + 1 + size_of::<u64>()).next_multiple_of(BLOCK)
}

fn bits(len: usize) -> [u8; 8] {
    let len = u64::try_from(len).expect("invariant: a usize has at most 64 bits");
    (len * 8).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::digest::sha256_parts;
    use crate::format::lanes::samples;

    #[test]
    fn hashes_of_many_are_those_of_each_whatever_their_lengths() {
        for (messages, prefix) in samples().zip(0..) {
            let alone = |message: &Vec<u8>| sha256_parts(&[&[prefix], message]);
            let alone: Vec<_> = messages.iter().map(alone).collect();
            assert_eq!(in_pairs(prefix, &messages), alone);
            let wide = &mut Wide(prefix, Words::new(START));
            assert_eq!(hash_each(wide, &messages), alone);
        }
    }

    #[test]
    fn any_number_of_blocks_is_compressed_as_one_by_one() {
        let keep = |block: &mut [u8; BLOCK], state| block[..32].copy_from_slice(&digest(state));
        for count in 0..40 {
            let blocks: Vec<_> = (0..count).map(|number| [number; BLOCK]).collect();
            let [mut alone, mut each, mut wide] = [blocks.clone(), blocks.clone(), blocks];
            for block in &mut alone {
                let mut state = [7; 8];
                compress256(&mut state, &[*block]);
                keep(block, state);
            }
            compress_each([7; 8], &mut each, keep);
            compress_wide([7; 8], &mut wide, keep);
            assert!(each == alone && wide == alone, "{count} blocks");
        }
    }
}
