//! How a record reached the ledger.

use std::fmt;

use candor_ledger::entry::Entry;

use crate::record::retraction::is_undated_import;
use crate::record::schema::{CaptureMethod, field};
use crate::record::view::{Record, Revision};

/// How a record was captured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Capture {
    /// A gateway saw the call pass, according to the entry's actor. Show that actor beside it,
    /// because any token can write the fields that a gateway writes.
    Observed,
    /// The actor stated it within a day of the event, or directly and without a time.
    StatedAtTheTime,
    /// It reached the ledger more than a day after the event, whatever else it states.
    ImportedLater,
    /// An import added it without a time, so its event may be of any age.
    ImportedUndated,
}

/// Returns how an entry was captured.
pub fn capture(entry: &Entry) -> Capture {
    capture_under(Revision::default(), entry)
}

/// Returns how an entry was captured, as that revision tells it.
pub fn capture_under(revision: Revision, entry: &Entry) -> Capture {
    // A gateway numbers every call that it sees.
    let is_call = |record: Record<'_>| {
        record.get(field::CAPTURE) == Some(CaptureMethod::Gateway) && record.has(field::SOURCE_SEQ)
    };
    let is_undated = |record: Record<'_>| revision >= Revision::V3 && is_undated_import(record);

    match Record::of(entry) {
        Some(record) if record.is_late() => Capture::ImportedLater,
        Some(record) if is_call(record) => Capture::Observed,
        Some(record) if is_undated(record) => Capture::ImportedUndated,
        _ => Capture::StatedAtTheTime,
    }
}

impl Capture {
    /// All kinds but [`Self::ImportedUndated`], in the order of display.
    pub const ALL: [Self; 3] = [Self::Observed, Self::StatedAtTheTime, Self::ImportedLater];

    /// Returns the name in JSON, SQL and URLs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Observed => "observed",
            Self::StatedAtTheTime => "stated_at_the_time",
            Self::ImportedLater => "imported_later",
            Self::ImportedUndated => "imported_undated",
        }
    }

    /// Returns the label for people.
    pub fn label(self) -> &'static str {
        match self {
            Self::Observed => "observed by the gateway",
            Self::StatedAtTheTime => "stated at the time",
            Self::ImportedLater => "imported later",
            Self::ImportedUndated => "imported without a time",
        }
    }

    /// Returns the label with the authenticated actor on whose word it rests.
    pub fn by(self, actor: &str) -> String {
        match self {
            Self::Observed => format!("{self}, according to {actor}"),
            _ => format!("{self} by {actor}"),
        }
    }
}

impl fmt::Display for Capture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.label())
    }
}
