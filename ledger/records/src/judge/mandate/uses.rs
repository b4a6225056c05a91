//! Finds the uses of models in a case, and the calls that belong to each decision.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;

use super::approvals::duties::deciders;
use super::approvals::{Approvals, Event};
use super::reading::Reading;
use super::windows::{Window, Windows};
use super::{Bound, Mandate};
use crate::case::repeats;
use crate::case::review::Review;
use crate::record::schema::{RecordKind, field};
use crate::record::view::{Record, Revision, value_text};

/// A decision or a model call.
pub(super) struct ModelUse<'a> {
    pub(super) record: Record<'a>,
    /// The record from which reviews and outcomes are due: the use itself, or the decision that it
    /// repeats under the same approval.
    pub(super) first: Record<'a>,
    /// Whether it, or a filing of the same decision, states a review.
    pub(super) states_review: bool,
    /// For a decision, the case's calls to its model. They supply the values that it lacks. Of
    /// those that [supply](Self::supplies) the same, only the first and the last are listed.
    pub(super) calls: Vec<Record<'a>>,
    /// Whether the terms are not applied to it: it is a call of a decision, which is judged in its
    /// place, or it got no answer.
    pub(super) is_step: bool,
    /// False for an attempt that no model answered. Not even its approval is judged.
    pub(super) is_answered: bool,
    pub(super) category: Option<&'a str>,
    pub(super) approval: Option<&'a Event>,
    pub(super) window: Window<'a>,
}

/// Returns the decisions of a case and then its model calls, each with its approval.
pub(super) fn uses<'a>(
    records: &[Record<'a>],
    approvals: &'a Approvals,
    reading: Reading,
) -> Vec<ModelUse<'a>> {
    let revision = approvals.revision();
    let windows = |kind| -> Vec<_> {
        records
            .iter()
            .filter(|record| record.is_a(kind))
            .map(|record| Window::new(*record, approvals, reading))
            .collect()
    };
    let to_use = |window: Window<'a>, category: Option<&'a str>| ModelUse {
        record: window.record,
        first: window.record,
        states_review: Review::stated_in(window.record).is_some(),
        calls: Vec::new(),
        is_step: false,
        is_answered: revision < Revision::V4 || !window.record.is_unanswered(),
        category,
        approval: approvals.latest(window.record, category, reading).ok(),
        window,
    };

    let decisions = windows(RecordKind::Decision);
    let by_model = Windows::grouped(decisions.iter().map(|decision| ((), *decision)));
    let mut categorised = decisions.clone();
    categorised.retain(|decision| decision.record.get(field::CATEGORY).is_some());
    let categorised = Windows::new(categorised);

    let mut calls = Vec::new();
    for window in windows(RecordKind::Inference) {
        let inherited = || categorised.first_admitted(window)?.get(field::CATEGORY);
        let mut call = to_use(
            window,
            window.record.get(field::CATEGORY).or_else(inherited),
        );
        call.is_step = !call.is_answered
            || by_model
                .iter()
                .any(|group| group.linked(window, revision).next().is_some());
        calls.push(call);
    }

    let mut groups_by_approval = BTreeMap::new();
    let mut all = Vec::new();
    for window in decisions {
        let mut decision = to_use(window, window.record.get(field::CATEGORY));
        let (approval, mandate) = decision.terms().unzip();
        let groups = groups_by_approval.entry(approval).or_insert_with(|| {
            let keyed = calls.iter().filter(|call| call.is_answered).map(|call| {
                let supplied = mandate.map(|mandate| call.supplies(mandate));
                (supplied, call.window)
            });
            Windows::grouped(keyed)
        });

        for group in &*groups {
            let mut linked = group.linked(window, revision);
            decision.calls.extend(linked.next());
            decision.calls.extend(linked.next_back());
        }
        decision.calls.sort_by_key(|call| call.entry.seq);
        all.push(decision);
    }

    all.extend(calls);
    all
}

/// Lets the filings of one decision share their reviews. `uses` are as [`uses`] returns them.
pub(super) fn join_repeats(uses: &mut [ModelUse<'_>], refiled: &BTreeMap<Seq, Seq>) {
    if refiled.is_empty() {
        return;
    }

    let approval = |decision: &ModelUse<'_>| decision.approval.map(|approval| approval.seq);
    let mut reviewed = BTreeSet::new();
    let mut firsts = BTreeMap::new();
    for decision in uses.iter_mut().take(repeats::RECORDS_MAX) {
        let seq = decision.record.entry.seq;
        let key = (
            refiled.get(&seq).copied().unwrap_or(seq),
            approval(decision),
        );
        decision.first = *firsts.entry(key).or_insert(decision.record);
        if decision.states_review {
            reviewed.insert(decision.first.entry.seq);
        }
    }
    for decision in uses {
        decision.states_review |= reviewed.contains(&decision.first.entry.seq);
    }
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

    /// For a call, returns the results of all tests that a decision's mandate makes on its values.
    pub(super) fn supplies(&self, mandate: &Mandate) -> Vec<bool> {
        let mut results = Vec::new();
        for path in &mandate.requires.fields {
            results.push(self.record.field(path).is_some());
            results.push(self.has_elsewhere(path));
        }
        for role in &mandate.requires.contents {
            results.push(self.record.body.content.contains_key(role));
        }

        for bound in &mandate.bounds {
            let values = self.bounded_values(bound);
            results.push(values.is_empty());
            // Revision 1 compares values as revision 2 does.
            for revision in [Revision::V2, Revision::V3] {
                results.push(values.iter().all(|value| bound.allows(value, revision)));
            }
        }

        for limit in mandate.reference.iter().flat_map(|known| &known.limits) {
            let values = self.values(&limit.field);
            results.push(values.is_empty());
            results.push(values.iter().all(|value| limit.allows(value)));
        }
        results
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

    /// Returns whether the record or a call has a field that the intake stored in another place.
    pub(super) fn has_elsewhere(&self, name: &str) -> bool {
        self.calls.iter().chain([&self.record]).any(|record| {
            // A URL or a path is stored as `explanation`, which is permanent only then.
            let is_moved = name == field::EXPLANATION_REF.name() && record.has(field::EXPLANATION);
            is_moved || record.has_erasable(name)
        })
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

/// Returns the actors behind all uses of a case.
pub(super) fn all_deciders<'a>(uses: &[ModelUse<'a>]) -> Vec<&'a str> {
    let mut actors: Vec<_> = uses
        .iter()
        .flat_map(|model_use| deciders(model_use.record))
        .collect();
    actors.sort_unstable();
    actors.dedup();
    actors
}
