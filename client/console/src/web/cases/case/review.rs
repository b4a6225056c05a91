//! Records a human review of a case.

use std::sync::Arc;

use anyhow::ensure;
use axum::extract::State;
use axum::response::Redirect;
use candor_client::{ChangeOptions, NewRecord};
use candor_ledger::canonical::Object;
use candor_ledger::entry::Subject;
use candor_records::mandate::Rating;
use candor_records::review::ReviewAction;
use candor_records::schema::{RecordFields, RecordKind, field};

use super::consequence::{CaseJudge, Consequence};
use crate::web::Shared;
use crate::web::access::submission::{Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::form::{Fields, invalid};
use crate::web::page::frame::{Frame, url};
use crate::web::page::status::Status;

/// The checkbox with which a user insists on a review that is a violation.
const DESPITE_VIOLATION: &str = "despite-violation";

/// What the form tells its user about the case's mandate.
#[derive(Default)]
pub(super) struct ReviewForm {
    /// The [state](CaseJudge::state) that the page shows.
    pub(super) seen: u64,
    /// Whether the case was opened from the queue, so that the next one follows.
    pub(super) is_in_queue: bool,
    /// The result that stands, if there is one.
    pub(super) standing: Option<String>,
    /// The other results that the mandate allows, if it lists them.
    pub(super) results: Option<Vec<String>>,
    /// Why any review by this user would be a violation.
    pub(super) objection: Option<String>,
    /// How this user's review would change the verdict.
    pub(super) effect: Option<String>,
}

impl ReviewForm {
    pub(super) fn new(judge: &CaseJudge<'_>) -> Self {
        let frame = Frame::current();
        let mut form = Self::default();
        if !frame.may_review() {
            return form;
        }
        form.is_in_queue = !frame.param("queue").is_empty();
        form.seen = judge.state().0;
        form.standing = judge.case().result().map(|result| result.to_string());
        form.results = judge.allowed_results();
        if let Some(results) = &mut form.results {
            results.retain(|result| Some(result) != form.standing.as_ref());
        }

        if let Some(consequence) = judge.confirmation(frame.actor()) {
            form.objection = describe_violation(&consequence);
            form.effect = describe_effect(&consequence);
        }
        form
    }
}

fn describe_violation(consequence: &Consequence) -> Option<String> {
    if consequence.violations.is_empty() {
        return None;
    }
    let reasons = consequence.violations.join("; ");
    Some(format!(
        "Your review would be a permanent violation, which no later review repairs: {reasons}."
    ))
}

fn describe_effect(consequence: &Consequence) -> Option<String> {
    let Consequence { before, after, .. } = consequence;
    if after == before {
        return None;
    }

    let change = format!("Your review would change the verdict from “{before}” to “{after}”.");
    if *after == Rating::AsStated {
        return Some(format!("{change} A Yes needs independent, timely records."));
    }
    Some(change)
}

pub(in crate::web) async fn record(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let reviewer = submission.user.actor.clone();
    let subject = candor_records::parse_subject(form.get("id")).map_err(anyhow::Error::msg)?;
    let page = match form.get("queue") {
        "" => url("/case", &[("id", form.get("id"))]),
        _ => url(
            "/review",
            &[("after", form.get("id")), ("contents", form.get("show"))],
        ),
    };

    // A script names no page on which it could be asked, and means its request.
    let is_confirmed = form.get(DESPITE_VIOLATION) == "yes" || !form.has("page");
    let frame = Frame::current();
    let seen = parse_seen(&form)?;
    let shared = Arc::clone(&console);
    let change = async move {
        let mut record = review_record(&form, &subject, &reviewer, false)?;

        // Of two reviewers who send the same case at once, the second must see the first's review.
        let _turn = shared.reviewers.turn_for(&subject).await;
        if seen.is_some() || !is_confirmed || form.optional("prediction").is_some() {
            // The case, its mandate or the user's role may have changed since the page was shown.
            let story = Box::pin(client.story(&subject, false)).await?;
            let judge = CaseJudge::new(&story, &shared)?;
            ensure!(
                seen.is_none_or(|seen| seen >= judge.state().0),
                "Nothing was recorded: the case was decided or reviewed again since you opened it. \
                 Read it as it stands now, and then record your review."
            );

            let standing = judge.case().result().map(|result| result.to_string());
            let chosen = form.optional("prediction");
            let changes_result = standing.zip(chosen).is_some_and(|(old, new)| old != new);
            record = review_record(&form, &subject, &reviewer, changes_result)?;
            if !is_confirmed {
                refuse_violation(&judge, frame.actor(), client.ledger_fields(&record))?;
            }
        }

        let entry = client.add_record(record, ChangeOptions::default()).await?;
        let seq = entry.seq();
        let actor = frame.person(&entry.entry.actor);
        let text = format!("The review is recorded in entry {seq}, under the name {actor}.");
        Ok(Outcome::new(Status::Ok, text))
    };
    submission.once(&console, &page, change).await
}

fn parse_seen(form: &Fields) -> anyhow::Result<Option<u64>> {
    Ok(form.optional("seen").map(|text| text.parse()).transpose()?)
}

/// Fails if a review with these fields would be a violation.
fn refuse_violation(judge: &CaseJudge<'_>, actor: &str, fields: Object) -> anyhow::Result<()> {
    let consequence = judge.consequence(actor, fields);
    match consequence.as_ref().and_then(describe_violation) {
        Some(text) => Err(invalid(
            DESPITE_VIOLATION,
            format!("Nothing was recorded. {text}"),
        )),
        None => Ok(()),
    }
}

/// A result's button names no action. Whoever changes the result overrides, whatever they call it.
fn parse_action(form: &Fields, changes_result: bool) -> anyhow::Result<ReviewAction> {
    match ReviewAction::parse(form.get("action")) {
        Some(action) if action.is_override() || !changes_result => Ok(action),
        _ if form.optional("prediction").is_some() => Ok(ReviewAction::Override),
        _ => Err(invalid("action", "Select an action.")),
    }
}

/// The reason is stored as erasable content.
fn review_record(
    form: &Fields,
    subject: &Subject,
    reviewer: &str,
    changes_result: bool,
) -> anyhow::Result<NewRecord> {
    let action = parse_action(form, changes_result)?;
    let reason = form.optional("reason");
    if reason.is_none() && action.is_override() {
        return Err(invalid("reason", "A reason is required for this action."));
    }
    if form.get("prediction").is_empty() && action == ReviewAction::Override {
        let message = "An override requires the new decision.";
        return Err(invalid("prediction", message));
    }

    let fields = RecordFields::new(RecordKind::Review)
        .with(field::REVIEW_ACTION, action)
        .with(field::REVIEWER, reviewer)
        .with_optional(field::CANDOR_SEEN, parse_seen(form)?)
        .with_optional(field::PREDICTION, form.optional("prediction"))
        .with_optional(
            field::REASON_CODE,
            form.has("contested").then_some("contested"),
        );
    let record = NewRecord::typed(subject.clone(), fields)?;
    Ok(match reason {
        Some(reason) => record.with("reason", "text/plain; charset=utf-8", reason),
        None => record,
    })
}
