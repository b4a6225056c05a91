//! The summary at the top of a case page: the decision, and whether it was within the approval.

use std::borrow::Borrow;
use std::collections::BTreeSet;

use askama::Template;
use candor_client::Story;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::mandate::{Finding, Judgement, Question, Rating};
use candor_records::retraction::{retracted, standing};
use candor_records::review::ReviewAction;
use candor_records::view::{Record, value_text};

use super::timeline::Timeline;
use crate::replica::format_time;
use crate::web::frame::url;
use crate::web::unit::{pluralize, sentence};

/// The number of sentences of one kind. The timeline and the answers have all.
const SENTENCES_MAX: usize = 4;

#[derive(Template)]
#[template(path = "case-summary.html")]
pub(super) struct CaseSummary {
    headline: String,
    sentences: Vec<String>,
    /// The number of imported records that were withdrawn, and that the sentences leave out.
    retracted: usize,
    /// The names of the model versions, each with the URL of its page.
    models: BTreeSet<(String, String)>,
    /// `None` if the case has nothing to judge.
    verdict: Option<CaseVerdict>,
}

struct CaseVerdict {
    rating: Rating,
    /// The reasons that decided it, unless it is a yes.
    reasons: Vec<CitedReason>,
    answers: Vec<(Question, Rating, Vec<CitedReason>)>,
}

/// A sentence, and the first entry that it is about.
type CitedReason = (String, Seq);

impl CaseSummary {
    pub(super) fn new(story: &Story, timeline: &Timeline, judgement: &Judgement) -> Self {
        let entries: Vec<_> = story
            .trail
            .entries
            .iter()
            .map(|event| &event.entry)
            .collect();
        let records: Vec<_> = standing(&entries)
            .into_iter()
            .filter_map(Record::of)
            .collect();
        let of_kind = |kind| -> Vec<_> {
            records
                .iter()
                .copied()
                .filter(|record| record.is(kind))
                .collect()
        };
        let decisions = of_kind("decision");
        let calls = of_kind("inference");

        let mut sentences = keep_last(decisions.iter().copied().map(describe_decision).collect());
        sentences.extend(describe_calls(&calls, of_kind("tool").len()));
        for (heading, label) in [("Human review", "Review"), ("Outcome", "Outcome")] {
            let mut steps = timeline.headlines(heading);
            steps.retain(|(seq, _, _)| records.iter().any(|record| record.entry.seq == *seq));
            let steps = steps
                .into_iter()
                .map(|(_, headline, time)| format!("{label} on {time}: {headline}."));
            sentences.extend(keep_last(steps.collect()));
        }

        if !decisions.is_empty() && of_kind("review").is_empty() {
            sentences.push("No human review is recorded.".to_owned());
        }

        Self {
            headline: headline(&decisions, of_kind("review").last().copied(), calls.len()),
            sentences,
            retracted: retracted(&entries).len(),
            models: decisions.iter().chain(&calls).filter_map(model).collect(),
            verdict: CaseVerdict::from_judgement(judgement),
        }
    }
}

fn keep_last(mut sentences: Vec<String>) -> Vec<String> {
    sentences.split_off(sentences.len().saturating_sub(SENTENCES_MAX))
}

fn escaped_field(record: Record<'_>, field: &str) -> Option<String> {
    Some(escaped(&value_text(record.field(field)?)).to_string())
}

