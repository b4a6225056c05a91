//! The hashes of leaves and nodes.

use super::NodeHash;
use crate::format::digest::sha256_parts;

/// The domain separation prefixes for leaves and inner nodes.
const LEAF: u8 = 0;
const NODE: u8 = 1;

/// The hash of an entry's bytes, without the line feed that ends it in files.
pub fn leaf_hash(entry: &[u8]) -> NodeHash {
    NodeHash(sha256_parts(&[&[LEAF], entry]))
}

/// The [`leaf_hash`] of each entry.
pub fn leaf_hashes<B: AsRef<[u8]>>(entries: &[B]) -> Vec<NodeHash> {
    let hash = |entry: &B| leaf_hash(entry.as_ref());
    entries.iter().map(hash).collect()
}

/// The hash over two subtrees.
pub fn node_hash(left: &NodeHash, right: &NodeHash) -> NodeHash {
    NodeHash(sha256_parts(&[&[NODE], &left.0, &right.0]))
}

/// The root of a tree without entries.
pub fn empty_root() -> NodeHash {
    NodeHash(sha256_parts(&[]))
}
