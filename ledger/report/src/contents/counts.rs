//! Counts the contents of a file, and refuses one that proves too few.

use std::ops::AddAssign;

use candor_ledger::internal::ReportExt as _;
use candor_ledger::verify::{Fault, Finding, Outcome, Report};
use serde::Serialize;

/// The number of a file's contents in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ContentCounts {
    pub proved: usize,
    /// Those that are shown on the sender's word.
    pub unproved: usize,
    /// Those that the entries name, and that are neither shown nor erased.
    pub left_out: usize,
    pub erased: usize,
}

impl ContentCounts {
    /// Whether the file shows any content.
    pub(crate) fn has_texts(self) -> bool {
        self.proved + self.unproved > 0
    }

    /// Returns the sentence for a verdict's answer, unless the records have no contents.
    pub(crate) fn describe(self, is_issued: bool) -> Option<String> {
        let unproved = if is_issued {
            "stated by the operator"
        } else {
            "shown but NOT proved"
        };
        let states = [
            (self.proved, "proved"),
            (self.unproved, unproved),
            (self.left_out, "not in this file"),
            (self.erased, "erased"),
        ];
        let parts: Vec<_> = states
            .into_iter()
            .filter(|(number, _)| *number > 0)
            .map(|(number, state)| format!("{number} {state}"))
            .collect();
        (!parts.is_empty()).then(|| format!("Contents: {}", parts.join(", ")))
    }

    /// Fails a successful verdict unless there are contents, and each is proved or erased.
    pub fn require_in(self, report: &mut Report) {
        if report.outcome == Outcome::Proved
            && let Some(finding) = self.require_all().or(self.refuse_none())
        {
            report.add_unmet(finding);
        }
    }

    pub(crate) fn require_all(self) -> Option<Finding> {
        self.refuse_unproved().or(self.refuse_left_out())
    }

    fn refuse_none(self) -> Option<Finding> {
        let problem = "it proves no words, because its records were stored without contents";
        (self == Self::default()).then(|| unmet("contents-missing", problem.to_owned()))
    }

    pub(crate) fn refuse_unproved(self) -> Option<Finding> {
        let problem = format!("it shows {} without proof", counted(self.unproved));
        (self.unproved > 0).then(|| unmet("contents-not-proved", problem))
    }

    pub(crate) fn refuse_left_out(self) -> Option<Finding> {
        let problem = format!(
            "it lacks {} that no entry has erased",
            counted(self.left_out)
        );
        (self.left_out > 0).then(|| unmet("contents-missing", problem))
    }
}

impl AddAssign for ContentCounts {
    fn add_assign(&mut self, other: Self) {
        self.proved += other.proved;
        self.unproved += other.unproved;
        self.left_out += other.left_out;
        self.erased += other.erased;
    }
}

fn unmet(code: &'static str, problem: String) -> Finding {
    Finding::new(Fault::PolicyNotMet, code, "the file", problem)
}

fn counted(number: usize) -> String {
    let ending = if number == 1 { "" } else { "s" };
    format!("{number} content{ending}")
}
