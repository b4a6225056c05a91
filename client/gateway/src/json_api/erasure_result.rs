//! The SDK's result of an erasure as JSON, for a response and for a problem.

use schemars::JsonSchema;
use serde::Serialize;

/// The most items in each list of a response.
pub(super) const MAX_ITEMS: usize = 1_000;

/// The outcome of an erasure. Backups keep the contents until their next run.
#[derive(Debug, JsonSchema, Serialize)]
pub(super) struct Erasure {
    /// `complete` or `preview`. In a problem, `incomplete`, `not_found` or `unknown`.
    status: &'static str,
    /// How it ended and what to do next, for people.
    summary: String,
    /// The number of contents, keys and cached outputs that this request erased.
    erased_count: usize,
    /// The first 1,000 of them.
    erased: Vec<Erased>,
    /// The first 1,000 things that still exist.
    remaining: Vec<Remaining>,
    /// In a preview, the first 1,000 things that would be erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    erasable: Option<Vec<String>>,
    /// The first 1,000 groups of records that may belong to the person too, and need a review.
    candidates: Vec<Candidate>,
    /// The parts of the ledger in which the person could not be looked for.
    not_covered: Vec<String>,
    /// The number of contents that may belong to the person, and were kept because they name nobody.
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
    /// `permanent`, `other_person`, `other_role`, `unattributed`, `shared_piece`, `exported` or `legal_hold`.
    reason: &'static str,
    /// The details, for people.
    description: String,
}

/// Records of one case that may belong to the person.
#[derive(Debug, JsonSchema, Serialize)]
struct Candidate {
    /// The entry by which `include` and `exclude` name them.
    entry: u64,
    /// The case.
    subject: String,
    /// All of their entries.
    entries: Vec<u64>,
    /// `same_case`, `branch`, `same_session`, `same_trace`, `quotation`, `file`, `recording`, `unreadable` or `listed_before`.
    reason: &'static str,
    /// For a quotation or a recording, the start of the person's words in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    passage: Option<String>,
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
        let gaps = erasure.not_covered.iter();
        Self {
            status: erasure.status().as_str(),
            summary: erasure.summary(),
            erased_count: erasure.erased.len(),
            erased: erased.take(MAX_ITEMS).collect(),
            erasable: None,
            remaining: list_remaining(&erasure.remaining),
            candidates: list_candidates(&erasure.candidates),
            not_covered: gaps.map(ToString::to_string).collect(),
            unattributed_contents: erasure.unattributed_contents,
        }
    }
}

impl From<candor_client::ErasurePreview> for Erasure {
    fn from(preview: candor_client::ErasurePreview) -> Self {
        let erasable = preview.erasable.iter().take(MAX_ITEMS);
        let erasable = erasable.map(|(subject, what)| format!("{subject}: {what}"));
        Self {
            status: "preview",
            summary: preview.summary(),
            erased_count: 0,
            erased: Vec::new(),
            erasable: Some(erasable.collect()),
            remaining: list_remaining(&preview.remaining),
            candidates: list_candidates(&preview.candidates),
            not_covered: preview
                .not_covered
                .iter()
                .map(ToString::to_string)
                .collect(),
            unattributed_contents: preview.unattributed_contents,
        }
    }
}

fn list_remaining(remaining: &[candor_client::Remaining]) -> Vec<Remaining> {
    let items = remaining.iter().map(|item| Remaining {
        subject: item.subject.to_string(),
        reason: item.reason.as_str(),
        description: item.description.clone(),
    });
    items.take(MAX_ITEMS).collect()
}

fn list_candidates(candidates: &[candor_client::Candidate]) -> Vec<Candidate> {
    let items = candidates.iter().map(|candidate| Candidate {
        entry: candidate.entry.0,
        subject: candidate.subject.to_string(),
        entries: candidate.entries.iter().map(|seq| seq.0).collect(),
        reason: candidate.reason.as_str(),
        passage: candidate.passage.clone(),
        description: candidate.description(),
    });
    items.take(MAX_ITEMS).collect()
}
