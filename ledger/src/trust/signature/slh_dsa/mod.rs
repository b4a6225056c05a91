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
    if is_left_to_library() {
        return Some(Arc::new(library_key(bytes)?));
    }
    Some(Arc::new(lanes::Key::decode(bytes)?))
}

/// Whether the library verifies on this processor.
pub(crate) fn is_left_to_library() -> bool {
    !sha256::has_wide_lanes()
}

/// The library's verdict on any processor, under an empty context.
#[cfg(feature = "sign")]
pub(crate) fn library_accepts(public: &[u8], message: &[u8], signature: &[u8]) -> bool {
    library_key(public).is_some_and(|key| key.verifies(message, &[], signature))
}

fn library_key(bytes: &[u8]) -> Option<VerifyingKey<Sha2_128f>> {
    VerifyingKey::try_from(bytes).ok()
}

impl Verifier for VerifyingKey<Sha2_128f> {
    fn verifies(&self, message: &[u8], context: &[u8], signature: &[u8]) -> bool {
        // 17 KiB, which belongs on the heap.
        Signature::try_from(signature)
            .map(Box::new)
            .is_ok_and(|s| self.try_verify_with_context(message, context, &s).is_ok())
    }
}
