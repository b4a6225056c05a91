//! What waits for an approver: drafts, terms that need a second approval, and words without a meaning.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Subject;

use super::draft::MandateDraft;
use super::{approvals, escape_text, version_url};
use crate::governance::Judge;
use crate::web::page::frame::Frame;
use crate::web::page::row::InboxRow;
use crate::web::page::unit::{display_name, with_plain_times};
use crate::web::page::view::View;
use crate::web::{Action, Console};

/// The words that one row names.
const NAMED_MAX: usize = 10;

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

/// Returns a row for each model with outcomes or tools that keep a case from a yes.
pub(in crate::web) async fn unknown_words(
    view: &View,
    judge: &Judge,
) -> anyhow::Result<Vec<InboxRow>> {
    if !may_approve(judge) {
        return Ok(Vec::new());
    }

    let mut by_model = BTreeMap::<_, (_, BTreeSet<_>)>::new();
    for unknown in view.tables.unknown_words().await? {
        let first = || (&unknown.version, BTreeSet::new());
        let (_, words) = by_model.entry(&unknown.model).or_insert_with(first);
        words.insert(unknown.word.as_str());
    }

    let row = |(name, (version, words)): (&String, (&String, _))| InboxRow {
        kind: "Meaning",
        class: "warn",
        text: format!(
            "Outcomes or tools of {} without a meaning",
            display_name(name)
        ),
        detail: format!(
            "Nobody has said which result each carries out: {}.",
            list_words(&words)
        ),
        action: "Say what they mean",
        url: version_url(name, version) + "#outcomes",
    };
    Ok(by_model.into_iter().map(row).collect())
}

fn list_words(words: &BTreeSet<&str>) -> String {
    let quote = |word: &&str| format!("“{}”", escape_text(word));
    let mut named: Vec<_> = words.iter().take(NAMED_MAX).map(quote).collect();
    if words.len() > NAMED_MAX {
        named.push(format!("and {} more", words.len() - NAMED_MAX));
    }
    named.join(", ")
}
