//! The opening of a report on a person: each decision with its reasons, in plain words.

use candor_ledger::entry::Body;
use candor_records::case::review::{Review, ReviewAction};
use candor_records::judge::mandate::{Question, Rating, ReviewState};
use candor_records::judge::timeline::describe_content_under;
use candor_records::record::layout::Layout;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::{Record, value_text};

use super::exceptions::{Violation, describe_findings};
use super::html::Html;
use super::words::{claim, counted, day, readable, without_digests};
use super::{cache, front, gaps, overview, timelines};
use crate::bundle::Bundle;
use crate::cases::{Case, Selection};

/// The labels of the contents and erasable fields that give reasons.
const REASONS: [&str; 4] = ["explanation", "reason", "reasons", "rationale"];

const SHARED_CASE: &str =
    "This case also concerns other people. Only the records that name you are shown.";

pub(super) fn write(page: &mut Html, selection: &Selection<'_>) {
    page.line("<div class=\"front\">");
    if page.layout < Layout::V5 {
        front::write_issuer(page, selection);
    }
    for case in selection.cases.iter().take(selection.detailed_max()) {
        page.line("<article>");
        write_decision(page, selection, case);
        page.line("</article>");
    }

    page.line("<section>\n<h2>About this report</h2>");
    let about = format!(
        "It is drawn from a tamper-evident log of automated decisions, as it stood on {}, and has \
         {} about you. The annex has all of their records.",
        day(selection.local(selection.as_of)),
        counted(selection.cases.len(), "case")
    );
    page.text("p", &about);
    if page.layout >= Layout::V5 {
        overview::write_origin(page, selection);
    }
    for gap in gaps::in_report(selection) {
        page.text("p class=\"notice\"", &gap);
    }

    page.line("</section>");
    front::write_how_to_check(page, selection);
    page.line("</div>");
}

fn write_decision(page: &mut Html, selection: &Selection<'_>, case: &Case<'_>) {
    let Some(record) = case.main_record() else {
        return timelines::write_conversation(page, &case.contents, &case.entries, case.layout);
    };

    if case.layout >= Layout::V4
        && record.get(field::READER) == Some("data-subject")
        && case.records().all(|record| record.is_a(RecordKind::Access))
    {
        return write_access_request(page, case, record);
    }

    // The reviews of a shared case may be withheld, so its ending is not known.
    let is_shared = selection.bundle.withheld.cases.contains(case.id);
    let shows_ending = case.layout >= Layout::V3 && !is_shared;

    let when = day(case.local(record.occurred()));
    let heading = match case.shown_result() {
        _ if case.is_retracted => format!("A record of {when}, since retracted"),
        Some(ending) if shows_ending && record.is_a(RecordKind::Decision) => {
            format!("The decision of {when}: {ending}")
        }
        Some(result) if record.is_a(RecordKind::Decision) => {
            format!("The model's decision of {when}: {result}")
        }
        _ => format!("Records of {when}"),
    };
    page.text("h2", &heading);
    cache::write_notices(page, selection, case);

    let contents = case.contents.outside_transcript(record.entry.seq);
    let are_proved = contents.iter().all(|content| content.is_proved);
    let contents = contents.into_iter().flat_map(|content| {
        describe_content_under(
            case.layout,
            &content.role,
            &content.media_type,
            &content.value.0,
        )
    });
    let is_reason = |(label, _): &(String, String)| REASONS.contains(&label.as_str());
    let (reasons, inputs): (Vec<_>, Vec<_>) = contents.partition(is_reason);
    let mut reasons: Vec<_> = reasons.into_iter().map(|(_, text)| text).collect();
    if case.layout >= Layout::V4 {
        let outputs = inputs.iter().filter(|(label, _)| label == "output");
        reasons.extend(outputs.flat_map(|(_, text)| reasons_in_output(text)));
    }
    let shows_contents = !inputs.is_empty() || case.contents.transcript.is_some();
    let explanation = match reasons.as_slice() {
        [] => explain_missing_reasons(case, record, shows_contents),
        _ => reasons.join("\n"),
    };

    let facts = [
        ("Reasons", explanation),
        (
            "How it was made",
            without_digests(&describe_origin(selection.bundle, record)),
        ),
        ("Human review", describe_reviews(case)),
        ("What followed", describe_outcomes(case)),
        ("Was it in order?", describe_verdict(case)),
        ("Reference", case.id.to_owned()),
    ];
    page.facts(facts.iter().map(|(label, value)| (*label, &**value)));

    if is_shared && case.layout >= Layout::V4 {
        page.text("p class=\"notice\"", timelines::SHOWN_IN_PART);
    } else if is_shared {
        page.text("p class=\"notice\"", SHARED_CASE);
    }

    if !inputs.is_empty() {
        let heading = "The information that was stored with it";
        if are_proved {
            page.text("h3", heading);
        } else {
            page.line(format_args!("<h3>{heading} {}</h3>", page.stated()));
        }
        timelines::write_contents(page, &inputs);
    }
    if !reasons.is_empty() && !are_proved {
        let remark =
            "The reasons are stored outside the log, so the check below does not cover them.";
        page.text("p class=\"quiet\"", remark);
    }
    timelines::write_conversation(page, &case.contents, &case.entries, case.layout);
    timelines::write_download_link(page, selection, case);
}

/// Returns whether a content has reasons that a person's report would show.
pub fn has_reasons(role: &str, media_type: &str, bytes: &[u8]) -> bool {
    let parts = describe_content_under(Layout::default(), role, media_type, bytes);
    parts.iter().any(|(label, text)| match label.as_str() {
        "output" => !reasons_in_output(text).is_empty(),
        label => REASONS.contains(&label) && !text.trim().is_empty(),
    })
}

