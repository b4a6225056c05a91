//! Finds the outcomes of an import whose IDs have no decision, as after a forgotten prefix.

use std::collections::BTreeSet;

use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_records::names;
use candor_records::schema::RecordKind;

use super::ImportCheck;
use crate::request::record::NewRecord;

/// The IDs that are remembered, to bound memory.
const TRACKED_MAX: usize = 100_000;

/// The IDs that the warning names.
const NAMED_MAX: usize = 5;

/// The kinds that only refer to a decision.
const FOLLOW_UPS: [RecordKind; 4] = [
    RecordKind::Hold,
    RecordKind::ImportRetraction,
    RecordKind::Outcome,
    RecordKind::Review,
];

/// The IDs that have got an outcome, and have no decision in the ledger or in the same import.
#[derive(Debug, Default)]
pub struct UnmatchedOutcomes {
    subjects: BTreeSet<Subject>,
    has_more: bool,
}

impl UnmatchedOutcomes {
    /// Takes a record that `check` has accepted.
    pub fn observe(&mut self, check: &ImportCheck, record: &NewRecord) {
        if !is_follow_up(&record.kind) {
            self.subjects.remove(&record.subject);
        }
        if record.kind != RecordKind::Outcome || self.subjects.contains(&record.subject) {
            return;
        }

        let case = check.case(record);
        if case
            .iter()
            .any(|seen| !seen.is_retracted && !is_follow_up(&seen.kind))
        {
            return;
        }

        if self.subjects.len() < TRACKED_MAX {
            self.subjects.insert(record.subject.clone());
        } else {
            self.has_more = true;
        }
    }

    /// Returns the warning, if there is such an ID.
    pub fn warning(&self) -> Option<String> {
        if self.subjects.is_empty() {
            return None;
        }

        let named: Vec<_> = self
            .subjects
            .iter()
            .take(NAMED_MAX)
            .map(|subject| format!("`{}`", escaped(&names::display_subject(subject))))
            .collect();
        Some(format!(
            "outcomes were added for IDs that have no recorded decision: {} ({}{} in all); check \
             their spelling and prefix",
            named.join(", "),
            if self.has_more { "at least " } else { "" },
            self.subjects.len()
        ))
    }
}

fn is_follow_up(kind: &str) -> bool {
    FOLLOW_UPS.iter().any(|follow_up| follow_up.name() == kind)
}
