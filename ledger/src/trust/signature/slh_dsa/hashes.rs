//! The hash functions of SLH-DSA-SHA2-128f: FIPS 205, section 11.2.1.

use sha2::block_api::compress256;
use sha2::{Digest as _, Sha256};

use crate::format::lanes::sha256;

/// What the functions take and give.
pub(crate) type Node = [u8; 16];

/// Says which value of which tree is computed: FIPS 205, section 4.2.
#[derive(Clone, Copy, Default)]
pub(crate) struct Address {
    layer: u8,
    tree: u64,
    /// One of [`kind`].
    kind: u8,
    pair: u32,
    /// The chain, or the height in a tree.
    chain: u32,
    /// The place in the chain, or in a tree at that height.
    index: u32,
}

/// The types of addresses.
pub(crate) mod kind {
    pub(crate) const CHAIN: u8 = 0;
    pub(crate) const CHAIN_ENDS: u8 = 1;
    pub(crate) const TREE: u8 = 2;
    pub(crate) const FOREST: u8 = 3;
    pub(crate) const FOREST_ROOTS: u8 = 4;
    #[cfg(feature = "sign")]
    pub(crate) const CHAIN_SECRET: u8 = 5;
    #[cfg(feature = "sign")]
    pub(crate) const FOREST_SECRET: u8 = 6;
}

impl Address {
    const LEN: usize = 22;

    pub(crate) fn of(layer: u8, tree: u64) -> Self {
        Self {
            layer,
            tree,
            ..Self::default()
        }
    }

    /// A value of the same tree.
    pub(crate) fn at(self, kind: u8, pair: u32, chain: u32, index: u32) -> Self {
        Self {
            kind,
            pair,
            chain,
            index,
            ..self
        }
    }

    /// Another place in the same tree.
    pub(crate) fn node(self, height: u32, index: u32) -> Self {
        self.at(self.kind, self.pair, height, index)
    }

    /// The compressed form.
    fn bytes(&self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        bytes[0] = self.layer;
        bytes[1..9].copy_from_slice(&self.tree.to_be_bytes());
        bytes[9] = self.kind;
        bytes[10..14].copy_from_slice(&self.pair.to_be_bytes());
        bytes[14..18].copy_from_slice(&self.chain.to_be_bytes());
        bytes[18..].copy_from_slice(&self.index.to_be_bytes());
        bytes
    }
}

/// The functions under one PK.seed. It fills the first block of each, which is hashed once.
pub(crate) struct Hashes {
    seed: Node,
    begun: Sha256,
    state: [u32; 8],
}

impl Hashes {
    pub(crate) fn new(seed: Node) -> Self {
        let mut block = [0; 64];
        block[..16].copy_from_slice(&seed);
        let mut state = sha256::START;
        compress256(&mut state, &[block]);
        Self {
            seed,
            begun: Sha256::new_with_prefix(block),
            state,
        }
    }

    #[cfg(feature = "sign")]
    pub(crate) fn seed(&self) -> &Node {
        &self.seed
    }

    /// PRF, F and H: of 16 bytes or 32.
    #[inline]
    pub(crate) fn short(&self, address: &Address, message: &[u8]) -> Node {
        let mut state = self.state;
        compress256(&mut state, &[last_block(address, message)]);
        node(state)
    }

    /// T: of many nodes.
    pub(crate) fn long(&self, address: &Address, nodes: &[Node]) -> Node {
        let hash = self.begun.clone().chain_update(address.bytes());
        let hash = hash.chain_update(nodes.as_flattened()).finalize();
        hash.first_chunk().copied().expect("invariant: 32 bytes")
    }

    /// `H_msg`: 34 bytes that decide where a message is signed.
    pub(crate) fn digest(&self, randomizer: &Node, root: &Node, message: &[u8]) -> [u8; 34] {
        let begun = Sha256::new_with_prefix([*randomizer, self.seed].as_flattened());
        let inner = begun.clone().chain_update(root).chain_update(message);
        let begun = begun.chain_update(inner.finalize());
        let mut digest = [0; 34];
        for (part, number) in digest.chunks_mut(32).zip(0_u32..) {
            let bytes = begun.clone().chain_update(number.to_be_bytes()).finalize();
            part.iter_mut().zip(bytes).for_each(|(to, byte)| *to = byte);
        }
        digest
    }
}

/// Inputs of [`Hashes::short`] that are hashed side by side, each as the block that is hashed.
pub(crate) struct Batch(Vec<[u8; 64]>);

impl Batch {
    /// The iterator must know its length: a vector that grows leaves copies of secrets behind.
    pub(crate) fn of<M: AsRef<[u8]>>(inputs: impl ExactSizeIterator<Item = (Address, M)>) -> Self {
        let block = |(address, message): (_, M)| last_block(&address, message.as_ref());
        Self(inputs.map(block).collect())
    }

    /// Replaces each value by its hash. In a chain that is the next place.
    pub(crate) fn step(&mut self, hashes: &Hashes) {
        self.step_first(self.0.len(), hashes);
    }

    /// As [`Batch::step`], for so many from the first on.
    pub(crate) fn step_first(&mut self, count: usize, hashes: &Hashes) {
        let (first, _) = self.0.split_at_mut(count);
        sha256::compress_each(hashes.state, first, |block, state| {
            block[Address::LEN..Address::LEN + 16].copy_from_slice(&node(state));
            // Not just before the hash reads it: the processor would wait for the byte.
            block[Address::LEN - 1] = block[Address::LEN - 1].wrapping_add(1);
        });
    }

    pub(crate) fn values(&self) -> impl ExactSizeIterator<Item = Node> {
        self.0.iter().map(|block| {
            let value = block.get(Address::LEN..).and_then(<[u8]>::first_chunk);
            *value.expect("invariant: the block holds a node")
        })
    }

    /// The hash of each.
    pub(crate) fn hashed(mut self, hashes: &Hashes) -> Vec<Node> {
        self.step(hashes);
        self.values().collect()
    }
}

#[cfg(feature = "sign")]
impl zeroize::Zeroize for Batch {
    fn zeroize(&mut self) {
        self.0.as_flattened_mut().zeroize();
    }
}

#[inline]
fn node(state: [u32; 8]) -> Node {
    let mut node = [0; 16];
    for (to, word) in node.chunks_exact_mut(4).zip(state) {
        to.copy_from_slice(&word.to_be_bytes());
    }
    node
}

/// What follows the first block, with SHA-256's padding: a single block for up to 33 bytes.
#[inline]
fn last_block(address: &Address, message: &[u8]) -> [u8; 64] {
    let mut block = [0; 64];
    block[..Address::LEN].copy_from_slice(&address.bytes());
    let (to, rest) = block[Address::LEN..].split_at_mut(message.len());
    to.copy_from_slice(message);
    if let Some(end) = rest.first_mut() {
        *end = 0x80;
    }
    let bits = 8 * (64 + Address::LEN + message.len());
    let bits = u16::try_from(bits).expect("invariant: at most two blocks");
    block[62..].copy_from_slice(&bits.to_be_bytes());
    block
}
