//! SLH-DSA-SHA2-128f (FIPS 205), pure mode.
//!
//! The library verifies. Only on processors without SHA instructions, where it takes several times
//! as long, [`lanes`] does.

use std::sync::Arc;

use ::slh_dsa::{Sha2_128f, Signature, VerifyingKey};

use super::Verifier;
use crate::format::lanes::sha256;

pub(crate) mod choice;
pub(crate) mod hashes;
mod lanes;

pub(super) fn decode(bytes: &[u8]) -> Option<Arc<dyn Verifier>> {
    if sha256::has_wide_lanes() {
        return Some(Arc::new(lanes::Key::decode(bytes)?));
    }
    Some(Arc::new(VerifyingKey::<Sha2_128f>::try_from(bytes).ok()?))
}

impl Verifier for VerifyingKey<Sha2_128f> {
    fn verifies(&self, message: &[u8], context: &[u8], signature: &[u8]) -> bool {
        // 17 KiB, which belongs on the heap.
        Signature::try_from(signature)
            .map(Box::new)
            .is_ok_and(|s| self.try_verify_with_context(message, context, &s).is_ok())
    }
}
