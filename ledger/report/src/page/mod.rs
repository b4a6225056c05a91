//! The page of a report, in every layout. Each layout names the revision of the judging rules
//! whose result it shows.
//!
//! A released layout never changes and is never removed. New rules or wording need a new one;
//! `src/tests.rs` guards that, and describes the steps.

use candor_ledger::internal::quoted;
use candor_ledger::verify::{Fault, Finding};
use candor_records::judge::timeline::Timeline;
use candor_records::transcript::Transcript;

use crate::bundle::Bundle;
use crate::cases::Selection;
use crate::entries::Entries;

mod accuracy;
pub(crate) mod cache;
mod case_names;
mod counting;
mod decisions;
mod effects;
mod exceptions;
mod front;
mod gaps;
mod headline;
mod html;
mod incidents;
mod layouts;
mod mandates;
mod measures;
mod overview;
mod person;
mod sections;
mod timeline_page;
mod timelines;
mod totals;
mod transcript;
mod words;

pub(crate) use layouts::render;
pub use person::has_reasons;
pub(crate) use sections::{count, id, limits};
pub use timeline_page::TimelinePage;
pub(crate) use timelines::case_html;
pub use timelines::evidence_file_name;
pub(crate) use totals::{objections, sentence as totals_sentence};
pub use transcript::{TRANSCRIPT_STYLE, TranscriptView};

impl Bundle {
    /// Renders the report.
    ///
    /// # Errors
    /// The first entry that does not match the checkpoint, or an invalid scope.
    pub fn render(&self) -> Result<String, Box<Finding>> {
        let entries = Entries::from_bundle(self)?;
        let selection = Selection::for_page(self, &entries)?;
        Ok(render(&selection, &self.to_json()))
    }
}

/// Renders a timeline as an HTML fragment, as new reports show it. All recorded text is escaped.
pub fn timeline_html(timeline: &Timeline<'_>) -> String {
    case_html(timeline, &Transcript::default())
}

/// Returns the first difference between a page and the rendering of its data.
pub(crate) fn find_edit(page: &str, rendered: &str) -> Option<Finding> {
    if rendered == page {
        return None;
    }

    let common_len = rendered
        .bytes()
        .zip(page.bytes())
        .take_while(|(expected, found)| expected == found)
        .count();
    let line = 1 + page
        .bytes()
        .take(common_len)
        .filter(|byte| *byte == b'\n')
        .count();
    let excerpt = |text: &str| {
        let (_, rest) = text.split_at(text.floor_char_boundary(common_len));
        quoted(rest.lines().next().unwrap_or_default())
    };

    let problem = "the page differs from what its entries give: it was edited, or saved again by \
         a browser";
    let place = format!("line {line}");
    let finding = Finding::new(Fault::Tampered, "text-changed", place, problem);
    Some(finding.diff(excerpt(rendered), excerpt(page)))
}
