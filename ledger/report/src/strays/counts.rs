//! The counts by which a report adds up: as its producer states them, and as a verifier sums them.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::labels::Reason;

/// The producer's account of a period's events outside the report's cases.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct EventCounts {
    /// The events that name another model, version or category, or that state an earlier time.
    pub other_scopes: Count,
    /// All others.
    pub strays: Vec<StrayGroup>,
    /// The cases with a stray or an earlier-dated event that broke the terms of an approval.
    pub breaches: usize,
    /// Whether the producer lacked some of the period's entries.
    pub is_partial: bool,
}

/// A number of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Count {
    /// Those that the index lists as events with a time in the period.
    pub listed: usize,
    /// The others.
    pub unlisted: usize,
}

/// Strays with one cause, and in one state.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct StrayGroup {
    /// Why they may belong to the report.
    pub reason: Reason,
    /// What they have in common, in words. It is empty if the group stands for several causes.
    pub names: String,
    /// The id of their finding; likewise.
    pub finding: String,
    /// Their number.
    pub count: Count,
    /// The step by which an entitled actor closed their finding. They then count as of other scopes.
    pub resolution: Option<Resolution>,
}

/// A step that closed a finding.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Resolution {
    /// Its entry.
    pub entry: u64,
    /// When the ledger recorded it, in microseconds since 1970.
    pub time: u64,
    /// Who did what, in words.
    pub text: String,
}

/// The events of a report's period. Each is in exactly one of `here`, `other_scopes` and `unplaced`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventTotals {
    /// The events of the report's cases, counted from its entries.
    pub here: usize,
    /// The events of other scopes, on the producer's word.
    pub other_scopes: usize,
    /// The part of those that are strays whose finding is closed.
    pub resolved: usize,
    /// The events that are unlabelled, rejected or nearly match, or that nobody accounts for.
    pub unplaced: usize,
    /// The part of those that the index has, and that the producer does not account for.
    pub unaccounted: usize,
    /// The number of events with a time in the period, if the index proves it.
    pub proved: Option<usize>,
    /// See [`EventCounts::breaches`].
    pub breaches: usize,
    /// Whether the producer has counted all of the period's entries.
    pub is_counted: bool,
    /// Whether the producer states more events than the index has.
    pub(crate) is_overstated: bool,
}

impl Count {
    /// Returns the number of all.
    pub fn total(self) -> usize {
        self.listed.saturating_add(self.unlisted)
    }

    pub(crate) fn of_one(is_listed: bool) -> Self {
        Self {
            listed: is_listed.into(),
            unlisted: (!is_listed).into(),
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.listed = self.listed.saturating_add(other.listed);
        self.unlisted = self.unlisted.saturating_add(other.unlisted);
    }
}

impl EventTotals {
    /// Adds the producer's counts to the report's own, and compares them with the index's.
    pub(crate) fn new(here: Count, stated: Option<&EventCounts>, proved: Option<usize>) -> Self {
        let mut other_scopes = stated.map(|counts| counts.other_scopes).unwrap_or_default();
        let mut resolved = Count::default();
        let mut open = Count::default();
        for group in stated.iter().flat_map(|counts| &counts.strays) {
            match group.resolution {
                Some(_) => resolved.add(group.count),
                None => open.add(group.count),
            }
        }
        other_scopes.add(resolved);

        let mut all = here;
        all.add(other_scopes);
        all.add(open);
        let unaccounted = proved.map_or(0, |proved| proved.saturating_sub(all.listed));
        Self {
            here: here.total(),
            other_scopes: other_scopes.total(),
            resolved: resolved.total(),
            unplaced: open.total().saturating_add(unaccounted),
            unaccounted,
            proved,
            breaches: stated.map_or(0, |counts| counts.breaches),
            is_counted: stated.is_some_and(|counts| !counts.is_partial),
            is_overstated: proved.is_some_and(|proved| all.listed > proved),
        }
    }

    /// Returns the number of all events of the period.
    pub fn total(&self) -> usize {
        let outside = self.other_scopes.saturating_add(self.unplaced);
        self.here.saturating_add(outside)
    }

    /// Returns whether nothing suggests that the report leaves out a case of its scope.
    pub(crate) fn adds_up(&self) -> bool {
        self.is_counted && self.unplaced == 0 && self.breaches == 0 && !self.is_overstated
    }

    /// Returns the form that a verdict in JSON has.
    pub fn to_json(&self) -> Value {
        json!({
            "total": self.total(),
            "here": self.here,
            "other_scopes": self.other_scopes,
            "unplaced": self.unplaced,
            "resolved": self.resolved,
            "unaccounted": self.unaccounted,
            "breaches": self.breaches,
            "proved": self.proved,
            "counted": self.is_counted,
            "adds_up": self.adds_up(),
        })
    }
}
