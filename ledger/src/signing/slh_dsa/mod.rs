//! Secret keys of SLH-DSA-SHA2-128f (FIPS 205).
//!
//! The library can sign as well, but groups of writes wait for the signature, and there it takes at
//! least twice as long. So signing is done here, and the library checks every signature before
//! anyone sees it.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use zeroize::Zeroizing;

use super::Signer;
use crate::trust::signature::slh_dsa::choice::{Choice, LAYERS};
use crate::trust::signature::slh_dsa::hashes::{Hashes, Node};
use crate::trust::signature::slh_dsa::{is_left_to_library, library_accepts};
use trees::{Tree, forest, forest_signature};

mod trees;

/// Bytes that make a key: SK.seed, SK.prf and PK.seed, 16 each.
pub(super) const SEED_LEN: usize = 48;
/// Bytes of the stored form, the FIPS 205 private key: the seed, then PK.root, 16.
pub(super) const SECRET_LEN: usize = 64;

/// Makes a key of 48 random bytes. Cost: 0.2 ms.
pub(super) fn from_seed(seed: &[u8]) -> Option<Box<dyn Signer>> {
    let ([seed, prf, public], []) = seed.as_chunks() else {
        return None;
    };
    let hashes = Hashes::new(*public);
    let root = Tree::top(&hashes, seed).root;
    Some(Box::new(Secret {
        seed: Zeroizing::new(*seed),
        prf: Zeroizing::new(*prf),
        hashes,
        root,
    }))
}

/// Reads the stored form. PK.root is computed again: `None` when it is not the stored one.
pub(super) fn from_secret(secret: &[u8]) -> Option<Box<dyn Signer>> {
    let secret: &[u8; SECRET_LEN] = secret.try_into().ok()?;
    let key = from_seed(secret.get(..SEED_LEN)?)?;
    (key.secret_bytes().as_slice() == secret).then_some(key)
}

struct Secret {
    /// SK.seed, which all secret values follow from.
    seed: Zeroizing<Node>,
    /// SK.prf.
    prf: Zeroizing<Node>,
    hashes: Hashes,
    /// PK.root.
    root: Node,
}

impl Signer for Secret {
    fn public_bytes(&self) -> Vec<u8> {
        [*self.hashes.seed(), self.root].concat()
    }

    fn secret_bytes(&self) -> Zeroizing<Vec<u8>> {
        let parts = [*self.seed, *self.prf, *self.hashes.seed(), self.root];
        Zeroizing::new(parts.concat())
    }

    /// FIPS 205, algorithm 19. Takes 16 bytes from `fill`. Cost: 5 ms with SHA
    /// extensions.
    fn sign(&self, message: &[u8], fill: &mut dyn FnMut(&mut [u8])) -> Option<Vec<u8>> {
        let mut hedge = Zeroizing::new([0; 16]);
        fill(hedge.as_mut_slice());
        // Pure mode, and a context of no bytes.
        let message = [&[0, 0], message].concat();
        let randomizer = randomizer(&self.prf, &hedge, &message);
        let choice = Choice::of(&self.hashes.digest(&randomizer, &self.root, &message));
        let mut signature = randomizer.to_vec();
        let forest = forest(&self.hashes, &self.seed, &choice);
        let mut signed = forest_signature(&self.hashes, &choice, &forest, &mut signature);
        for layer in 0..LAYERS {
            let tree = Tree::signing(&self.hashes, &self.seed, &choice, layer);
            tree.sign(&signed, &mut signature);
            signed = tree.root;
        }
        Some(signature)
    }

    fn is_confirmed(&self, message: &[u8], signature: &[u8]) -> bool {
        is_left_to_library() || library_accepts(&self.public_bytes(), message, signature)
    }
}

/// `PRF_msg`.
fn randomizer(prf: &Node, hedge: &Node, message: &[u8]) -> Node {
    let hmac = Hmac::<Sha256>::new_from_slice(prf).expect("invariant: any length will do");
    let bytes = hmac.chain_update(hedge).chain_update(message).finalize();
    let bytes = bytes.into_bytes();
    bytes.first_chunk().copied().expect("invariant: 32 bytes")
}

#[cfg(test)]
mod tests;
