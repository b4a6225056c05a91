//! A size-limited copy of a response body, with the digest of the complete body.

use candor_ledger::digest::TaggedDigest;
use sha3::{Digest as _, Sha3_256};

/// The maximum number of bytes to capture.
pub(crate) const MAX_CAPTURE_BYTES: usize = 8 << 20;

/// The captured bytes of a body.
#[derive(Clone, Default)]
pub(crate) struct CapturedBody {
    bytes: Vec<u8>,
    digest: Sha3_256,
    is_truncated: bool,
}

impl CapturedBody {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        let mut captured = Self::default();
        captured.push(bytes);
        captured
    }

    pub(crate) fn push(&mut self, chunk: &[u8]) {
        self.digest.update(chunk);
        let remaining = MAX_CAPTURE_BYTES - self.bytes.len();
        self.is_truncated |= chunk.len() > remaining;
        let prefix = chunk.get(..remaining).unwrap_or(chunk);
        self.bytes.extend_from_slice(prefix);
    }

    /// Returns the captured bytes, which may be only a prefix of the body.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Returns the complete body, or `None` if it was truncated.
    pub(crate) fn into_complete(self) -> Option<Vec<u8>> {
        (!self.is_truncated).then_some(self.bytes)
    }

    /// Returns the digest of the complete body, or `None` if it was empty.
    pub(crate) fn digest(&self) -> Option<TaggedDigest> {
        if self.bytes.is_empty() {
            return None;
        }
        Some(TaggedDigest::sha3(self.digest.clone().finalize().into()))
    }
}
