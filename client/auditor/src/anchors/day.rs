//! Days in UTC, which name the anchors.

use std::fmt;

use candor_ledger::time::Micros;

const DAY_US: u64 = 86_400_000_000;

/// A day in UTC, written as `2026-05-14`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Day(pub(super) u64);

impl Day {
    /// Returns the day that a time falls on.
    pub fn of(time: Micros) -> Self {
        Self(time.0 / DAY_US)
    }

    /// Returns the day's first microsecond.
    pub fn start(self) -> Micros {
        Micros(self.0.saturating_mul(DAY_US))
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Micros::parse_typed(text)
            .ok()
            .map(Self::of)
            .filter(|day| day.to_string() == text)
            .ok_or_else(|| "expected a date such as 2026-05-14".to_owned())
    }

    pub(super) fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub(super) fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The date is the first ten characters of an RFC 3339 time.
        write!(f, "{:.10}", self.start().to_string())
    }
}
