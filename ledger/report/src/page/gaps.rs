//! Lists, in plain words, what a report's records do not show.

use candor_records::judge::mandate::{Question, Rating};
use candor_records::judge::timeline::seconds;
use candor_records::record::layout::Layout;

use super::words::{claim, counted, readable, reason, truncate};
use crate::bundle::{Bundle, Completeness, Topic};
use crate::cases::{Case, Selection};

/// The characters of a reason that the first pages show.
pub(super) const REASON_CHARS_MAX: usize = 160;

/// Returns the gaps in the report as a whole.
pub(super) fn in_report(selection: &Selection<'_>) -> Vec<String> {
    let bundle = selection.bundle;
    let mut gaps = Vec::new();
    if let Completeness::Missing(gap) = bundle.completeness {
        let reason = gap.reason();
        gaps.push(format!(
            "This report has no proof that it lists every case: {reason}."
        ));
    }
    if selection.ends_early() && bundle.layout() >= Layout::V4 {
        gaps.push(format!(
            "The period had not ended when this report was made. It covers only the time up to {}.",
            seconds(selection.as_of)
        ));
    }
    if let older @ 1.. = bundle.withheld.older_cases {
        let older = counted(older, "older case");
        gaps.push(format!(
            "It leaves out {older} for lack of room. No figure counts them."
        ));
    }

    if let Some(expired) = &selection.expired
        && (expired.rating().is_some() || bundle.scope.person.is_some())
    {
        gaps.push(format!(
            "{}. No other figure counts them.",
            expired.describe()
        ));
    }

    let omissions = bundle
        .unverified
        .remarks
        .iter()
        .filter(|remark| remark.topic == Topic::Omission);
    gaps.extend(omissions.map(|remark| as_stated(bundle, &remark.text)));
    gaps
}

/// Marks a sentence that the entries do not prove.
pub(super) fn as_stated(bundle: &Bundle, text: &str) -> String {
    match bundle.issued {
        Some(_) => format!(
            "{text} (Stated by {}.)",
            bundle.operator().trim_end_matches('.')
        ),
        None => format!("{text} (Not verified.)"),
    }
}

/// Returns the gaps in the cases, each with its most frequent reason.
pub(super) fn in_cases(selection: &Selection<'_>) -> Vec<String> {
    let mut gaps = Vec::new();
    for question in Question::ALL
        .into_iter()
        .filter(|question| question.is_binding())
    {
        let Some(figures) = selection.figures.question(question) else {
            continue;
        };
        let reasons = &figures.open_reasons;
        let Some((usual, _)) = reasons.top.first() else {
            continue;
        };

        let cases = counted(reasons.total, "case");
        let claim = claim(question);
        let lead = if reasons.has_overflowed {
            "For example"
        } else if reasons.distinct > 1 {
            "Most often"
        } else {
            "Reason"
        };
        let usual = truncate(&readable(usual), REASON_CHARS_MAX);
        gaps.push(format!(
            "In {cases}, the records do not show that {claim}. {lead}: {usual}."
        ));
    }

    if let stated @ 1.. = selection.count(Rating::AsStated) {
        let cause = if selection.bundle.layout() < Layout::V3 {
            "Their records or approvals were logged later than the events, so the dates and the \
             order rest on the operator's word."
        } else if selection.bundle.layout() >= Layout::V4 {
            "Their records were logged late or replace retracted ones, or nobody independent \
             supplied a review, an evaluation or a document. They rest on the operator's word."
        } else {
            "Their records were logged later than the events, or nobody independent supplied a \
             review, an evaluation or a document. They rest on the operator's word."
        };
        let cases = counted(stated, "case");
        gaps.push(format!(
            "{cases} kept to the terms only as stated afterwards. {cause}"
        ));
    }

    if let unjudged @ 1.. = selection.figures.unjudged {
        let cases = counted(unjudged, "case");
        gaps.push(format!(
            "{cases} had no decision or model call that could be checked."
        ));
    }
    gaps
}

/// Returns why the records do not settle a question, if they do not.
pub(super) fn open_reason(case: &Case<'_>, question: Question) -> Option<String> {
    let judgement = case.judgement.as_ref()?;
    if judgement.rating_of(question) != Rating::NotEvidenced {
        return None;
    }

    let open = judgement
        .findings
        .iter()
        .filter(|finding| finding.question == question)
        .find(|finding| finding.rating() == Rating::NotEvidenced);
    Some(open.map_or_else(|| "the records are left out".to_owned(), reason))
}
