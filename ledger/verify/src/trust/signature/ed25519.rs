//! Ed25519 (RFC 8032), always by `verify_strict`: canonical encodings, no small-order points, and
//! the same answer as every other strict implementation. Never in batches, whose answer can vary
//! from run to run when a key is malicious.

use std::sync::Arc;

use ed25519_dalek::{Signature, VerifyingKey};

use super::Verifier;

pub(super) fn decode(bytes: &[u8]) -> Option<Arc<dyn Verifier>> {
    let key = VerifyingKey::from_bytes(bytes.try_into().ok()?).ok()?;
    // Under a small-order key one signature fits many messages. The bytes must also be the
    // point's one encoding, or two key sets could hold one key.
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
                .is_ok_and(|s| self.verify_strict(message, &s).is_ok())
    }
}
