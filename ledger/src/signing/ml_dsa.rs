//! Secret keys of ML-DSA-65 (FIPS 204).

use core::convert::Infallible;

use ::ml_dsa::signature::rand_core::{TryCryptoRng, TryRng};
use ::ml_dsa::{ExpandedSigningKey, MlDsa65, Seed};
use zeroize::Zeroizing;

use super::Signer;

/// The length of the stored form, the FIPS 204 seed.
pub(super) const SEED_LEN: usize = 32;

pub(super) fn from_seed(seed: &[u8]) -> Option<Box<dyn Signer>> {
    let array = Zeroizing::new(Seed::try_from(seed).ok()?);
    Some(Box::new(MlDsaSecret {
        seed: Zeroizing::new(seed.to_vec()),
        expanded: Box::new(ExpandedSigningKey::from_seed(&array)),
    }))
}

/// The seed and its expanded key, which is cached because expansion takes 0.2 ms. Both are wiped on
/// drop.
struct MlDsaSecret {
    seed: Zeroizing<Vec<u8>>,
    expanded: Box<ExpandedSigningKey<MlDsa65>>,
}

impl Signer for MlDsaSecret {
    fn public_bytes(&self) -> Vec<u8> {
        self.expanded.verifying_key().encode().to_vec()
    }

    fn secret_bytes(&self) -> Zeroizing<Vec<u8>> {
        self.seed.clone()
    }

    /// Takes 32 bytes from `fill`. Returns `None` if rejection sampling reaches the crate's limit;
    /// a retry with fresh randomness fixes that.
    fn sign(&self, message: &[u8], fill: &mut dyn FnMut(&mut [u8])) -> Option<Vec<u8>> {
        let signature = self
            .expanded
            .sign_randomized(message, &[], &mut CallerRng(fill));
        Some(signature.ok()?.encode().to_vec())
    }
}

/// Adapts the caller's randomness to the crate's RNG traits.
struct CallerRng<'a>(&'a mut dyn FnMut(&mut [u8]));

impl TryRng for CallerRng<'_> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        let mut bytes = [0; 4];
        (self.0)(&mut bytes);
        Ok(u32::from_le_bytes(bytes))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        let mut bytes = [0; 8];
        (self.0)(&mut bytes);
        Ok(u64::from_le_bytes(bytes))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        (self.0)(bytes);
        Ok(())
    }
}

impl TryCryptoRng for CallerRng<'_> {}
