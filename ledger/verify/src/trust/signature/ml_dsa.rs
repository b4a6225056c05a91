//! ML-DSA (FIPS 204), pure mode.

use std::sync::Arc;

use ::ml_dsa::{EncodedVerifyingKey, MlDsaParams, Signature, VerifyingKey};

use super::Verifier;

/// Expands the matrix once; it is most of the cost of a verification.
pub(super) fn decode<P>(bytes: &[u8]) -> Option<Arc<dyn Verifier>>
where
    P: MlDsaParams + Send + Sync + 'static,
{
    let encoded = EncodedVerifyingKey::<P>::try_from(bytes).ok()?;
    Some(Arc::new(VerifyingKey::<P>::decode(&encoded)))
}

impl<P: MlDsaParams + Send + Sync> Verifier for VerifyingKey<P> {
    fn verifies(&self, message: &[u8], context: &[u8], signature: &[u8]) -> bool {
        Signature::<P>::try_from(signature)
            .is_ok_and(|signature| self.verify_with_context(message, context, &signature))
    }
}
