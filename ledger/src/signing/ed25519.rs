//! Secret keys of Ed25519 (RFC 8032).

use ed25519_dalek::{Signer as _, SigningKey};
use zeroize::Zeroizing;

use super::Signer;

/// The length of the stored form, the RFC 8032 seed.
pub(super) const SEED_LEN: usize = 32;

pub(super) fn from_seed(seed: &[u8]) -> Option<Box<dyn Signer>> {
    Some(Box::new(Ed25519Secret(SigningKey::from_bytes(
        seed.try_into().ok()?,
    ))))
}

/// Wiped by `SigningKey` itself.
struct Ed25519Secret(SigningKey);

impl Signer for Ed25519Secret {
    fn public_bytes(&self) -> Vec<u8> {
        self.0.verifying_key().to_bytes().to_vec()
    }

    fn secret_bytes(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.0.as_bytes().to_vec())
    }

    /// RFC 8032 derives its nonce from the seed and the message: no randomness is used.
    fn sign(&self, message: &[u8], _: &mut dyn FnMut(&mut [u8])) -> Option<Vec<u8>> {
        let signature = self.0.try_sign(message).ok()?;
        Some(signature.to_bytes().to_vec())
    }
}
