//! What waits for an approver: drafts, terms that need a second approval, and outcomes without a meaning.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use candor_ledger::entry::{Entry, Subject};
use candor_records::case::Case;
use candor_records::judge::mandate::{Judgement, Question, Rating};
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::value_text;

use super::draft::MandateDraft;
use super::{approvals, escape_text, version_url};
use crate::governance::{Judge, Verdicts};
use crate::web::page::frame::Frame;
use crate::web::page::row::InboxRow;
use crate::web::page::unit::{display_name, with_plain_times};
use crate::web::{Action, Console};

/// The newest cases without evidence that are searched for outcomes.
const CASES_MAX: usize = 100;

/// The list of approvers in the settings can be narrower than the role.
pub(super) fn may_approve(judge: &Judge) -> bool {
    let frame = Frame::current();
    let actor = frame.actor();
    let is_approver = judge
        .current_approvers()
        .iter()
        .any(|approver| approver == actor);
    frame.may(Action::Approve) && (is_approver || !judge.has_approvers())
}

pub(in crate::web) fn approvals(console: &Console, judge: &Judge) -> anyhow::Result<Vec<InboxRow>> {
    let frame = Frame::current();
    let mut rows = Vec::new();
    if !may_approve(judge) {
        return Ok(rows);
    }

    for (subject, draft) in MandateDraft::all(&console.folder)? {
        let author = frame.person(&draft.drafted_by);
        let detail = format!(
            "Drafted by {author} on {}.",
            with_plain_times(&draft.drafted_at)
        );
        rows.extend(approval_row(&subject, detail));
    }

    for (subject, lifecycle) in judge.models.lifecycles() {
        for approval in approvals::current(&lifecycle, judge) {
            if approval.is_incomplete() && !approval.is_signed_by_user() {
                let first = approval.signers();
                let detail = format!("Approved by {first}, and needs a second approver.");
                rows.extend(approval_row(subject, detail));
            }
        }
    }
    Ok(rows)
}

fn approval_row(subject: &Subject, detail: String) -> Option<InboxRow> {
    let Subject::Model(model) = subject else {
        return None;
    };
    let name = display_name(&model.name);
    Some(InboxRow {
        kind: "Approval",
        class: "warn",
        text: format!("Terms for {name}, version {}", display_name(&model.version)),
        detail,
        action: "Read and approve",
        url: version_url(&model.name, &model.version),
    })
}

/// Returns a row for each model with outcomes that keep a recent case from a yes.
pub(in crate::web) async fn unexplained_outcomes(
    console: &Console,
    judge: &Judge,
) -> anyhow::Result<Vec<InboxRow>> {
    if !may_approve(judge) {
        return Ok(Vec::new());
    }

    let question = Some(Question::WithinBounds);
    let select =
        |verdicts: &Verdicts<'_>| verdicts.newest(None, question, Rating::NotEvidenced, CASES_MAX);
    let (view, judge, newest) = console.query_verdicts(select).await?;
    let mut ids = HashSet::new();
    let add = |[id]: [Option<&str>; 1]| {
        ids.extend(id.map(str::to_owned));
        Ok(())
    };
    view.tables.each_row(&newest, Vec::new(), add).await?;

    let mut by_model = BTreeMap::<String, (String, BTreeSet<String>)>::new();
    let add = |_: &str, entries: &[&Entry], judgement: Judgement| {
        let case = Case::new(entries.iter().copied());
        let Some((name, Some(version))) = case.models().pop_first() else {
            return;
        };
        let vocabulary = judge.models.approvals.vocabulary(name, &judge.approvers);
        for action in doubted_outcomes(&case, &judgement) {
            if vocabulary.iter().all(|meaning| meaning.action != action) {
                let first = || (version.to_owned(), BTreeSet::new());
                let (_, actions) = by_model.entry(name.to_owned()).or_insert_with(first);
                actions.insert(format!("“{}”", escape_text(&action)));
            }
        }
    };
    judge.judge_in_order(&view.snapshot, ids, add).await?;

    let rows = by_model
        .into_iter()
        .map(|(name, (version, actions))| InboxRow {
            kind: "Outcome",
            class: "warn",
            text: format!("Outcomes of {} without a meaning", display_name(&name)),
            detail: format!(
                "Nobody has said which result each carries out: {}.",
                Vec::from_iter(actions).join(", ")
            ),
            action: "Say what they mean",
            url: version_url(&name, &version) + "#outcomes",
        });
    Ok(rows.collect())
}

fn doubted_outcomes(case: &Case<'_>, judgement: &Judgement) -> Vec<String> {
    let doubts = judgement.findings.iter();
    let doubts = doubts.filter(|finding| finding.rating() == Rating::NotEvidenced);
    let doubted: BTreeSet<_> = doubts.map(|finding| finding.entry).collect();

    case.records_of(RecordKind::Outcome)
        .filter(|outcome| doubted.contains(&outcome.entry.seq))
        .filter_map(|outcome| outcome.get(field::OUTCOME_ACTION.raw()))
        .map(|action| value_text(action).into_owned())
        .collect()
}
