//! A size-limited copy of a response body, with the digest of the complete body.

use candor_ledger::digest::TaggedDigest;
use sha3::{Digest as _, Sha3_256};

/// The maximum number of bytes to capture.
pub(crate) const MAX_CAPTURE_BYTES: usize = 8 << 20;

/// The captured bytes of a body.
#[derive(Clone, Default)]
pub(crate) struct CapturedBody {
    bytes: Vec<u8>,
    /// The hash so far, once `bytes` lacks a part. Hashing event by event would be slower.
    truncated: Option<Sha3_256>,
}

impl CapturedBody {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        let mut captured = Self::default();
        captured.push(bytes);
        captured
    }

    pub(crate) fn push(&mut self, chunk: &[u8]) {
        let (kept, surplus) = chunk.split_at(chunk.len().min(MAX_CAPTURE_BYTES - self.bytes.len()));
        self.bytes.extend_from_slice(kept);
        if !surplus.is_empty() {
            self.truncated
                .get_or_insert_with(|| Sha3_256::new_with_prefix(&self.bytes))
                .update(surplus);
        }
    }

    /// Returns the captured bytes, which may be only a prefix of the body.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn is_truncated(&self) -> bool {
        self.truncated.is_some()
    }

    /// Returns the complete body, or `None` if it was truncated.
    pub(crate) fn into_complete(self) -> Option<Vec<u8>> {
        self.truncated.is_none().then_some(self.bytes)
    }

    /// Returns the digest of the complete body, or `None` if it was empty.
    pub(crate) fn digest(&self) -> Option<TaggedDigest> {
        if self.bytes.is_empty() {
            return None;
        }
        let hash = self
            .truncated
            .clone()
            .unwrap_or_else(|| Sha3_256::new_with_prefix(&self.bytes));
        Some(TaggedDigest::sha3(hash.finalize().into()))
    }
}
