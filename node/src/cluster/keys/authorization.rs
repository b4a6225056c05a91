//! The proof that a rotation is requested by someone who has the keys in force.
//!
//! An operator's token is not enough. Its holder chooses the next keys, and would thereby obtain
//! the log's signing power, which the token does not otherwise give. The proof is a MAC and not a
//! signature, because log keys sign only checkpoints.

use candor_ledger::signature::{KeySet, SigningKeys};
use hmac::{KeyInit as _, Mac as _, SimpleHmac};
use sha3::Sha3_256;

const CONTEXT: &[u8] = b"candor.rotate.v1\n";

/// Computes the proof that the holder of `current` wants `next` to replace it.
pub fn authorize(current: &SigningKeys, next: &KeySet) -> Vec<u8> {
    mac(current, next).finalize().into_bytes().to_vec()
}

/// Checks a proof from [`authorize`] in constant time.
pub(crate) fn is_authorized(current: &SigningKeys, next: &KeySet, proof: &[u8]) -> bool {
    mac(current, next).verify_slice(proof).is_ok()
}

fn mac(current: &SigningKeys, next: &KeySet) -> SimpleHmac<Sha3_256> {
    SimpleHmac::<Sha3_256>::new_from_slice(current.to_secret_text().as_bytes())
        .expect("invariant: HMAC takes keys of any length")
        .chain_update(CONTEXT)
        .chain_update(next.id())
}
