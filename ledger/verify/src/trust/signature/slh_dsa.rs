//! SLH-DSA-SHA2-128f (FIPS 205), pure mode.

use std::sync::Arc;

use ::slh_dsa::{Sha2_128f, Signature, VerifyingKey};

use super::Verifier;

pub(super) fn decode(bytes: &[u8]) -> Option<Arc<dyn Verifier>> {
    Some(Arc::new(VerifyingKey::<Sha2_128f>::try_from(bytes).ok()?))
}

impl Verifier for VerifyingKey<Sha2_128f> {
    fn verifies(&self, message: &[u8], context: &[u8], signature: &[u8]) -> bool {
        // The signature is 17 KiB, so keep it on the heap.
        Signature::try_from(signature)
            .map(Box::new)
            .is_ok_and(|signature| {
                self.try_verify_with_context(message, context, &signature)
                    .is_ok()
            })
    }
}
