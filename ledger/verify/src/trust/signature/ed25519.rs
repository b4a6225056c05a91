//! Ed25519 (RFC 8032), always through `verify_strict`: canonical encodings, no small-order points,
//! and the same result as every other strict implementation. Batch verification is never used,
//! because its result can vary between runs for a malicious key.

use std::sync::Arc;

use ed25519_dalek::{Signature, VerifyingKey};

use super::Verifier;

pub(super) fn decode(bytes: &[u8]) -> Option<Arc<dyn Verifier>> {
    let key = VerifyingKey::from_bytes(bytes.try_into().ok()?).ok()?;
    // With a small-order key, one signature is valid for many messages. The encoding must also be
    // canonical, or the same key could appear in two different key sets.
    let canonical = key.to_edwards().compress().as_bytes() == bytes;
    if canonical && !key.is_weak() {
        Some(Arc::new(key))
    } else {
        None
    }
}

impl Verifier for VerifyingKey {
    fn verifies(&self, message: &[u8], context: &[u8], signature: &[u8]) -> bool {
        context.is_empty()
            && Signature::from_slice(signature)
                .is_ok_and(|signature| self.verify_strict(message, &signature).is_ok())
    }
}
