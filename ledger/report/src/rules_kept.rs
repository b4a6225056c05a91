//! Says in everyday words whether a report's cases kept the rules, and why not.

use candor_ledger::escape::escaped;
use candor_ledger::internal::quoted;
use candor_records::judge::mandate::Rating;

use crate::cases::{Case, Selection};
use crate::page;

/// The two lines of a verdict on the rules.
#[derive(Clone, Debug, Default)]
pub(crate) struct RulesKept {
    /// The answer about all cases, with a reason unless it is "yes".
    pub(crate) verdict: String,
    /// How many cases have each answer.
    pub(crate) counts: String,
}

impl RulesKept {
    /// Words the answer `rating`. `provisos` say how far it holds.
    pub(crate) fn new(selection: &Selection<'_>, rating: Rating, provisos: &str) -> Self {
        let lead = match rating {
            Rating::Yes => "Yes",
            Rating::AsStated => "Only by what was stated afterwards",
            Rating::No => "No",
            _ => "Not shown",
        };
        let reason = reason(selection, rating).map(|reason| format!(": {reason}"));
        Self {
            verdict: format!("{lead}{provisos}{}", reason.unwrap_or_default()),
            counts: counts(selection),
        }
    }
}

fn reason(selection: &Selection<'_>, rating: Rating) -> Option<String> {
    if rating == Rating::Yes {
        return None;
    }

    let mut cases = selection.cases.iter();
    if let Some(case) = cases.find(|case| case.governed() == Some(rating)) {
        let reason = escaped(reason_in(case, rating)?);
        let id = quoted(case.id);
        return Some(
            match (selection.figures.all_cases, selection.count(rating)) {
                (1, _) => reason.to_string(),
                (_, count @ 2..) => format!("in {count} cases, such as {id}: {reason}"),
                _ => format!("in {id}, {reason}"),
            },
        );
    }

    let unapproved = page::cache::count_unapproved(selection.bundle);
    Some(match (unapproved, rating) {
        (Some(calls), _) => calls,
        _ if selection.figures.all_cases == 0 && selection.expired.is_none() => {
            "it has no case".to_owned()
        }
        (None, Rating::No) => "cases that have expired broke them".to_owned(),
        (None, Rating::AsStated) => "records were retracted, or have expired".to_owned(),
        (None, _) => "not everything in its scope could be judged".to_owned(),
    })
}

fn reason_in<'c>(case: &'c Case<'_>, rating: Rating) -> Option<&'c str> {
    let mut findings = case.judgement.iter().flat_map(|judged| &judged.findings);
    let found = findings.find(|found| found.question.is_binding() && found.rating() == rating);
    let stated = case.stated_violations.first().copied();
    found.map(|found| found.reason.as_str()).or(stated)
}

fn counts(selection: &Selection<'_>) -> String {
    let figures = &selection.figures;
    let counts = [
        (selection.count(Rating::No), "broke the rules"),
        (
            selection.count(Rating::NotEvidenced),
            "not shown either way",
        ),
        (
            selection.count(Rating::AsStated),
            "kept them as stated afterwards",
        ),
        (selection.count(Rating::Yes), "kept the rules"),
        (figures.retractions.whole_cases, "retracted"),
        (figures.trials.cases, "labelled shadow or staging"),
        (
            figures.unanswered.saturating_add(figures.unjudged),
            "with nothing to judge",
        ),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let counts: Vec<_> = counts
        .map(|(count, label)| format!("{count} {label}"))
        .collect();

    let mut clauses = Vec::new();
    if !counts.is_empty() {
        clauses.push(format!("Cases: {}", counts.join(", ")));
    }
    clauses.extend(selection.retractions());
    clauses.extend(page::cache::count_unapproved(selection.bundle));
    clauses.join("; ")
}
