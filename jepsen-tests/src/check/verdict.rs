//! Verdicts, and the accumulator that checkers use to reach them.

use std::fmt;

/// A checker's verdict. Only [`Verdict::True`] passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// A violation was found.
    False,
    /// At least one item was checked, and no violation was found.
    True,
    /// The check was inconclusive, which counts as a failure.
    Unknown,
}

/// The result of one checker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    /// The checker's name.
    pub checker: &'static str,
    /// The verdict.
    pub verdict: Verdict,
    /// The number of items checked.
    pub looked_at: u64,
    /// That number with its unit, for display.
    pub seen: String,
    /// Descriptions of the violations or inconclusive items, at most [`FINDINGS_MAX`].
    pub findings: Vec<String>,
    /// The total number of findings.
    pub finding_count: usize,
}

/// The maximum number of findings that are described. The rest are only counted.
pub const FINDINGS_MAX: usize = 10;

/// Accumulates the items checked, the violations and the inconclusive items.
#[derive(Debug, Default)]
pub(super) struct Findings {
    seen: u64,
    violations: Vec<String>,
    violated: usize,
    inconclusive_items: Vec<String>,
}

impl Findings {
    /// Counts one checked item.
    pub(super) fn count_item(&mut self) {
        self.seen += 1;
    }

    /// Records a violation.
    pub(super) fn violated(&mut self, description: String) {
        self.violated += 1;
        if self.violations.len() < FINDINGS_MAX {
            self.violations.push(description);
        }
    }

    /// Records a violation unless `holds`.
    pub(super) fn require(&mut self, holds: bool, description: impl FnOnce() -> String) {
        if !holds {
            self.violated(description());
        }
    }

    /// Records an item that could not be checked.
    pub(super) fn inconclusive(&mut self, description: String) {
        if self.inconclusive_items.len() < FINDINGS_MAX {
            self.inconclusive_items.push(description);
        }
    }

    /// Returns the result: `false` with any violation, otherwise `unknown` if anything was
    /// inconclusive or nothing was checked.
    pub(super) fn finish(self, checker: &'static str, unit: &str) -> CheckResult {
        let seen = format!("{} {unit}", self.seen);
        let (verdict, findings, finding_count) = if self.violated > 0 {
            (Verdict::False, self.violations, self.violated)
        } else if self.inconclusive_items.is_empty() && self.seen > 0 {
            (Verdict::True, Vec::new(), 0)
        } else {
            let mut inconclusive_items = self.inconclusive_items;
            if self.seen == 0 && inconclusive_items.is_empty() {
                inconclusive_items.push("there was nothing to check".to_owned());
            }
            let finding_count = inconclusive_items.len();
            (Verdict::Unknown, inconclusive_items, finding_count)
        };
        CheckResult {
            checker,
            verdict,
            looked_at: self.seen,
            seen,
            findings,
            finding_count,
        }
    }
}

impl Verdict {
    /// Returns the name used in results.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::False => "false",
            Self::True => "true",
            Self::Unknown => "unknown",
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}
