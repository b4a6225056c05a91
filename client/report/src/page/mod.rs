//! The layouts of reports. A layout is a set of judging rules and the page that shows their result.
//!
//! A released layout never changes and is never removed. New rules or wording need a new one;
//! `src/tests.rs` guards that, and describes the steps.

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::verify::Finding;
use candor_records::timeline::Timeline;

use crate::bundle::{Bundle, LATEST_LAYOUT};
use crate::cases::Selection;
use crate::entries::Entries;

mod layout1;

pub(crate) use layout1::count;
pub use layout1::evidence_file_name;

/// One version of the judging rules and the page.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    pub(crate) number: u32,
    judge: fn(&mut Selection<'_>),
    /// Renders the page from the judged cases, and from the bundle as JSON.
    pub(crate) render: fn(&Selection<'_>, &str) -> String,
    /// Lists the things that the page leaves unproved.
    pub(crate) limits: fn(&Selection<'_>) -> Vec<String>,
}

const LAYOUT_1: Layout = Layout {
    number: 1,
    judge: layout1::judge_cases,
    render: layout1::render,
    limits: layout1::limits,
};

const _: () = assert!(Layout::LATEST.number == LATEST_LAYOUT);

impl Layout {
    pub(crate) const ALL: [Self; 1] = [LAYOUT_1];

    /// The layout of new reports.
    pub(crate) const LATEST: Self = LAYOUT_1;

    /// Returns the layout that a bundle names, or the latest if that one is unknown.
    pub(crate) fn of(bundle: &Bundle) -> Self {
        let own = Self::ALL.into_iter().find(|it| it.number == bundle.layout);
        own.unwrap_or(Self::LATEST)
    }

    pub(crate) fn judged(self, mut selection: Selection<'_>) -> Selection<'_> {
        (self.judge)(&mut selection);
        selection
    }
}

impl Bundle {
    /// Renders the report.
    ///
    /// # Errors
    /// The first entry that does not match the checkpoint, or an invalid scope.
    pub fn render(&self) -> Result<String, Box<Finding>> {
        let (layout, entries) = (Layout::of(self), Entries::of(self)?);
        let selection = layout.judged(Selection::of(self, &entries)?);
        Ok((layout.render)(&selection, &self.to_json()))
    }
}

/// Renders a timeline as an HTML fragment, as new reports show it. All recorded text is escaped.
pub fn timeline_html(timeline: &Timeline<'_>) -> String {
    layout1::fragment(timeline)
}

/// Identifies a report by its data.
pub(crate) fn id(data: &str) -> String {
    TaggedDigest::sha3(sha3_256(data.as_bytes())).to_string()
}
