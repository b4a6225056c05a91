//! Verification that hashes the chains of a one-time key, and the trees of the forest, side by side.

use super::choice::{CHAINS, Choice, FOREST_HEIGHT, FOREST_LEAVES, FOREST_TREES};
use super::choice::{HEIGHT, LAYERS, digits};
use super::hashes::{Address, Batch, Hashes, Node, kind};
use crate::trust::signature::Verifier;

/// PK.seed and PK.root.
pub(super) struct Key {
    hashes: Hashes,
    root: Node,
}

/// A signature, cut into its parts: FIPS 205, figure 17.
struct Parts<'s> {
    randomizer: &'s Node,
    /// For each tree the secret of its leaf, then the path to its root.
    forest: &'s [[Node; 1 + FOREST_HEIGHT]],
    /// For each layer a value of each chain, then the path to the root.
    layers: &'s [[Node; CHAINS + HEIGHT]],
}

impl Key {
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let ([seed, root], []) = bytes.as_chunks() else {
            return None;
        };
        let (hashes, root) = (Hashes::new(*seed), *root);
        Some(Self { hashes, root })
    }

    /// FIPS 205, algorithm 17.
    fn forest_key(&self, choice: &Choice, forest: &[[Node; 1 + FOREST_HEIGHT]]) -> Node {
        let (address, pair) = choice.forest_address();
        let leaves = choice.forest.iter().zip(0..u32::MAX);
        let leaves = leaves.map(|(leaf, tree)| tree * FOREST_LEAVES + u32::from(*leaf));
        let at = |height, leaf: u32| address.at(kind::FOREST, pair, height, leaf >> height);
        let secrets = leaves.clone().zip(forest);
        let secrets = secrets.map(|(leaf, [secret, ..])| (at(0, leaf), secret));
        let mut nodes = Batch::of(secrets).hashed(&self.hashes);
        for (below, step) in (0..).zip(1..=FOREST_HEIGHT) {
            let trees = leaves.clone().zip(forest).zip(&nodes);
            let parents = trees.map(|((leaf, path), node)| {
                let sibling = path.get(step).expect("invariant: a path reaches the root");
                (at(below + 1, leaf), children(leaf >> below, node, sibling))
            });
            nodes = Batch::of(parents).hashed(&self.hashes);
        }
        let address = address.at(kind::FOREST_ROOTS, pair, 0, 0);
        self.hashes.long(&address, &nodes)
    }

    /// The root of the tree whose leaf has signed this: FIPS 205, algorithm 11.
    fn tree_root(&self, tree: Address, leaf: u32, signed: &Node, signature: &[Node]) -> Node {
        let (values, path) = signature.split_at(CHAINS);
        let ends = self.chain_ends(tree, leaf, signed, values);
        let key = self
            .hashes
            .long(&tree.at(kind::CHAIN_ENDS, leaf, 0, 0), &ends);
        let tree = tree.at(kind::TREE, 0, 0, 0);
        path.iter().zip(0..).fold(key, |node, (sibling, below)| {
            let address = tree.node(below + 1, leaf >> (below + 1));
            let children = children(leaf >> below, &node, sibling);
            self.hashes.short(&address, &children)
        })
    }

    /// FIPS 205, algorithm 8. Each chain begins at its digit, and joins the others when they are there.
    fn chain_ends(&self, tree: Address, leaf: u32, signed: &Node, values: &[Node]) -> Vec<Node> {
        let mut chains: Vec<_> = digits(signed).into_iter().zip(0..).zip(values).collect();
        chains.sort_unstable_by_key(|(place, _)| *place);
        let mut links = Batch::of(chains.iter().map(|((digit, chain), value)| {
            (tree.at(kind::CHAIN, leaf, *chain, u32::from(*digit)), value)
        }));
        for place in 0..15 {
            let begun = chains.partition_point(|((digit, _), _)| *digit <= place);
            links.step_first(begun, &self.hashes);
        }
        let numbers = chains.iter().map(|((_, chain), _)| *chain);
        let mut ends: Vec<_> = numbers.zip(links.values()).collect();
        ends.sort_unstable_by_key(|(chain, _)| *chain);
        ends.into_iter().map(|(_, end)| end).collect()
    }
}

