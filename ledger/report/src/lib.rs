//! Reports: one HTML file that a person reads and a program verifies.
//!
//! The file ends with its [`Bundle`]: a scope, ledger entries, and their proofs. Everything before
//! that is computed from the bundle, so [`verify`] renders it again and compares the bytes. No HTML
//! is parsed, and no markup can hide or replace a statement.
//!
//! A report names its layout, which fixes its judging rules and its wording for good.
//!
//! The console, `candor-audit` and the browser verifier all use this crate. It has no clock, files
//! or network. `ledger/FORMAT.md` specifies the file.
#![forbid(unsafe_code)]

mod bundle;
mod cache;
pub mod case_file;
mod cases;
mod caveats;
mod completeness;
pub mod contents;
mod coverage;
mod disclosure;
mod end;
mod ending;
mod entries;
mod evidence;
mod expired;
pub mod figures;
mod issued;
mod issuer;
mod judge;
mod lateness;
mod listing;
mod outline;
mod page;
mod rules_kept;
mod scope;
pub mod strays;
mod subject;
pub mod summary;
#[cfg(test)]
mod tests;
mod verdict;

use candor_ledger::ids::Seq;
use candor_ledger::verify::{Fault, Finding};

pub use bundle::{
    Bundle, Completeness, Content, ENTRIES_MAX, Gap, REPORT_LEN_MAX, Remark, Span, Table, Topic,
    Unverified, Withheld, is_html,
};
pub use cache::{CacheUses, StatedRevocation};
pub use candor_records::case::evidence_set::EvidenceSet;
pub use cases::{DETAILED_MAX, ModelName};
pub use coverage::coverage_json;
pub use ending::{Ending, later_change_warning};
pub use evidence::VerifiedEvidence;
pub use expired::{Expired, expired_json};
pub use issued::not_issued;
pub use issuer::{Issuer, LocalZone};
pub use lateness::Lateness;
pub use outline::Outline;
pub use page::{
    TRANSCRIPT_STYLE, TimelinePage, TranscriptView, evidence_file_name, has_reasons, timeline_html,
};
pub use scope::{Expected, Scope, bare_id};
pub use verdict::{CaseSummary, Verification, verify, verify_with_cases};

/// A reason why a bundle cannot be used.
type Failure = Box<Finding>;

/// Returns the finding for an entry that the proof needs, and that the report lacks.
fn not_shown(seq: Seq) -> Failure {
    let problem = "the proof needs this entry, but the report does not have it";
    Box::new(Finding::tampered("entry-hidden", seq, problem))
}

/// Returns the finding for data that is malformed. Untrusted text in `problem` must be escaped.
fn unreadable(problem: impl Into<String>) -> Failure {
    let finding = Finding::new(Fault::NotUnderstood, "not-readable", "the file", problem);
    Box::new(finding)
}
