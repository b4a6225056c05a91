//! Finds the uses of models in a case, and the calls that belong to each decision.

use std::borrow::Cow;
use std::collections::BTreeMap;

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;

use super::approvals::{Approvals, Event};
use super::reading::Reading;
use super::{Bound, Mandate, deadline, with_allowance};
use crate::schema::{RecordKind, field};
use crate::view::{LATE_HOURS, Record, Revision, value_text};

/// A decision or a model call.
pub(super) struct ModelUse<'a> {
    pub(super) record: Record<'a>,
    /// For a decision, the case's calls to its model. They supply the values that it lacks.
    pub(super) calls: Vec<Record<'a>>,
    /// Whether this is one of the calls of a decision, which is judged in its place.
    pub(super) is_step: bool,
    pub(super) category: Option<&'a str>,
    pub(super) approval: Option<&'a Event>,
    window: Window<'a>,
}

/// A use, with the time up to which further records can complete it.
#[derive(Clone, Copy)]
struct Window<'a> {
    record: Record<'a>,
    end: Micros,
}

impl<'a> Window<'a> {
    /// The window ends after a day, or at the mandate's first deadline. Otherwise a new decision
    /// could take the place of a call whose review is overdue.
    fn new(record: Record<'a>, approvals: &Approvals, reading: Reading) -> Self {
        if reading == Reading::V1 || reading.believes(record) {
            let end = Micros::MAX;
            return Self { record, end };
        }

        let approval = approvals.latest(record, record.get(field::CATEGORY), reading);
        let hours = approval
            .ok()
            .and_then(|event| event.terms()?.shortest_deadline_hours());
        let due = hours.map_or(Micros::MAX, |hours| deadline(record.occurred(), hours));
        let end = with_allowance(due.min(deadline(record.entry.time, LATE_HOURS)));
        Self { record, end }
    }

    /// Returns whether `other` was recorded before the use, or before the window ended.
    fn admits(self, other: Record<'_>) -> bool {
        other.entry.seq <= self.record.entry.seq || other.entry.time <= self.end
    }

    /// Returns whether the two are a decision and one of its calls, in either order.
    fn is_linked(self, other: Self, revision: Revision) -> bool {
        self.admits(other.record)
            && other.admits(self.record)
            && is_same_model(self.record, other.record, revision)
    }
}

fn is_same_model(left: Record<'_>, right: Record<'_>, revision: Revision) -> bool {
    if left.get(field::MODEL).is_none() && right.get(field::MODEL).is_none() {
        return left.get(field::MODEL_VERSION) == right.get(field::MODEL_VERSION);
    }

    // Two deployments of one model share some spellings, but can have different mandates.
    let left = left.model_spellings(revision);
    let right = right.model_spellings(revision);
    left.first().is_some_and(|name| right.contains(name))
        || right.first().is_some_and(|name| left.contains(name))
}

/// Returns the decisions of a case and then its model calls, each with its approval.
pub(super) fn uses<'a>(
    records: &[Record<'a>],
    approvals: &'a Approvals,
    reading: Reading,
) -> Vec<ModelUse<'a>> {
    let windows = |kind| -> Vec<_> {
        records
            .iter()
            .filter(|record| record.is_a(kind))
            .map(|record| Window::new(*record, approvals, reading))
            .collect()
    };
    let decisions = windows(RecordKind::Decision);
    let calls = windows(RecordKind::Inference);

    let to_use = |&window: &Window<'a>| {
        let record = window.record;
        let is_call = window.record.is_a(RecordKind::Inference);
        let is_linked = |other: &&Window<'a>| window.is_linked(**other, approvals.revision());
        let mut category = record.get(field::CATEGORY);
        let mut own_calls = Vec::new();
        if is_call {
            let mut timely = decisions
                .iter()
                .filter(|decision| window.admits(decision.record));
            category = category
                .or_else(|| timely.find_map(|decision| decision.record.get(field::CATEGORY)));
        } else {
            own_calls.extend(calls.iter().filter(is_linked).map(|call| call.record));
        }

        ModelUse {
            record,
            calls: own_calls,
            is_step: is_call && decisions.iter().any(|decision| is_linked(&decision)),
            category,
            approval: approvals.latest(record, category, reading).ok(),
            window,
        }
    };

    decisions.iter().chain(&calls).map(to_use).collect()
}

/// Returns the mandates of a case, each with the first entry for which it can allow a guardrail's
/// verdict. A use that is added afterwards brings no mandate for the records before it.
pub(super) fn mandates<'a>(uses: &[ModelUse<'a>]) -> Vec<(Seq, &'a Mandate)> {
    let first = uses
        .iter()
        .min_by_key(|model_use| model_use.record.entry.seq);
    let mut mandates = BTreeMap::new();
    for model_use in uses {
        let Some((approval, terms)) = model_use.terms() else {
            continue;
        };

        let is_timely = first.is_some_and(|first| first.window.admits(model_use.record));
        let from = if is_timely {
            Seq(0)
        } else {
            model_use.record.entry.seq
        };
        let (earliest, _) = mandates.entry(approval).or_insert((from, terms));
        *earliest = from.min(*earliest);
    }
    mandates.into_values().collect()
}

impl<'a> ModelUse<'a> {
    /// Returns the mandate that applies, with the entry of its approval.
    pub(super) fn terms(&self) -> Option<(Seq, &'a Mandate)> {
        let approval = self.approval?;
        Some((approval.seq, approval.terms()?))
    }

    /// Returns the same decision with only one of its calls.
    pub(super) fn with_only(&self, call: Record<'a>) -> Self {
        Self {
            calls: vec![call],
            ..*self
        }
    }

    /// Returns the record's own value of a field, or else the values that its calls have.
    pub(super) fn values(&self, path: &str) -> Vec<Cow<'a, str>> {
        if let Some(value) = self.record.field(path) {
            return vec![value_text(value)];
        }
        self.calls
            .iter()
            .filter_map(|call| call.field(path))
            .map(value_text)
            .collect()
    }

    /// Returns the values to which a bound applies.
    pub(super) fn bounded_values(&self, bound: &Bound) -> Vec<Cow<'a, str>> {
        match &bound.guardrail {
            Some(guardrail) => self.verdicts(guardrail),
            None => self.values(bound.field.as_deref().unwrap_or_default()),
        }
    }

    /// Returns the first value that a bound does not allow.
    pub(super) fn value_outside(&self, bound: &Bound, revision: Revision) -> Option<Cow<'a, str>> {
        self.bounded_values(bound)
            .into_iter()
            .find(|value| !bound.allows(value, revision))
    }

    fn verdicts(&self, guardrail: &str) -> Vec<Cow<'a, str>> {
        self.calls
            .iter()
            .chain([&self.record])
            .flat_map(|record| guardrails(*record))
            .filter(|(name, _)| *name == guardrail)
            .map(|(_, verdict)| verdict)
            .collect()
    }
}

/// Returns the name and verdict of each guardrail of a record.
pub(super) fn guardrails(record: Record<'_>) -> impl Iterator<Item = (&str, Cow<'_, str>)> {
    let checks = record.get(field::GUARDRAILS);
    checks.unwrap_or_default().iter().filter_map(|check| {
        let check = check.as_object()?;
        Some((
            check.get("name")?.as_str()?,
            value_text(check.get("verdict")?),
        ))
    })
}
