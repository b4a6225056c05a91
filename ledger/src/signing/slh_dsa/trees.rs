//! The trees whose leaves sign: a forest of few-time keys for the message, and above it layers of
//! trees of one-time keys, each of which signs the root below it.

use zeroize::Zeroizing;

use crate::trust::signature::slh_dsa::choice::{
    CHAINS, Choice, FOREST_LEAVES, HEIGHT, LAYERS, digits,
};
use crate::trust::signature::slh_dsa::hashes::{Address, Batch, Hashes, Node, kind};

/// A computed tree, with what its leaf needs to sign.
pub(super) struct Tree {
    pub(super) root: Node,
    /// The values of the leaf's chains: in the forest one secret, else 35 times each of 16 places.
    secrets: Zeroizing<Vec<Node>>,
    path: Vec<Node>,
}

impl Tree {
    /// The one at the top, whose root is the public key's.
    pub(super) fn top(hashes: &Hashes, seed: &Node) -> Self {
        Self::one_time(hashes, seed, Address::of(LAYERS - 1, 0), 0)
    }

    /// The one of a layer that a message's signature leads through.
    pub(super) fn signing(hashes: &Hashes, seed: &Node, choice: &Choice, layer: u8) -> Self {
        let (tree, leaf) = choice.at(layer);
        Self::one_time(hashes, seed, Address::of(layer, tree), leaf)
    }

    /// FIPS 205, algorithms 5, 6 and 9. All chains move on together.
    fn one_time(hashes: &Hashes, seed: &Node, address: Address, leaf: u8) -> Self {
        let mut links = chains(hashes, seed, address);
        let mut secrets = Zeroizing::new(Vec::with_capacity(16 * CHAINS));
        let own = usize::from(leaf) * CHAINS;
        for place in 0..16 {
            if place > 0 {
                links.step(hashes);
            }
            secrets.extend(links.values().skip(own).take(CHAINS));
        }
        let ends: Vec<_> = links.values().collect();
        let leaves = ends.chunks_exact(CHAINS).zip(0..);
        let leaves = leaves
            .map(|(ends, pair)| hashes.long(&address.at(kind::CHAIN_ENDS, pair, 0, 0), ends))
            .collect();
        let (root, path) = climb(hashes, address.at(kind::TREE, 0, 0, 0), 0, leaves, leaf);
        Self {
            root,
            secrets,
            path,
        }
    }

    /// Signs a root with the leaf: FIPS 205, algorithms 7 and 10.
    pub(super) fn sign(&self, root: &Node, signature: &mut Vec<u8>) {
        let digits = digits(root);
        for (chain, digit) in digits.iter().enumerate() {
            let value = self.secrets.get(usize::from(*digit) * CHAINS + chain);
            signature.extend(value.expect("invariant: a digit is below 16"));
        }
        signature.extend(self.path.as_flattened());
    }
}

/// The beginnings of all chains of a tree.
fn chains(hashes: &Hashes, seed: &Node, address: Address) -> Zeroizing<Batch> {
    let chains = u32::try_from(CHAINS).expect("invariant: 35");
    let addresses = |kind| {
        (0..chains << HEIGHT)
            .map(move |number| address.at(kind, number / chains, number % chains, 0))
    };
    let secrets = secrets(hashes, seed, addresses(kind::CHAIN_SECRET));
    Zeroizing::new(Batch::of(addresses(kind::CHAIN).zip(secrets.values())))
}

/// The secret value at each address.
fn secrets(
    hashes: &Hashes,
    seed: &Node,
    addresses: impl ExactSizeIterator<Item = Address>,
) -> Zeroizing<Batch> {
    let mut secrets = Zeroizing::new(Batch::of(addresses.map(|address| (address, seed))));
    secrets.step(hashes);
    secrets
}

/// The forest of a message: FIPS 205, algorithms 14 to 16.
pub(super) fn forest(hashes: &Hashes, seed: &Node, choice: &Choice) -> Vec<Tree> {
    let (address, pair) = choice.forest_address();
    let tree = |(leaf, number): (&u8, u32)| {
        let first = number * FOREST_LEAVES;
        let addresses = |kind| {
            (first..first + FOREST_LEAVES).map(move |index| address.at(kind, pair, 0, index))
        };
        let secrets = secrets(hashes, seed, addresses(kind::FOREST_SECRET));
        let leaves = Batch::of(addresses(kind::FOREST).zip(secrets.values())).hashed(hashes);
        let address = address.at(kind::FOREST, pair, 0, 0);
        let (root, path) = climb(hashes, address, first, leaves, *leaf);
        let own = secrets.values().nth(usize::from(*leaf));
        Tree {
            root,
            secrets: Zeroizing::new(own.into_iter().collect()),
            path,
        }
    };
    choice.forest.iter().zip(0..).map(tree).collect()
}

/// Adds the forest's part to a signature and gives its public key, which the lowest layer signs:
/// FIPS 205, algorithm 17.
pub(super) fn forest_signature(
    hashes: &Hashes,
    choice: &Choice,
    forest: &[Tree],
    signature: &mut Vec<u8>,
) -> Node {
    for tree in forest {
        signature.extend(tree.secrets.as_flattened());
        signature.extend(tree.path.as_flattened());
    }
    let roots: Vec<_> = forest.iter().map(|tree| tree.root).collect();
    let (address, pair) = choice.forest_address();
    hashes.long(&address.at(kind::FOREST_ROOTS, pair, 0, 0), &roots)
}

/// The root above the leaves, the first of which has this number, and the path from one of them.
fn climb(
    hashes: &Hashes,
    address: Address,
    first: u32,
    leaves: Vec<Node>,
    leaf: u8,
) -> (Node, Vec<Node>) {
    let (mut level, mut own, mut path) = (leaves, usize::from(leaf), Vec::new());
    let mut height = 0;
    loop {
        if let [root] = level.as_slice() {
            return (*root, path);
        }
        path.extend(level.get(own ^ 1));
        own /= 2;
        height += 1;
        let pairs = level.chunks_exact(2).zip(first >> height..u32::MAX);
        let pairs = pairs.map(|(pair, index)| (address.node(height, index), pair.as_flattened()));
        level = Batch::of(pairs).hashed(hashes);
    }
}
