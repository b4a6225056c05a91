//! The SDK's result of an erasure as JSON, for a response and for a problem.

use schemars::JsonSchema;
use serde::Serialize;

/// The most items in each list of a response.
pub(super) const MAX_ITEMS: usize = 1_000;

/// The outcome of an erasure. Backups keep the contents until their next run.
#[derive(Debug, JsonSchema, Serialize)]
pub(super) struct Erasure {
    /// `complete`. In a problem, `incomplete`, `not_found` or `unknown`.
    status: &'static str,
    /// How it ended and what to do next, for people.
    summary: String,
    /// The number of contents, keys and cached outputs that this request erased.
    erased_count: usize,
    /// The first 1,000 of them.
    erased: Vec<Erased>,
    /// The first 1,000 things that still exist.
    remaining: Vec<Remaining>,
    /// The parts of the ledger in which the person could not be looked for.
    not_covered: Vec<String>,
    /// The number of contents that it came across and kept, because they name nobody.
    unattributed_contents: usize,
}

/// Something that was erased.
#[derive(Debug, JsonSchema, Serialize)]
struct Erased {
    /// The entry that records its erasure.
    entry: u64,
    /// The case or cached result that it belonged to.
    subject: String,
    /// What it was, such as `prompt of entry 7`.
    description: String,
}

/// Something that still exists.
#[derive(Debug, JsonSchema, Serialize)]
struct Remaining {
    /// The case or cached result.
    subject: String,
    /// `permanent`, `other_person`, `other_role`, `unattributed` or `legal_hold`.
    reason: &'static str,
    /// The details, for people.
    description: String,
}

impl From<&candor_client::Erasure> for Erasure {
    fn from(erasure: &candor_client::Erasure) -> Self {
        let erased = erasure.erased.iter().map(|value| Erased {
            entry: value.recorded.seq().0,
            subject: value.recorded.entry.subject.to_string(),
            description: value.description.clone(),
        });
        let remaining = erasure.remaining.iter().map(|item| Remaining {
            subject: item.subject.to_string(),
            reason: item.reason.as_str(),
            description: item.description.clone(),
        });
        let gaps = erasure.not_covered.iter();
        Self {
            status: erasure.status().as_str(),
            summary: erasure.summary(),
            erased_count: erasure.erased.len(),
            erased: erased.take(MAX_ITEMS).collect(),
            remaining: remaining.take(MAX_ITEMS).collect(),
            not_covered: gaps.map(ToString::to_string).collect(),
            unattributed_contents: erasure.unattributed_contents,
        }
    }
}
