//! The shape of the trees, and where in them a message is signed.

use super::hashes::{Address, Node};

/// Layers of trees.
pub(crate) const LAYERS: u8 = 22;
/// Levels of a layer's tree below its root.
pub(crate) const HEIGHT: usize = 3;
/// Chains of a one-time key, each of 16 values: one for each hexadecimal digit of what it signs, and
/// three for their checksum.
pub(crate) const CHAINS: usize = 35;
/// Levels of a tree in the forest below its root.
pub(crate) const FOREST_HEIGHT: usize = 6;
pub(crate) const FOREST_LEAVES: u32 = 1 << FOREST_HEIGHT;
pub(crate) const FOREST_TREES: usize = 33;

/// Where a message is signed.
pub(crate) struct Choice {
    /// The leaf of each tree in the forest.
    pub(crate) forest: [u8; FOREST_TREES],
    /// The tree in the lowest layer, and its leaf.
    tree: u64,
    leaf: u8,
}

impl Choice {
    /// FIPS 205, algorithm 19, lines 6 to 10, and algorithm 4.
    pub(crate) fn of(digest: &[u8; 34]) -> Self {
        let (forest, rest) = digest.split_at(25);
        let mut leaves = [0; FOREST_TREES];
        // Three bytes hold four numbers of six bits.
        for (four, bytes) in leaves.chunks_mut(4).zip(forest.chunks(3)) {
            let bits = bytes.iter().chain(&[0, 0]).take(3);
            let bits = bits.fold(0, |bits, byte| bits << 8 | u32::from(*byte));
            for (leaf, shift) in four.iter_mut().zip([18, 12, 6, 0]) {
                *leaf = low_bits(u64::from(bits >> shift), 63);
            }
        }
        let (tree, leaf) = rest.split_at(8);
        let tree = tree.iter().fold(0, |all, byte| all << 8 | u64::from(*byte));
        Self {
            forest: leaves,
            tree: tree & (u64::MAX >> 1),
            leaf: leaf.first().map_or(0, |byte| byte & 7),
        }
    }

    /// Whose forest it is: that of a leaf in the lowest layer.
    pub(crate) fn forest_address(&self) -> (Address, u32) {
        (Address::of(0, self.tree), u32::from(self.leaf))
    }

    /// The tree in a layer, and its leaf.
    pub(crate) fn at(&self, layer: u8) -> (u64, u8) {
        match layer {
            0 => (self.tree, self.leaf),
            above => {
                let below = self.tree >> (3 * u32::from(above - 1));
                (below >> 3, low_bits(below, 7))
            }
        }
    }
}

/// The hexadecimal digits of a root, and of what they lack to 15 each: FIPS 205, algorithm 7, lines 1 to 7.
pub(crate) fn digits(root: &Node) -> [u8; CHAINS] {
    let mut digits = [0; CHAINS];
    for (two, byte) in digits.chunks_exact_mut(2).zip(root) {
        two.copy_from_slice(&[byte >> 4, byte & 15]);
    }
    let lacking: u64 = digits
        .iter()
        .take(32)
        .map(|digit| u64::from(15 - digit))
        .sum();
    for (digit, shift) in digits.iter_mut().skip(32).zip([8, 4, 0]) {
        *digit = low_bits(lacking >> shift, 15);
    }
    digits
}

/// The lowest bits of a number, by a mask of at most eight.
fn low_bits(number: u64, mask: u8) -> u8 {
    let [.., last] = number.to_be_bytes();
    last & mask
}
