//! The verdict on a chat that has [strays](ChatStrays), until somebody files or dismisses them.

use candor_ledger::entry::Entry;
use candor_ledger::time::Micros;

use crate::case::Case;
use crate::judge::findings::{Cause, FindingState, Kind, Step};
use crate::judge::mandate::{Approvals, ChatStrays, Judgement, judge_under};
use crate::record::view::Revision;

/// Returns the worse of a chat's two verdicts: with these records of other cases, and without them.
/// The other arguments are those of [`judge_under`].
pub fn judge_with_strays(
    revision: Revision,
    (chat, strays): (&[&Entry], &[&Entry]),
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Judgement {
    let mut judgement = judge_under(revision, chat, approvals, approvers, as_of);
    if strays.is_empty() || judgement.findings.is_empty() {
        return judgement;
    }

    let strays = ChatStrays::new(chat, strays.iter().copied());
    let is_open = |newest| !is_dismissed(chat, &Cause::basis(newest), approvals);
    if strays.newest().is_some_and(is_open) {
        let joined = strays.judge_joined(revision, approvals, approvers, as_of);
        strays.worsen(&mut judgement, joined);
    }
    judgement
}

/// Returns whether the chat's finding on its strays is closed.
fn is_dismissed(chat: &[&Entry], basis: &str, approvals: &Approvals) -> bool {
    let case = Case::new(chat.iter().copied());
    let deciders = case.deciders();
    let mut steps: Vec<_> = case.entries().filter_map(Step::of).collect();
    steps.retain(|step| step.kind == Kind::Gap && step.counts(approvals, &deciders));
    FindingState::of(&steps, basis).closed_by.is_some()
}
