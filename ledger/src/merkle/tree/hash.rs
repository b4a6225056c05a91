//! The hashes of leaves and nodes.

use sha2::block_api::compress256;

use super::NodeHash;
use crate::format::digest::sha256_parts;
use crate::format::lanes::sha256;

/// What is hashed before an entry, and before two subtrees.
const LEAF: u8 = 0;
const NODE: u8 = 1;

/// The hash of an entry's bytes, without the line feed that ends it in files.
pub fn leaf_hash(entry: &[u8]) -> NodeHash {
    NodeHash(sha256_parts(&[&[LEAF], entry]))
}

/// The [`leaf_hash`] of each entry, in less time than one by one.
pub fn leaf_hashes<B: AsRef<[u8]>>(entries: &[B]) -> Vec<NodeHash> {
    let hashes = sha256::prefixed_each(LEAF, entries);
    hashes.into_iter().map(NodeHash).collect()
}

/// The hash over two subtrees.
pub fn node_hash(left: &NodeHash, right: &NodeHash) -> NodeHash {
    let mut bytes = [0; 128];
    bytes[0] = NODE;
    bytes[1..33].copy_from_slice(&left.0);
    bytes[33..65].copy_from_slice(&right.0);
    let mut state = sha256::START;
    compress256(&mut state, sha256::padded(&mut bytes, 65));
    NodeHash(sha256::digest(state))
}

/// The root of a tree without entries.
pub fn empty_root() -> NodeHash {
    NodeHash(sha256_parts(&[]))
}

/// The [`node_hash`] of each two in a row, in less time than one by one. An odd last one has none.
pub(super) fn parents(children: impl Iterator<Item = NodeHash>) -> Vec<NodeHash> {
    let children: Vec<_> = children.map(|child| child.0).collect();
    let (pairs, _) = children.as_flattened().as_chunks::<64>();
    let hashes = sha256::prefixed_each(NODE, pairs);
    hashes.into_iter().map(NodeHash).collect()
}
