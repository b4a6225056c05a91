//! The page of a report, in every layout. A layout is a revision of the judging rules, and the
//! page that shows their result.
//!
//! A released layout never changes and is never removed. New rules or wording need a new one;
//! `src/tests.rs` guards that, and describes the steps.

use candor_ledger::verify::Finding;
use candor_records::timeline::Timeline;
use candor_records::transcript::Transcript;

use crate::bundle::Bundle;
use crate::cases::Selection;
use crate::entries::Entries;
use crate::judge::judge_cases;

mod accuracy;
mod decisions;
mod exceptions;
mod front;
mod gaps;
mod html;
mod layouts;
mod person;
mod sections;
mod timelines;
mod totals;
mod transcript;
mod words;

pub(crate) use layouts::render;
pub(crate) use sections::{count, id, limits};
pub use timelines::{case_html, evidence_file_name};
pub(crate) use totals::{objections, sentence as totals_sentence};
pub use transcript::{TRANSCRIPT_STYLE, TranscriptView};

impl Bundle {
    /// Renders the report.
    ///
    /// # Errors
    /// The first entry that does not match the checkpoint, or an invalid scope.
    pub fn render(&self) -> Result<String, Box<Finding>> {
        let entries = Entries::from_bundle(self)?;
        let selection = judge_cases(Selection::new(self, &entries)?, self.revision());
        Ok(render(&selection, &self.to_json()))
    }
}

/// Renders a timeline as an HTML fragment, as new reports show it. All recorded text is escaped.
pub fn timeline_html(timeline: &Timeline<'_>) -> String {
    case_html(timeline, &Transcript::default())
}
