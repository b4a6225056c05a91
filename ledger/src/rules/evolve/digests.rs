//! Hashes that depend only on the entry itself.

use crate::rules::operation::request_digest;
use candor_verify::digest::ChainHash;
use candor_verify::entry::{Body, Entry};
use candor_verify::fingerprint::Fingerprint;

/// The hashes that the rules compare an entry with. A `None` is computed on demand.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Digests {
    /// The hash of the entry's bytes.
    pub(crate) head: ChainHash,
    /// The fingerprint of a `cache.write`'s fields.
    pub(crate) fingerprint: Option<Fingerprint>,
    /// The digest of the canonical request, if the entry contains the request.
    pub(crate) request: Option<[u8; 32]>,
}

impl Digests {
    /// Computes all of them.
    pub(crate) fn compute(entry: &Entry, encoded: &[u8]) -> Self {
        let fingerprint = match &entry.body {
            Body::Write(write) => Some(write.fields.fingerprint()),
            _ => None,
        };
        let request = || request_digest(&entry.actor, &entry.tenant, &entry.subject, &entry.body);
        Self {
            head: ChainHash::of(encoded),
            fingerprint,
            request: repeats_request(entry).then(request),
        }
    }

    /// Wraps only the chain hash.
    pub(crate) fn from_chain_hash(head: ChainHash) -> Self {
        Self {
            head,
            fingerprint: None,
            request: None,
        }
    }
}

/// Returns whether the request digest can be recomputed. Conflicts and refusals do not contain the
/// request.
pub(super) fn repeats_request(entry: &Entry) -> bool {
    let omits_request = matches!(entry.body, Body::Refused(_) | Body::WriteConflict(_));
    !omits_request && entry.body.request().is_some()
}
