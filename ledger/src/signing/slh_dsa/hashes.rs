//! The hash functions of SLH-DSA-SHA2-128f: FIPS 205, section 11.2.1.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::block_api::compress256;
use sha2::{Digest as _, Sha256};

use crate::format::digest::SHA256_START;

/// What the functions take and give.
pub(super) type Node = [u8; 16];

/// Says which value of which tree is computed: FIPS 205, section 4.2.
#[derive(Clone, Copy, Default)]
pub(super) struct Address {
    layer: u8,
    tree: u64,
    /// One of [`kind`].
    kind: u8,
    pair: u32,
    /// The chain, or the height in a tree.
    pub(super) chain: u32,
    /// The place in the chain, or in a tree at that height.
    pub(super) index: u32,
}

/// The types of addresses.
pub(super) mod kind {
    pub(in super::super) const CHAIN: u8 = 0;
    pub(in super::super) const CHAIN_ENDS: u8 = 1;
    pub(in super::super) const TREE: u8 = 2;
    pub(in super::super) const FOREST: u8 = 3;
    pub(in super::super) const FOREST_ROOTS: u8 = 4;
    pub(in super::super) const CHAIN_SECRET: u8 = 5;
    pub(in super::super) const FOREST_SECRET: u8 = 6;
}

impl Address {
    const LEN: usize = 22;

    pub(super) fn of(layer: u8, tree: u64) -> Self {
        Self {
            layer,
            tree,
            ..Self::default()
        }
    }

    /// A value of the same tree.
    pub(super) fn at(self, kind: u8, pair: u32, chain: u32, index: u32) -> Self {
        Self {
            kind,
            pair,
            chain,
            index,
            ..self
        }
    }

    /// Another place in the same tree.
    pub(super) fn node(self, height: u32, index: u32) -> Self {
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
pub(super) struct Hashes {
    seed: Node,
    begun: Sha256,
    state: [u32; 8],
}

impl Hashes {
    pub(super) fn new(seed: Node) -> Self {
        let mut block = [0; 64];
        block[..16].copy_from_slice(&seed);
        let mut state = SHA256_START;
        compress256(&mut state, &[block]);
        Self {
            seed,
            begun: Sha256::new_with_prefix(block),
            state,
        }
    }

    pub(super) fn seed(&self) -> &Node {
        &self.seed
    }

    /// PRF, F and H: of 16 bytes or 32.
    #[inline]
    pub(super) fn short(&self, address: &Address, message: &[u8]) -> Node {
        self.last(&last_block(address, message))
    }

    /// T: of many nodes.
    pub(super) fn long(&self, address: &Address, nodes: &[Node]) -> Node {
        let hash = self.begun.clone().chain_update(address.bytes());
        let hash = hash.chain_update(nodes.as_flattened()).finalize();
        hash.first_chunk().copied().expect("invariant: 32 bytes")
    }

    /// `H_msg`: 34 bytes that decide where a message is signed.
    pub(super) fn digest(&self, randomizer: &Node, root: &Node, message: &[u8]) -> [u8; 34] {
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

    #[inline]
    fn last(&self, block: &[u8; 64]) -> Node {
        let mut state = self.state;
        compress256(&mut state, core::slice::from_ref(block));
        let mut node = [0; 16];
        for (to, word) in node.chunks_exact_mut(4).zip(state) {
            to.copy_from_slice(&word.to_be_bytes());
        }
        node
    }
}

/// `PRF_msg`.
pub(super) fn randomizer(prf: &Node, hedge: &Node, message: &[u8]) -> Node {
    let hmac = Hmac::<Sha256>::new_from_slice(prf).expect("invariant: any length will do");
    let bytes = hmac.chain_update(hedge).chain_update(message).finalize();
    let bytes = bytes.into_bytes();
    bytes.first_chunk().copied().expect("invariant: 32 bytes")
}

/// A value on its way through its chain, as the block that the next step hashes.
#[derive(Clone)]
pub(super) struct Link([u8; 64]);

impl Link {
    pub(super) fn new(address: &Address, secret: &Node) -> Self {
        Self(last_block(address, secret))
    }

    pub(super) fn value(&self) -> Node {
        let value = self.0.get(Address::LEN..).and_then(<[u8]>::first_chunk);
        *value.expect("invariant: the block holds a node")
    }

    /// Moves on by one place.
    pub(super) fn step(&mut self, hashes: &Hashes) {
        let next = hashes.last(&self.0);
        self.0[Address::LEN..Address::LEN + 16].copy_from_slice(&next);
        // Not just before the hash reads it: the processor would wait for the byte.
        self.0[Address::LEN - 1] += 1;
    }
}

impl zeroize::Zeroize for Link {
    fn zeroize(&mut self) {
        self.0.zeroize();
    }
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
