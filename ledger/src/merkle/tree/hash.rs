//! The hashes of leaves and nodes.
//!
//! Each block of SHA-256 needs the result of the one before it, and the processor waits for that.
//! Given the blocks of two strings in turn, it works on both at once.

use sha2::block_api::compress256;

use super::NodeHash;
use crate::format::digest::{SHA256_START, sha256_parts};

/// Bytes that SHA-256 takes in at a time.
const BLOCK: usize = 64;

/// The hash of an entry's bytes, without the line feed that ends it in files.
pub fn leaf_hash(entry: &[u8]) -> NodeHash {
    NodeHash(sha256_parts(&[&[0], entry]))
}

/// The [`leaf_hash`] of each entry, in less time than one by one.
pub fn leaf_hashes<B: AsRef<[u8]>>(entries: &[B]) -> Vec<NodeHash> {
    let mut hashes = Vec::with_capacity(entries.len());
    let (mut left, mut right) = (Vec::new(), Vec::new());
    let (pairs, odd) = entries.as_chunks();
    for [one, other] in pairs {
        let one = leaf_blocks(one.as_ref(), &mut left);
        let other = leaf_blocks(other.as_ref(), &mut right);
        hashes.extend(hash_both([one, other]));
    }
    hashes.extend(odd.iter().map(|entry| leaf_hash(entry.as_ref())));
    hashes
}

/// The hash over two subtrees.
pub fn node_hash(left: &NodeHash, right: &NodeHash) -> NodeHash {
    let mut bytes = [0; 2 * BLOCK];
    bytes[0] = 1;
    bytes[1..33].copy_from_slice(&left.0);
    bytes[33..65].copy_from_slice(&right.0);
    let mut state = SHA256_START;
    compress256(&mut state, padded(&mut bytes, 65));
    digest(state)
}

/// The root of a tree without entries.
pub fn empty_root() -> NodeHash {
    NodeHash(sha256_parts(&[]))
}

fn hash_both(strings: [&[[u8; BLOCK]]; 2]) -> [NodeHash; 2] {
    let mut states = [SHA256_START; 2];
    let [one, other] = strings;
    for at in 0..one.len().max(other.len()) {
        for (state, blocks) in states.iter_mut().zip(strings) {
            if let Some(block) = blocks.get(at) {
                compress256(state, core::slice::from_ref(block));
            }
        }
    }
    states.map(digest)
}

/// What is hashed for a leaf, written into a buffer that is used again.
fn leaf_blocks<'b>(entry: &[u8], buffer: &'b mut Vec<u8>) -> &'b [[u8; BLOCK]] {
    buffer.clear();
    buffer.push(0);
    buffer.extend_from_slice(entry);
    let len = buffer.len();
    buffer.resize((len + 1 + size_of::<u64>()).next_multiple_of(BLOCK), 0);
    padded(buffer, len)
}

/// FIPS 180-4, section 5.1.1: the zeros after `len` bytes get a first bit, and end in the length.
#[inline]
fn padded(bytes: &mut [u8], len: usize) -> &[[u8; BLOCK]] {
    let bits = u64::try_from(len).expect("invariant: a usize has at most 64 bits") * 8;
    *bytes.get_mut(len).expect("invariant: there is room") = 0x80;
    *bytes.last_chunk_mut().expect("invariant: there is room") = bits.to_be_bytes();
    bytes.as_chunks().0
}

fn digest(state: [u32; 8]) -> NodeHash {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(state.map(u32::to_be_bytes).as_flattened());
    NodeHash(bytes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn leaves_of_any_two_lengths_have_the_hashes_that_the_library_gives() {
        let bytes: Vec<u8> = (1..=200).collect();
        for one in 0..bytes.len() {
            let others = (0..bytes.len()).flat_map(|other| [&bytes[..one], &bytes[other..]]);
            let entries: Vec<_> = others.chain([&bytes[one..]]).collect();
            let alone: Vec<_> = entries.iter().map(|entry| leaf_hash(entry)).collect();
            assert_eq!(leaf_hashes(&entries), alone);
        }
    }
}
