//! Keeps a retraction from turning a case, or a summary of cases, into a "yes".

use std::collections::BTreeSet;

use candor_ledger::entry::Entry;
use candor_ledger::rules::roles::Role;
use candor_ledger::time::Micros;

use super::{judge_all, retracted_violations_under};
use crate::case::Case;
use crate::judge::mandate::approvals::Approvals;
use crate::judge::mandate::approvals::duties::{Author, Standing};
use crate::judge::mandate::judgement::Answer::Yes;
use crate::judge::mandate::judgement::Finding;
use crate::record::retraction::{self, Retraction};
use crate::record::rules::Rule;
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
