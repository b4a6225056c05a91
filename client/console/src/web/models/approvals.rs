//! The approvals that a decision made now would be judged by.

use candor_ledger::canonical::Value;
use candor_ledger::entry::{Entry, Model, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::judge::mandate::{Mandate, Signatures, document_title};
use candor_records::record::privacy::ERASABLE_FIELDS_ROLE;
use candor_records::record::schema::{ModelEvent, field};
use candor_records::record::view::Record;
use candor_records::value::json::from_canonical;
use candor_runtime::now;

use super::escape_text;
use super::terms::Proposal;
use crate::governance::Judge;
use crate::web::page::frame::Frame;
use crate::web::page::unit::format_time;

pub(super) struct Approval {
    pub(super) seq: Seq,
    pub(super) actor: String,
    pub(super) recorded: String,
    pub(super) time: Micros,
    /// What was approved, as it was recorded.
    pub(super) proposal: Proposal,
    pub(super) mandate: Option<Mandate>,
    pub(super) signatures: Signatures,
    /// Whether it leaves an earlier approval in force.
    is_void: bool,
    /// Whether a withdrawal has followed it.
    pub(super) is_withdrawn: bool,
    /// The reasons why a decision would not pass: a short name, and a sentence.
    pub(super) problems: Vec<(&'static str, String)>,
}

/// Returns the latest approval for each category, and any later one that has no effect, newest first.
pub(super) fn current(lifecycle: &[Entry], judge: &Judge) -> Vec<Approval> {
    let Some(Subject::Model(model)) = lifecycle.first().map(|entry| &entry.subject) else {
        return Vec::new();
    };

    let mut events = lifecycle.iter().filter_map(Record::of).collect::<Vec<_>>();
    events.sort_by_key(|event| (event.occurred(), event.entry.seq));

    let mut approvals: Vec<Approval> = Vec::new();
    for (index, event) in events.iter().enumerate().rev() {
        if event.get(field::MODEL_EVENT) != Some(ModelEvent::DeploymentApproved) {
            continue;
        }

        let mut approval = Approval::from_event(*event);
        approval.is_void = judge.models.approvals.is_void(model, approval.seq);
        // A later approval replaces this one if it has the same category, or none.
        let covers = |later: &Approval| {
            [None, approval.category()].contains(&later.category())
                && (approval.is_void || !later.is_void)
        };
        if !approvals.iter().any(covers) {
            approval.find_problems(&events, index, model, judge);
            approvals.push(approval);
        }
    }
    approvals
}

/// Names the state of a version by its best approval.
pub(super) fn state(approvals: &[Approval]) -> &'static str {
    approvals
        .iter()
        .min_by_key(|approval| approval.problems.len())
        .map_or("not approved", Approval::state)
}

impl Approval {
    pub(super) fn from_event(event: Record<'_>) -> Self {
        let terms = event
            .get(field::MANDATE)
            .and_then(Value::as_object)
            .map(from_canonical);
        let mandate = terms.clone().map(|terms| Mandate::parse(&terms.into()));
        let problem = match &mandate {
            Some(Err(error)) => Some(format!("Its mandate is invalid: {}.", escape_text(error))),
            None if event.body.content.contains_key(ERASABLE_FIELDS_ROLE) => Some(
                "It has no permanent mandate, so no decision can be shown to keep to one."
                    .to_owned(),
            ),
            Some(Ok(_)) | None => None,
        };

        Self {
            seq: event.entry.seq,
            actor: event.entry.actor.clone(),
            recorded: format_time(event.entry.time),
            time: event.entry.time,
            proposal: Proposal {
                mandate: terms.unwrap_or_default(),
                artifact: event.get(field::ARTIFACT).map(str::to_owned),
            },
            mandate: mandate.and_then(Result::ok),
            signatures: Signatures::default(),
            is_void: false,
            is_withdrawn: false,
            problems: Vec::from_iter(problem.map(|text| ("no mandate", text))),
        }
    }

    pub(super) fn state(&self) -> &'static str {
        self.problems.first().map_or("approved", |(name, _)| name)
    }

    /// Returns whether the terms need a further approver, and could still get one.
    pub(super) fn is_incomplete(&self) -> bool {
        let Signatures {
            actors, required, ..
        } = &self.signatures;
        !self.is_withdrawn && (1..*required).contains(&actors.len())
    }

    pub(super) fn is_signed_by_user(&self) -> bool {
        let frame = Frame::current();
        let mut signers = self.signatures.actors.iter().chain([&self.actor]);
        signers.any(|signer| frame.is_user(signer))
    }

    /// Names everybody whose approval of these terms counts, or else whoever recorded them.
    pub(super) fn signers(&self) -> String {
        let frame = Frame::current();
        match self.signatures.actors.as_slice() {
            [] => frame.person(&self.actor),
            actors => frame.persons(actors),
        }
    }

    fn category(&self) -> Option<&str> {
        self.mandate.as_ref()?.category.as_deref()
    }

    /// `events` are in the order in which they occurred, and this approval is the one at `index`.
    fn find_problems(&mut self, events: &[Record<'_>], index: usize, model: &Model, judge: &Judge) {
        let mut problems = Vec::new();
        let approvals = &judge.models.approvals;
        for event in events.iter().skip(index) {
            let name = match event.get(field::MODEL_EVENT) {
                Some(ModelEvent::Retired) => "retired",
                Some(ModelEvent::Rollback) => "rolled back",
                _ => continue,
            };
            if approvals.is_void(model, event.entry.seq) {
                continue;
            }
            let time = format_time(event.occurred());
            problems.push((name, format!("The version was {name} on {time}.")));
        }
        self.is_withdrawn = !problems.is_empty();

        self.signatures = approvals.signatures(model, self.seq, &judge.approvers);
        if self.is_incomplete() {
            let required = self.signatures.required;
            let actors = self.signers();
            let text = format!("These terms need {required} approvers. So far: {actors}.");
            problems.push(("awaiting an approver", text));
        }

        let until = self.mandate.as_ref().and_then(|mandate| mandate.until);
        if let Some(until) = until.filter(|until| *until < now()) {
            problems.push(("expired", format!("It ended on {}.", format_time(until))));
        }

        for metric in approvals.failed_metrics(model, self.mandate.as_ref()) {
            let text = format!(
                "The latest evaluation of {} failed, or its pass does not count.",
                escape_text(metric)
            );
            problems.push(("evaluation failed", text));
        }

        let required = self.mandate.iter().flat_map(Mandate::required_documents);
        for kind in required.filter(|kind| !approvals.has_document(model, kind)) {
            let title = escape_text(&document_title(kind));
            let text = format!(
                "A required document is not recorded by an approver or an evaluator: {title}."
            );
            problems.push(("document missing", text));
        }

        if !judge.accepts(&self.actor, self.seq) {
            let text = format!(
                "{} was not named as an approver.",
                Frame::current().person(&self.actor)
            );
            problems.push(("approver not listed", text));
        }

        // These go first, because the first problem names the approval's state.
        self.problems.splice(0..0, problems);
    }
}
