//! Subjects as fixed-size keys.

use candor_verify::digest::sha256_parts;
use candor_verify::entry::Subject;
use candor_verify::fingerprint::Fingerprint;

/// The hash of a subject's text, for tables whose keys are fingerprints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SubjectKey(pub(crate) Fingerprint);

impl SubjectKey {
    pub(crate) fn new(subject: &Subject) -> Self {
        Self::from_text(&subject.to_string())
    }

    pub(super) fn from_text(subject: &str) -> Self {
        Self(Fingerprint(sha256_parts(&[subject.as_bytes()])))
    }
}
