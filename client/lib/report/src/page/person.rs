//! The opening of a report on a person: each decision with its reasons, in plain words.

use candor_ledger::entry::Body;
use candor_records::mandate::{Question, Rating};
use candor_records::review::ReviewAction;
use candor_records::timeline::describe_content;
use candor_records::view::{Record, value_text};

use super::exceptions::{Violation, describe_findings};
use super::html::{Html, NOT_VERIFIED};
use super::words::{claim, counted, day, readable, without_digests};
use super::{front, gaps, timelines};
use crate::bundle::Topic;
use crate::cases::{Case, DETAILED_MAX, Selection};

/// The labels of the contents and erasable fields that give reasons.
const REASONS: [&str; 4] = ["explanation", "reason", "reasons", "rationale"];

pub(super) fn write(page: &mut Html, selection: &Selection<'_>) {
    page.line("<div class=\"front\">");
    for case in selection.cases.iter().take(DETAILED_MAX) {
        page.line("<article>");
        write_decision(page, selection, case);
        page.line("</article>");
    }

    page.line("<section>\n<h2>About this report</h2>");
    let about = format!(
        "It is drawn from a tamper-evident log of automated decisions, as it stood on {}, and has \
         {} about you. The annex has all of their records.",
        day(selection.as_of),
        counted(selection.cases.len(), "case")
    );
    page.text("p", &about);
    for gap in gaps::in_report(selection) {
        page.text("p class=\"notice\"", &gap);
    }

    page.line("</section>");
    front::write_how_to_check(page, selection);
    page.line("</div>");
}

fn write_decision(page: &mut Html, selection: &Selection<'_>, case: &Case<'_>) {
    let Some(record) = case.main_record() else {
        return;
    };

    let when = day(record.occurred());
    let heading = match result(record) {
        _ if case.is_retracted => format!("A record of {when}, since retracted"),
        Some(result) if record.is("decision") => {
            format!("The model's decision of {when}: {result}")
        }
        _ => format!("Records of {when}"),
    };
    page.text("h2", &heading);

    let contents = timelines::contents(selection, record.entry.seq)
        .into_iter()
        .flat_map(|content| describe_content(&content.role, &content.media_type, &content.value.0));
    let is_reason = |(label, _): &(String, String)| REASONS.contains(&label.as_str());
    let (reasons, inputs): (Vec<_>, Vec<_>) = contents.partition(is_reason);
    let reasons: Vec<_> = reasons.into_iter().map(|(_, text)| text).collect();
    let explanation = match reasons.as_slice() {
        [] => explain_missing_reasons(case, record, !inputs.is_empty()),
        _ => reasons.join("\n"),
    };

    let facts = [
        ("Reasons", explanation),
        ("How it was made", without_digests(&describe_origin(record))),
        (
            "Human review",
            describe_records(case, "review", describe_review),
        ),
        (
            "What followed",
            describe_records(case, "outcome", describe_outcome),
        ),
        ("Was it in order?", describe_verdict(selection, case)),
        ("Reference", case.id.to_owned()),
    ];
    page.facts(facts.iter().map(|(label, value)| (*label, &**value)));

    if selection.bundle.withheld.cases.contains(case.id) {
        let notice =
            "This case also concerns other people. Only the records that name you are shown.";
        page.text("p class=\"notice\"", notice);
    }

    if !inputs.is_empty() {
        page.line(format_args!(
            "<h3>The information that was stored with it {NOT_VERIFIED}</h3>"
        ));
        timelines::write_details(page, &inputs);
    }
    if !reasons.is_empty() {
        let remark =
            "The reasons are stored outside the log, so the check below does not cover them.";
        page.text("p class=\"quiet\"", remark);
    }
    timelines::write_download_link(page, selection, case);
}

fn result(record: Record<'_>) -> Option<String> {
    Some(value_text(record.field("prediction")?).into_owned())
}