/// Returns the reasons that are members of a result in JSON, as Python's logger stores them.
fn reasons_in_output(text: &str) -> Vec<String> {
    let output: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    let mut reasons = Vec::new();
    for member in REASONS.iter().filter_map(|name| output.get(name)) {
        let items = member
            .as_array()
            .map_or(std::slice::from_ref(member), Vec::as_slice);
        for item in items.iter().filter(|item| !item.is_null()) {
            reasons.push(
                item.as_str()
                    .map_or_else(|| item.to_string(), str::to_owned),
            );
        }
    }
    reasons
}

fn write_access_request(page: &mut Html, case: &Case<'_>, record: Record<'_>) {
    let when = day(case.local(record.occurred()));
    page.text(
        "h2",
        &format!("Your request for access, answered on {when}"),
    );

    let answer = record
        .get(field::WHAT)
        .unwrap_or("not recorded")
        .replace('-', " ");
    page.facts([("Answer", answer.as_str()), ("Reference", case.id)]);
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
        .get(field::EXPLANATION)
        .or_else(|| record.get(field::EXPLANATION_REF));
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

fn describe_origin(bundle: &Bundle, record: Record<'_>) -> String {
    let model = record
        .get(field::MODEL)
        .map(|name| bundle.display_name(name));
    let version = record
        .get(field::MODEL_VERSION)
        .map(|name| bundle.display_name(name));
    let parts = [
        ("Model", model.as_deref()),
        ("Version", version.as_deref()),
        ("Purpose", record.get(field::PURPOSE)),
        ("Policy applied", record.get(field::POLICY_ID)),
        ("Policy applied", record.get(field::POLICY.text())),
        (
            "The model's confidence, from 0 to 1",
            record.get(field::CONFIDENCE.text()),
        ),
    ];

    let parts = parts
        .into_iter()
        .filter_map(|(label, value)| Some(format!("{label}: {}.", value?)));
    match parts.collect::<Vec<_>>().join(" ") {
        text if text.is_empty() => "The record does not say.".to_owned(),
        text => text,
    }
}

/// Gives each record's description a line with its date.
fn dated_lines<'e>(case: &Case<'_>, records: impl Iterator<Item = (Record<'e>, String)>) -> String {
    let lines = records.map(|(record, text)| {
        let when = day(case.local(record.occurred()));
        format!("On {when}: {text}.")
    });
    match lines.collect::<Vec<_>>().join("\n") {
        text if text.is_empty() => "Nothing is recorded in this report.".to_owned(),
        text => text,
    }
}

fn describe_reviews(case: &Case<'_>) -> String {
    let reviews = case.shown_reviews();
    let mut text = dated_lines(
        case,
        reviews
            .iter()
            .map(|review| (review.record, describe_review(review))),
    );
    if case.layout >= Layout::V3 && case.review_state == Some(ReviewState::Awaiting) {
        text.push_str("\nA required review is missing.");
    }
    text
}

fn describe_review(review: &Review<'_>) -> String {
    let action = match review.action {
        Some(ReviewAction::Confirm | ReviewAction::Use) => "upheld the decision",
        Some(ReviewAction::NotUse) => "did not use the decision",
        Some(ReviewAction::Override | ReviewAction::Reverse) => "changed the decision",
        Some(ReviewAction::Stop) => "stopped the process",
        _ => "looked at the decision",
    };

    let source = if review.is_stated() {
        "the decision's record states that "
    } else {
        ""
    };
    match &review.after {
        Some(result) => format!("{source}a reviewer {action}; their result: {result}"),
        None => format!("{source}a reviewer {action}"),
    }
}

fn describe_outcomes(case: &Case<'_>) -> String {
    dated_lines(
        case,
        case.folded.records_of(RecordKind::Outcome).map(|outcome| {
            let action = outcome.get(field::OUTCOME_ACTION).unwrap_or("an outcome");
            (outcome, action.replace('_', " "))
        }),
    )
}

fn describe_verdict(case: &Case<'_>) -> String {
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
        _ if case.is_retracted && !case.retracts_only_imports() => {
            "The operator retracted it as wrongly recorded.".to_owned()
        }
        _ if case.is_retracted => "The operator retracted it as wrongly imported.".to_owned(),
        Some(Rating::Yes) => format!("It kept to {terms}."),
        Some(Rating::AsStated) => format!("It kept to {terms}, but only as stated afterwards."),
        _ if case.folded.is_trial() && case.layout >= Layout::V6 => {
            "It is labelled as a trial, which is counted apart from real use.".to_owned()
        }
        _ if case.folded.is_trial() => {
            "It is labelled as a trial that took no effect, and so is not checked.".to_owned()
        }
        _ if case.has_withheld_approval && case.layout >= Layout::V5 => {
            "This file cannot show that, because it leaves out the model's approval and the roles \
             of staff."
                .to_owned()
        }
        _ if case.has_withheld_approval => {
            "This file cannot show that, because the model's approval names staff and is left out."
                .to_owned()
        }
        _ if open.is_empty() => "There is no decision to check.".to_owned(),
        _ => format!("The records do not show that {}.", open.join(", or that ")),
    };

    let stated = case.stated_violations.iter().map(|text| readable(text));
    answer.extend(
        stated.map(|sentence| format!("\nThe operator's own check found a violation: {sentence}.")),
    );

    let retracted = describe_findings(&case.retracted_violations).into_iter();
    answer.extend(retracted.map(|sentence| format!("\nIn the retracted records: {sentence}")));
    answer
}
