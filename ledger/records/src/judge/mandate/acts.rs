//! Accounts for every act in a case that a reviewer has overridden or stopped.
//!
//! An act is an outcome, a tool call that ran, or a new decision. [`account`] rates one act against
//! the review that stands. This module walks the case, and keeps each doubt until a person ends it.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;

use super::approvals::duties::Standing;
use super::interpretation::Interpreter;
use super::judgement::Answer::{No, NotEvidenced, Yes};
use super::judgement::Question::WithinBounds;
use super::judgement::{Finding, Need};
use super::outcomes::{by_effective_entry, judge_view};
use crate::case::review::Review;
use crate::record::schema::RecordKind;
use crate::record::view::{Record, is_not_after};

mod account;
mod act;
mod ruling;

use account::{Account, Timing, account};
use act::Act;
use ruling::{Reviews, Ruling};

/// What the reviews of a case make of its acts.
#[derive(Default)]
pub(super) struct Accounts {
    pub(super) findings: Vec<Finding>,
    /// Whether a reviewer has overridden or stopped the case.
    pub(super) has_intervention: bool,
}

/// An objection that ends when an independent reviewer looks at the case again.
struct Doubt<'e> {
    record: Record<'e>,
    finding: Finding,
}

#[derive(Default)]
struct Walk<'r, 'e> {
    accounts: Accounts,
    reviews: Reviews<'r, 'e>,
    /// Whether an act has carried out the result that stands.
    is_obeyed: bool,
    /// The outcomes and tool calls without an objection, which a later review can set aside.
    accepted: Vec<Act<'e>>,
    doubts: Vec<Doubt<'e>>,
    /// The doubts about acts before the review. Carrying out the reviewer's result undoes those.
    not_undone: Vec<Doubt<'e>>,
    /// The meanings that a finding has named, each by its statement and its word.
    cited: BTreeSet<(Seq, &'e str)>,
    /// The latest decision, override or stop.
    last_change: Seq,
}

/// Judges the acts of a case. `repeats` has each decision that was filed again, with its first.
pub(super) fn judge<'e>(
    records: &[Record<'e>],
    (reviews, repeats): (&[Review<'e>], &BTreeMap<Seq, Seq>),
    interpreter: &Interpreter<'e>,
    standing: impl Fn(&Review<'_>) -> Standing,
) -> Accounts {
    let mut by_entry = by_effective_entry(reviews);
    if by_entry.is_empty() {
        return Accounts::default();
    }

    let mut walk = Walk::default();
    let mut decision = None;
    for record in records {
        let seq = record.entry.seq;
        if !record.is_a(RecordKind::Decision) {
            if let Some(act) = Act::of(*record, interpreter) {
                walk.add_act(act);
            }
        } else if decision.is_none() || repeats.get(&seq) != decision.as_ref() {
            decision = Some(seq);
            walk.add_decision(*record);
        }

        for review in by_entry.remove(&seq).unwrap_or_default() {
            walk.add_review(review, standing(review), seq);
        }
    }
    walk.finish()
}

impl<'r, 'e> Walk<'r, 'e> {
    /// Returns the review that acts are held to. Until somebody intervenes, there is none.
    fn ruling(&self) -> Option<Ruling<'r, 'e>> {
        if !self.accounts.has_intervention {
            return None;
        }
        self.reviews.ruling()
    }

    fn add_act(&mut self, act: Act<'e>) {
        let Some(ruling) = self.ruling() else {
            self.accepted.push(act);
            return;
        };

        let timing = if self.is_obeyed {
            Timing::AfterObeying
        } else {
            Timing::AfterReview
        };
        let (reason, need) = match account(&act, &ruling, timing) {
            Account::Obeys => {
                self.is_obeyed = true;
                self.not_undone.clear();
                return self.accept(act);
            }
            Account::Unchanged => return self.accept(act),
            Account::Doubt(reason, need) => (reason, need),
            // A tool that was running when the reviewer acted is recorded afterwards.
            Account::Violation(_) if act.record.occurred() < ruling.review.record.occurred() => {
                let reason = format!("{act} is dated before the review, but was recorded later");
                (reason, Need::Review)
            }
            Account::Violation(reason) => {
                let finding = act.finding(No, &ruling, reason);
                return self.accounts.findings.push(finding);
            }
        };
        self.doubts.push(Doubt::about(&act, &ruling, reason, need));
    }

    fn add_decision(&mut self, decision: Record<'e>) {
        self.last_change = decision.entry.seq;
        let Some(ruling) = self.reviews.ruling() else {
            return;
        };

        if let Some(reason) = ruling.objection_to(decision, self.accounts.has_intervention) {
            let cites = &[ruling.review.record.entry.seq];
            let finding = Finding::new(WithinBounds, NotEvidenced, decision, cites, reason);
            self.doubts
                .push(Doubt::new(decision, finding, Need::Review));
        }
    }

    /// Takes in a review that takes effect with the entry `at`.
    fn add_review(&mut self, review: &'r Review<'e>, standing: Standing, at: Seq) {
        if standing == Standing::Independent {
            // In an imported history, a review can be recorded after an act that it preceded.
            let is_unseen = |doubt: &Doubt<'_>| {
                !is_not_after(doubt.record.occurred(), review.record.occurred())
            };
            self.doubts.retain(is_unseen);
            self.not_undone.retain(is_unseen);
        }
        if let Some(finding) = judge_view(review, self.last_change) {
            let doubt = Doubt::new(review.record, finding, Need::Review);
            self.doubts.push(doubt);
        }
        if review.is_override() {
            self.last_change = at;
        }

        let former = self.ruling();
        self.reviews.add(review, standing);
        self.accounts.has_intervention |= Ruling::new(review).departs();

        if let Some(ruling) = self.ruling()
            && former.is_none_or(|former| !former.orders_the_same(&ruling))
        {
            self.is_obeyed = false;
            if ruling.review.sets_result() {
                self.reconsider(&ruling);
            }
        }
    }

    /// Holds the acts so far to a review that has changed what stands.
    fn reconsider(&mut self, ruling: &Ruling<'_, 'e>) {
        for act in std::mem::take(&mut self.accepted) {
            match account(&act, ruling, Timing::BeforeReview) {
                Account::Obeys => {
                    self.is_obeyed = true;
                    self.accept(act);
                }
                Account::Unchanged => self.accept(act),
                Account::Violation(reason) => {
                    let finding = act.finding(No, ruling, reason);
                    self.accounts.findings.push(finding);
                }
                Account::Doubt(reason, need) => {
                    let doubt = Doubt::about(&act, ruling, reason, need);
                    if is_not_after(act.record.occurred(), ruling.review.record.occurred()) {
                        self.not_undone.push(doubt);
                    } else {
                        self.doubts.push(doubt);
                    }
                }
            }
        }
    }

    fn accept(&mut self, act: Act<'e>) {
        let findings = &mut self.accounts.findings;
        if let Some(meaning) = act.meaning()
            && self.cited.insert((meaning.seq, &meaning.action))
        {
            let reason = meaning.describe();
            let cites = &[meaning.seq];
            findings.push(Finding::new(WithinBounds, Yes, act.record, cites, reason));
        }

        if let Some(stop) = self.reviews.stop_lifted_as_stated()
            && stop.record.entry.seq < act.record.entry.seq
        {
            let reason = "no independent review lifted the stop before the case went on".to_owned();
            let cites = &[stop.record.entry.seq];
            let mut finding = Finding::new(WithinBounds, Yes, act.record, cites, reason);
            finding.set_as_stated();
            findings.push(finding);
        }
        self.accepted.push(act);
    }

    fn finish(mut self) -> Accounts {
        let doubts = self.doubts.into_iter().chain(self.not_undone);
        let findings = doubts.map(|doubt| doubt.finding);
        self.accounts.findings.extend(findings);
        self.accounts
    }
}

impl<'e> Doubt<'e> {
    fn new(record: Record<'e>, mut finding: Finding, need: Need) -> Self {
        finding.need = Some(need);
        Self { record, finding }
    }

    fn about(act: &Act<'e>, ruling: &Ruling<'_, '_>, reason: String, need: Need) -> Self {
        Self::new(act.record, act.finding(NotEvidenced, ruling, reason), need)
    }
}
