//! A copy of what passes through, of bounded size, with the digest of all of it.

use candor_ledger::digest::TaggedDigest;
use sha3::{Digest as _, Sha3_256};

/// Longest part that is kept.
pub(crate) const KEPT_BYTES: usize = 8 << 20;

/// Bytes that passed.
#[derive(Clone, Default)]
pub(crate) struct Kept {
    bytes: Vec<u8>,
    digest: Sha3_256,
    is_cut: bool,
}

impl Kept {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let mut kept = Self::default();
        kept.push(bytes);
        kept
    }

    pub(crate) fn push(&mut self, piece: &[u8]) {
        self.digest.update(piece);
        let room = KEPT_BYTES - self.bytes.len();
        self.is_cut |= piece.len() > room;
        let fits = piece.get(..room).unwrap_or(piece);
        self.bytes.extend_from_slice(fits);
    }

    /// All of it, or its first part.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// All of it; `None` when it was too long.
    pub(crate) fn whole(&self) -> Option<&[u8]> {
        (!self.is_cut).then_some(&self.bytes)
    }

    /// `None` when nothing passed.
    pub(crate) fn digest(&self) -> Option<TaggedDigest> {
        let digest = self.digest.clone().finalize();
        (!self.bytes.is_empty()).then(|| TaggedDigest::sha3(digest.into()))
    }
}
