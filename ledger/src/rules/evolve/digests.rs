//! Hashes that follow from an entry alone, whatever stands before it.

use crate::entry::{Body, Entry};
use crate::format::digest::{ChainHash, sha3_256};
use crate::format::fingerprint::Fingerprint;
use crate::rules::operation::request_preimage;

/// The hashes that the rules compare an entry with. What is `None` here is computed when it is
/// needed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Digests {
    /// Of the entry's bytes.
    pub(crate) head: ChainHash,
    /// Of the fields of a `cache.write`.
    pub(crate) fingerprint: Option<Fingerprint>,
    /// Of the canonical request, where the entry repeats it.
    pub(crate) request: Option<[u8; 32]>,
}

impl Digests {
    /// All of them. The request is taken from the entry's bytes, which is quicker than writing it.
    pub(crate) fn of(entry: &Entry, encoded: &[u8]) -> Self {
        let preimages = Self::preimages(entry, encoded);
        let mut hashes = preimages.iter().flatten().map(|bytes| sha3_256(bytes));
        Self::new(ChainHash::of(encoded), &preimages, &mut hashes)
    }

    /// The chain's hash alone.
    pub(crate) fn of_chain(head: ChainHash) -> Self {
        Self {
            head,
            fingerprint: None,
            request: None,
        }
    }

    /// What is hashed besides the entry: the fields of a write, and the request.
    pub(crate) fn preimages(entry: &Entry, encoded: &[u8]) -> Preimages {
        let fields = match &entry.body {
            Body::Write(write) => Some(write.fields.preimage()),
            _ => None,
        };
        let repeated = repeats_request(entry).then_some(encoded);
        [fields, repeated.and_then(request_preimage)]
    }

    /// Takes the hashes of the preimages that there are, in their order.
    pub(crate) fn new(
        head: ChainHash,
        [fields, request]: &Preimages,
        hashes: &mut impl Iterator<Item = [u8; 32]>,
    ) -> Self {
        let mut next = |preimage: &Option<Vec<u8>>| preimage.as_ref().and_then(|_| hashes.next());
        Self {
            head,
            fingerprint: next(fields).map(Fingerprint),
            request: next(request),
        }
    }
}

/// The bytes of fingerprint and request, where these are to be compared.
pub(crate) type Preimages = [Option<Vec<u8>>; 2];

/// Conflicts and refusals do not repeat what was asked, so theirs cannot be recomputed.
pub(super) fn repeats_request(entry: &Entry) -> bool {
    let of_another = matches!(entry.body, Body::Refused(_) | Body::WriteConflict(_));
    !of_another && entry.body.request().is_some()
}
