//! The approvals that a decision made now would be judged by.

use std::collections::BTreeMap;

use candor_ledger::canonical::Value;
use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_records::json::from_canonical;
use candor_records::mandate::{Document, Mandate, document_title};
use candor_records::schema::{ModelEvent, field};
use candor_records::view::Record;
use candor_runtime::now;

use super::escape_text;
use super::terms::Proposal;
use crate::web::unit::format_time;

pub(super) struct Approval {
    pub(super) seq: Seq,
    pub(super) actor: String,
    pub(super) recorded: String,
    /// What was approved, as it was recorded.
    pub(super) proposal: Proposal,
    pub(super) mandate: Option<Mandate>,
    /// The reasons why a decision would not pass: a short name, and a sentence.
    pub(super) problems: Vec<(&'static str, String)>,
}

/// Returns the latest approval for each category, newest first.
pub(super) fn current(lifecycle: &[Entry], approvers: &[String]) -> Vec<Approval> {
    let mut events = lifecycle.iter().filter_map(Record::of).collect::<Vec<_>>();
    events.sort_by_key(|event| (event.occurred(), event.entry.seq));

    let mut approvals: Vec<Approval> = Vec::new();
    for (index, event) in events.iter().enumerate().rev() {
        if event.get(field::MODEL_EVENT) != Some(ModelEvent::DeploymentApproved) {
            continue;
        }

        let mut approval = Approval::from_event(*event);
        // A later approval replaces this one if it has the same category, or none.
        let covers = |later: &Approval| [None, approval.category()].contains(&later.category());
        if !approvals.iter().any(covers) {
            approval.find_problems(&events, index, approvers);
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
    fn from_event(event: Record<'_>) -> Self {
        let terms = event
            .get(field::MANDATE)
            .and_then(Value::as_object)
            .map(from_canonical);
        let mandate = terms.clone().map(|terms| Mandate::parse(&terms.into()));
        let problem = match &mandate {
            Some(Ok(_)) => None,
            Some(Err(error)) => Some(format!("Its mandate is invalid: {}.", escape_text(error))),
            None => {
                Some("It has no mandate, so no decision can be shown to keep to one.".to_owned())
            }
        };

        Self {
            seq: event.entry.seq,
            actor: event.entry.actor.clone(),
            recorded: format_time(event.entry.time),
            proposal: Proposal {
                mandate: terms.unwrap_or_default(),
                artifact: event.get(field::ARTIFACT).map(str::to_owned),
            },
            mandate: mandate.and_then(Result::ok),
            problems: Vec::from_iter(problem.map(|text| ("no mandate", text))),
        }
    }

    pub(super) fn state(&self) -> &'static str {
        self.problems.first().map_or("approved", |(name, _)| name)
    }

    fn category(&self) -> Option<&str> {
        self.mandate.as_ref()?.category.as_deref()
    }

    /// `events` are in the order in which they occurred, and this approval is the one at `index`.
    fn find_problems(&mut self, events: &[Record<'_>], index: usize, approvers: &[String]) {
        let mut problems = Vec::new();
        for event in events.iter().skip(index) {
            let name = match event.get(field::MODEL_EVENT) {
                Some(ModelEvent::Retired) => "retired",
                Some(ModelEvent::Rollback) => "rolled back",
                _ => continue,
            };
            let time = format_time(event.occurred());
            problems.push((name, format!("The version was {name} on {time}.")));
        }

        let until = self.mandate.as_ref().and_then(|mandate| mandate.until);
        if let Some(until) = until.filter(|until| *until < now()) {
            problems.push(("expired", format!("It ended on {}.", format_time(until))));
        }

        for metric in failed_metrics(events) {
            let text = format!("The latest evaluation of {} failed.", escape_text(metric));
            problems.push(("evaluation failed", text));
        }

        let documents = events.iter().filter_map(|event| Document::of(event.entry));
        let kinds: Vec<_> = documents.map(|document| document.kind).collect();
        let required = self.mandate.iter().flat_map(Mandate::required_documents);
        for kind in required.filter(|kind| !kinds.contains(&kind.as_str())) {
            let title = escape_text(&document_title(kind));
            let text = format!("A required document is not recorded: {title}.");
            problems.push(("document missing", text));
        }

        if !approvers.contains(&self.actor) {
            let text = format!("{} is not in the console's list of approvers.", self.actor);
            problems.push(("approver not listed", text));
        }

        // These go first, because the first problem names the approval's state.
        self.problems.splice(0..0, problems);
    }
}

/// Returns the metrics whose latest result states that it did not pass.
fn failed_metrics<'e>(events: &[Record<'e>]) -> Vec<&'e str> {
    let lists = events
        .iter()
        .filter_map(|event| event.get(field::EVALUATIONS));
    let items = lists.flatten();
    let results = items.filter_map(|item| {
        let item = item.as_object()?;
        let metric = item.get("metric")?.as_str()?;
        Some((metric, item.get("passed")?.as_bool()?))
    });
    let latest: BTreeMap<_, _> = results.collect();
    latest
        .into_iter()
        .filter(|(_, passed)| !passed)
        .map(|(metric, _)| metric)
        .collect()
}
