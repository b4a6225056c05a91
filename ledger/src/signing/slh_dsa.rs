//! Secret keys of SLH-DSA-SHA2-128f (FIPS 205).

use ::slh_dsa::{Sha2_128f, SigningKey};
use zeroize::Zeroizing;

use super::Signer;

/// The length of the seed: SK.seed, SK.prf and PK.seed, 16 bytes each.
pub(super) const SEED_LEN: usize = 48;
/// The length of the stored form, the FIPS 205 private key: the seed, then 16 bytes of PK.root.
pub(super) const SECRET_LEN: usize = 64;
/// Bytes of hedging randomness, n of the parameter set.
const HEDGE_LEN: usize = 16;

/// Derives a key from 48 random bytes. Cost: 0.3 ms.
pub(super) fn from_seed(seed: &[u8]) -> Option<Box<dyn Signer>> {
    let seed: &[u8; SEED_LEN] = seed.try_into().ok()?;
    let (sk_seed, rest) = seed.split_at(16);
    let (sk_prf, pk_seed) = rest.split_at(16);
    let key = SigningKey::slh_keygen_internal(sk_seed, sk_prf, pk_seed);
    Some(Box::new(SlhDsaSecret(Box::new(key))))
}

/// Decodes the stored form. Recomputes PK.root, and returns `None` if it differs from the stored
/// one.
pub(super) fn from_secret(secret: &[u8]) -> Option<Box<dyn Signer>> {
    let secret: &[u8; SECRET_LEN] = secret.try_into().ok()?;
    let key = from_seed(secret.get(..SEED_LEN)?)?;
    (key.secret_bytes().as_slice() == secret).then_some(key)
}

/// Wiped by `SigningKey` itself.
struct SlhDsaSecret(Box<SigningKey<Sha2_128f>>);

impl Signer for SlhDsaSecret {
    fn public_bytes(&self) -> Vec<u8> {
        let key: &::slh_dsa::VerifyingKey<Sha2_128f> = (*self.0).as_ref();
        key.to_bytes().to_vec()
    }

    fn secret_bytes(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.0.to_vec())
    }

    /// Takes 16 bytes from `fill`. Cost: 7 to 8 ms with SHA extensions, 20 ms without.
    fn sign(&self, message: &[u8], fill: &mut dyn FnMut(&mut [u8])) -> Option<Vec<u8>> {
        let mut hedge = Zeroizing::new([0; HEDGE_LEN]);
        fill(hedge.as_mut_slice());
        let signature = self
            .0
            .try_sign_with_context(message, &[], Some(hedge.as_slice()));
        Some(signature.ok()?.to_vec())
    }
}