/// States the latest decision's result, and what a later review made of it.
fn headline(decisions: &[Record<'_>], review: Option<Record<'_>>, calls: usize) -> String {
    let Some(decision) = decisions.last() else {
        return match calls {
            0 => "No decision is recorded".to_owned(),
            calls => format!("{}, and no decision", pluralize(calls, "model call")),
        };
    };

    let review = review.filter(|review| review.entry.seq > decision.entry.seq);
    let result = escaped_field(*decision, "prediction");
    let replacement = review.and_then(|review| escaped_field(review, "prediction"));
    let change = match (review.and_then(ReviewAction::from_record), replacement) {
        (_, Some(replacement)) if Some(&replacement) != result.as_ref() => {
            format!(", changed to “{replacement}” by a reviewer")
        }
        (Some(action), _) if action.is_override() => ", set aside by a reviewer".to_owned(),
        _ => String::new(),
    };

    match result {
        Some(result) => format!("Decided: “{result}”{change}"),
        None => format!("A decision without a recorded result{change}"),
    }
}

fn describe_decision(decision: Record<'_>) -> String {
    let clause = |before: &str, field, after: &str| {
        escaped_field(decision, field)
            .map_or_else(String::new, |value| format!("{before}{value}{after}"))
    };
    let who = match model(&decision) {
        Some((name, _)) => format!("The model {name}"),
        None => "A system that names no model".to_owned(),
    };
    let late = if decision.is_late() {
        let time = format_time(decision.entry.time);
        format!(" The ledger received this later, on {time}.")
    } else {
        String::new()
    };

    format!(
        "{who} decided{} on {}{}{}.{late}",
        clause(" “", "prediction", "”"),
        format_time(decision.occurred()),
        clause(", in the category ", "category", ""),
        clause(", with a confidence of ", "confidence", ""),
    )
}

fn describe_calls(calls: &[Record<'_>], tools: usize) -> Option<String> {
    let first = format_time(calls.iter().map(|call| call.occurred()).min()?);
    let statuses = calls.iter().filter_map(|call| call.text("status"));
    let failed = match statuses.filter(|status| *status != "ok").count() {
        0 => String::new(),
        failed => format!(" Calls that did not succeed: {failed}."),
    };
    let tools = match tools {
        0 => String::new(),
        tools => format!(" and {}", pluralize(tools, "tool call")),
    };

    let calls = pluralize(calls.len(), "model call");
    Some(format!(
        "The case has {calls}{tools}, starting on {first}.{failed}"
    ))
}

/// Returns the name of a record's model version, and the URL of its page.
fn model(record: &Record<'_>) -> Option<(String, String)> {
    let name = record.text("model")?;
    let version = record.text("model_version");
    let params = [("name", name), ("version", version.unwrap_or_default())];
    let name = match version {
        Some(version) => format!("{} version {}", escaped(name), escaped(version)),
        None => escaped(name).to_string(),
    };
    Some((name, url("/model", &params)))
}

impl CaseVerdict {
    fn from_judgement(judgement: &Judgement) -> Option<Self> {
        if judgement.findings.is_empty() {
            return None;
        }

        let rating = judgement.rating();
        let findings = || judgement.findings.iter();
        let answer = |question| {
            let relevant = findings().filter(|finding| finding.question == question);
            (question, judgement.rating_of(question), reasons(relevant))
        };

        let deciding = findings().filter(|finding| {
            finding.question.is_binding() && finding.rating() == rating && rating != Rating::Yes
        });
        let mut reasons = reasons(deciding);

        // One late approval gives such a reason to every question.
        reasons.truncate(if rating.is_as_stated() {
            1
        } else {
            SENTENCES_MAX
        });

        Some(Self {
            rating,
            reasons,
            answers: Question::ALL.map(answer).into(),
        })
    }

    fn sentence(&self) -> &'static str {
        match self.rating {
            Rating::Yes => {
                "This was within what was approved. The model had an approval, the right people \
                 acted, everything required is recorded, and the result kept to the mandate."
            }
            Rating::No => "This was not within what was approved.",
            Rating::AsStated => {
                "This was within what was approved only if you believe the times that its records \
                 state. They reached the ledger too late to prove it."
            }
            _ => "The records do not show whether this was within what was approved.",
        }
    }
}

/// Returns the class of an answer's badge.
fn class(rating: impl Borrow<Rating>, is_binding: bool) -> &'static str {
    match rating.borrow() {
        Rating::Yes => "ok",
        Rating::No if is_binding => "bad",
        _ => "warn",
    }
}

/// Turns reasons into sentences, worst first. The calls of one case often share a reason.
fn reasons<'f>(findings: impl Iterator<Item = &'f Finding>) -> Vec<CitedReason> {
    let mut findings = findings.collect::<Vec<_>>();
    let mut seen = BTreeSet::new();
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.rating()));
    findings.retain(|finding| seen.insert(finding.reason.clone()));
    let reason = |finding: &Finding| (sentence(&finding.reason), finding.entry);
    findings.into_iter().map(reason).collect()
}
