//! Hashes that follow from an entry alone, whatever stands before it.

use crate::rules::operation::request_digest;
use candor_verify::digest::ChainHash;
use candor_verify::entry::{Body, Entry};
use candor_verify::fingerprint::Fingerprint;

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
    /// Computes all of them.
    pub(crate) fn of(entry: &Entry, encoded: &[u8]) -> Self {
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

    /// The chain's hash alone.
    pub(crate) fn of_chain(head: ChainHash) -> Self {
        Self {
            head,
            fingerprint: None,
            request: None,
        }
    }
}

/// Conflicts and refusals do not repeat what was asked, so theirs cannot be recomputed.
pub(super) fn repeats_request(entry: &Entry) -> bool {
    let of_another = matches!(entry.body, Body::Refused(_) | Body::WriteConflict(_));
    !of_another && entry.body.request().is_some()
}