/// Says why the report has no reasons for a decision.
fn explain_missing_reasons(case: &Case<'_>, record: Record<'_>, shows_contents: bool) -> String {
    let contents = &record.body.content;
    let is_erased = case.entries.iter().any(|entry| match &entry.body {
        Body::Erase(erase) => contents
            .values()
            .any(|content| content.digest == erase.digest),
        _ => false,
    });

    let reference = record
        .field("explanation")
        .or_else(|| record.field("explanation_ref"));
    match reference.map(value_text) {
        Some(reference) => format!("The record gives: {}", without_digests(&reference)),
        None if is_erased => {
            "The details of this decision were erased, with any reasons.".to_owned()
        }
        None if contents.is_empty() || shows_contents => "No reasons are recorded.".to_owned(),
        None => "The stored details of this decision, with any reasons, were not included in this \
                 report. You can ask for them."
            .to_owned(),
    }
}

fn describe_origin(record: Record<'_>) -> String {
    let parts = [
        ("Model", "model"),
        ("Version", "model_version"),
        ("Purpose", "purpose"),
        ("Policy applied", "policy.id"),
        ("Policy applied", "policy"),
        ("The model's confidence, from 0 to 1", "confidence"),
    ];
    let parts = parts
        .into_iter()
        .filter_map(|(label, path)| Some(format!("{label}: {}.", record.text(path)?)));
    match parts.collect::<Vec<_>>().join(" ") {
        text if text.is_empty() => "The record does not say.".to_owned(),
        text => text,
    }
}

/// Describes each record of a kind in one line.
fn describe_records(case: &Case<'_>, kind: &str, describe: fn(Record<'_>) -> String) -> String {
    let records = case.unretracted_records().filter(|record| record.is(kind));
    let lines =
        records.map(|record| format!("On {}: {}.", day(record.occurred()), describe(record)));
    match lines.collect::<Vec<_>>().join("\n") {
        text if text.is_empty() => "Nothing is recorded in this report.".to_owned(),
        text => text,
    }
}

fn describe_review(record: Record<'_>) -> String {
    let action = match ReviewAction::from_record(record) {
        Some(ReviewAction::Confirm | ReviewAction::Use) => "upheld the decision",
        Some(ReviewAction::NotUse) => "did not use the decision",
        Some(ReviewAction::Override | ReviewAction::Reverse) => "changed the decision",
        Some(ReviewAction::Stop) => "stopped the process",
        _ => "looked at the decision",
    };

    match result(record) {
        Some(result) => format!("a reviewer {action}; their result: {result}"),
        None => format!("a reviewer {action}"),
    }
}

fn describe_outcome(record: Record<'_>) -> String {
    record
        .text("action")
        .unwrap_or("an outcome")
        .replace('_', " ")
}

fn describe_verdict(selection: &Selection<'_>, case: &Case<'_>) -> String {
    if let Some(violation) = Violation::from_case(case) {
        let breaches = readable(&describe_findings(violation.findings).join(" "));
        return format!("No. {breaches} {}", violation.response.text);
    }

    let open: Vec<_> = Question::ALL
        .into_iter()
        .filter(|question| question.is_binding())
        .filter(|question| gaps::open_reason(case, *question).is_some())
        .map(claim)
        .collect();

    let terms = "the terms on which the model was approved";
    let mut answer = match case.governed() {
        _ if case.is_retracted => "The operator retracted it as wrongly imported.".to_owned(),
        Some(Rating::Yes) => format!("It kept to {terms}."),
        Some(Rating::AsStated) => format!("It kept to {terms}, but only as stated afterwards."),
        _ if case.has_withheld_approval => {
            "This file cannot show that, because the model's approval names staff and is left out."
                .to_owned()
        }
        _ if open.is_empty() => "There is no decision to check.".to_owned(),
        _ => format!("The records do not show that {}.", open.join(", or that ")),
    };

    let stated = selection.bundle.unverified.remarks.iter();
    let stated =
        stated.filter(|remark| remark.topic == Topic::Violation && remark.title == case.id);
    let stated = stated.map(|remark| readable(&remark.text));
    answer.extend(
        stated.map(|sentence| format!("\nThe operator's own check found a violation: {sentence}.")),
    );

    let retracted = describe_findings(&case.retracted_violations).into_iter();
    answer.extend(retracted.map(|sentence| format!("\nIn the retracted records: {sentence}")));
    answer
}
