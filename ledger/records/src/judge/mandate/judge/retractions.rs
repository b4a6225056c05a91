//! Keeps a retraction from turning a case, or a summary of cases, into a "yes".

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Entry;
use candor_ledger::rules::roles::Role;
use candor_ledger::time::Micros;

use super::{judge_all, retracted_violations_under};
use crate::case::Case;
use crate::judge::mandate::approvals::Approvals;
use crate::judge::mandate::approvals::duties::{Author, Standing};
use crate::judge::mandate::judgement::Answer::{No, Yes};
use crate::judge::mandate::judgement::Finding;
use crate::record::retraction::{self, Retraction};
use crate::record::rules::Rule;
use crate::record::schema::RecordKind;
use crate::record::view::{Record, Revision};

/// Returns whether a retraction has removed a violation, or one by the decider has removed any answer
/// but "yes". A summary that leaves such a case out is at best as stated afterwards.
pub fn rests_on_retraction(
    revision: Revision,
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
) -> bool {
    let end = Micros(u64::MAX);
    revision.has(Rule::OwnRetractions)
        && (!retracted_violations_under(revision, case, approvals, approvers, end).is_empty()
            || own_retraction(revision, case, approvals, approvers).is_some())
}

/// Returns the violations of somebody else's review, and the doubts about it, that only a decider's
/// retractions remove.
pub(super) fn ignored_reviews(
    revision: Revision,
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
) -> Vec<Finding> {
    let folded = Case::new(case.iter().copied());
    let deciders = folded.deciders();
    let is_own = |entry: &Entry| deciders.contains(&entry.actor.as_str());
    let (own, others): (Vec<&Entry>, Vec<_>) = case
        .iter()
        .partition(|entry| retraction::is_retraction(entry) && is_own(entry));
    if !revision.has(Rule::ReviewsOutlastRetractions) || own.is_empty() {
        return Vec::new();
    }

    let restored = retraction::standing(&others);
    let judgement = judge_all(revision, &restored, approvals, approvers, Micros(0));
    let retracted = retraction::retracted(case);
    let by_seq: BTreeMap<_, _> = case.iter().map(|entry| (entry.seq, *entry)).collect();

    let restore = |mut finding: Finding| {
        let review = Record::of(by_seq.get(&finding.unheeded_review()?)?)?;
        let is_others = review.is_a(RecordKind::Review) && !is_own(review.entry);
        let is_objection = finding.answer == No || finding.need().is_some();
        if !is_objection || !is_others {
            return None;
        }

        // Without its decision, the act is no longer compared with anything.
        let reviewed = [review.entry.seq, finding.entry].into_iter();
        let uses = folded.entries().filter_map(Record::of);
        let uses = uses.filter(|record| record.is_model_use());
        let mut needed = reviewed.chain(uses.map(|record| record.entry.seq));
        let (seq, retraction) = needed.find_map(|seq| Some((seq, *retracted.get(&seq)?)))?;

        let decider = &by_seq.get(&retraction)?.actor;
        let what = if seq == review.entry.seq {
            format!("the review of `{}`", review.entry.actor)
        } else {
            format!("entry {seq}")
        };
        finding.reason = format!(
            "{}; `{decider}` retracted {what}, but made the decision, so that clears nothing",
            finding.reason
        );
        finding.cites.push(retraction);
        Some(finding)
    };
    judgement.findings.into_iter().filter_map(restore).collect()
}

/// Objects if the case was not governed before a retraction, unless an independent actor has
/// undone an import.
pub(super) fn own_retraction(
    revision: Revision,
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
) -> Option<Finding> {
    if !revision.has(Rule::OwnRetractions) {
        return None;
    }

    let retractions: BTreeSet<_> = retraction::retracted(case).into_values().collect();
    let folded = Case::new(case.iter().copied());
    let mut deciders = folded.deciders();
    deciders.sort_unstable();
    deciders.dedup();

    let is_live =
        |record: Record<'_>| Retraction::of(record.entry).is_some_and(Retraction::is_live);
    let own = case
        .iter()
        .filter(|entry| retractions.contains(&entry.seq))
        .filter_map(|entry| Record::of(entry))
        .find(|record| {
            is_live(*record)
                || approvals.standing(Author::of(*record), Role::Retract, &deciders)
                    != Standing::Independent
        })?;

    let judgement = judge_all(revision, case, approvals, approvers, Micros(u64::MAX));
    let open = judgement
        .findings
        .into_iter()
        .find(|finding| !finding.is_satisfied() && finding.question.is_binding())?;

    let actor = &own.entry.actor;
    let mut reason = format!("`{actor}` retracted records that gave no yes");
    if !is_live(own) {
        reason.push_str(", and is not independent");
    }
    let mut finding = Finding::new(open.question, Yes, own, &[open.entry], reason);
    finding.set_as_stated();
    Some(finding)
}