impl Verifier for Key {
    /// FIPS 205, algorithms 24, 20 and 13.
    fn verifies(&self, message: &[u8], context: &[u8], signature: &[u8]) -> bool {
        let (Some(parts), Ok(len)) = (Parts::of(signature), u8::try_from(context.len())) else {
            return false;
        };
        let message = [&[0, len], context, message].concat();
        let choice = Choice::of(&self.hashes.digest(parts.randomizer, &self.root, &message));
        let mut signed = self.forest_key(&choice, parts.forest);
        for (layer, signature) in (0..LAYERS).zip(parts.layers) {
            let (tree, leaf) = choice.at(layer);
            signed = self.tree_root(Address::of(layer, tree), leaf.into(), &signed, signature);
        }
        signed == self.root
    }
}

impl<'s> Parts<'s> {
    /// `None` for any other length than the standard's.
    fn of(signature: &'s [u8]) -> Option<Self> {
        let ([randomizer, nodes @ ..], []) = signature.as_chunks() else {
            return None;
        };
        let (forest, layers) = nodes.split_at_checked(FOREST_TREES * (1 + FOREST_HEIGHT))?;
        let ((forest, _), (layers, rest)) = (forest.as_chunks(), layers.as_chunks());
        (layers.len() == usize::from(LAYERS) && rest.is_empty()).then_some(Self {
            randomizer,
            forest,
            layers,
        })
    }
}

/// The node with this index and its sibling, the left one first.
fn children(index: u32, node: &Node, sibling: &Node) -> [u8; 32] {
    let (mut bytes, mut pair) = ([0; 32], [*node, *sibling]);
    if index & 1 == 1 {
        pair.reverse();
    }
    bytes.copy_from_slice(pair.as_flattened());
    bytes
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use ::slh_dsa::{Sha2_128f, SigningKey, VerifyingKey};

    use super::*;
    use crate::trust::signature::slh_dsa::library_key;

    #[test]
    fn both_verifiers_accept_what_the_library_signs_and_no_change_of_it() {
        for (seed, context) in [(1, &[][..]), (2, b"context"), (3, &[7; 255])] {
            let [secret, prf, public] = [[seed; 16], [seed + 10; 16], [seed + 20; 16]];
            let signer = SigningKey::<Sha2_128f>::slh_keygen_internal(&secret, &prf, &public);
            let library: &VerifyingKey<_> = signer.as_ref();
            let (public, message) = (library.to_vec(), vec![seed; usize::from(seed) * 50]);
            let signature = signer.try_sign_with_context(&message, context, None);
            let signature = signature.unwrap().to_vec();
            let judge = |public: &[u8], message: &[u8], context: &[u8], signature: &[u8]| {
                let own = Key::decode(public).unwrap();
                let verdict = own.verifies(message, context, signature);
                let library = library_key(public).unwrap();
                assert_eq!(verdict, library.verifies(message, context, signature));
                verdict
            };
            assert!(judge(&public, &message, context, &signature));

            // Each signature has another third of its nodes changed.
            for node in (usize::from(seed) - 1..signature.len() / 16).step_by(3) {
                let changed = flipped(&signature, node * 16 + node % 16);
                assert!(!judge(&public, &message, context, &changed), "node {node}");
            }
            for at in 0..public.len() {
                assert!(!judge(&flipped(&public, at), &message, context, &signature));
            }
            assert!(!judge(&public, &flipped(&message, 0), context, &signature));
            let longer = [context, &message[..1]].concat();
            assert!(!judge(&public, &message[1..], &longer, &signature));
            for more in [1, 16, 16 * (CHAINS + HEIGHT)] {
                let longer = [signature.clone(), vec![0; more]].concat();
                let shorter = &signature[..signature.len() - more];
                assert!(!judge(&public, &message, context, &longer));
                assert!(!judge(&public, &message, context, shorter));
            }
        }
    }

    fn flipped(bytes: &[u8], at: usize) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        bytes[at] ^= 1 << (at % 8);
        bytes
    }
}
