//! The section "What was decided" of a report's first page.

use std::fmt::Display;

use candor_records::mandate::ReviewState;
use candor_records::review::Review;
use candor_records::schema::{Field, Json, field};
use candor_records::view::{Revision, value_text};

use super::accuracy;
use super::gaps::REASON_CHARS_MAX;
use super::html::Html;
use super::words::{
    ITEMS_MAX, NAME_CHARS_MAX, count_by_frequency, counted, days, join_first, number, truncate,
};
use crate::cases::{Case, Selection};

pub(super) fn write(page: &mut Html, selection: &Selection<'_>) {
    let cases: Vec<_> = selection.unretracted_cases().collect();
    let records: Vec<_> = cases.iter().filter_map(|case| case.main_record()).collect();
    if records.is_empty() {
        return page.text("p", "No case counts in this report.");
    }

    let texts = |field: Field<Json>| {
        let values = records.iter().filter_map(|record| record.get(field));
        most_frequent(values.map(|value| truncate(&value_text(value), NAME_CHARS_MAX)))
    };
    let dates = days(
        records
            .iter()
            .map(|record| selection.local(record.occurred())),
    );
    let mut facts = vec![
        ("Cases", format!("{}, dated {dates}", number(records.len()))),
        ("Category", texts(field::CATEGORY.raw())),
        ("Purpose", texts(field::PURPOSE.raw())),
    ];

    if selection.bundle.revision() < Revision::V3 {
        facts.push(("The model's results", texts(field::PREDICTION.raw())));
        facts.push(("Human review", describe_reviews(&cases)));
    } else {
        let predictions = cases.iter().filter_map(|case| case.prediction());
        facts.push(("The model's results", most_frequent(predictions)));
        facts.push((
            "Human review",
            describe_reviews(&cases) + &describe_awaiting(&cases),
        ));
        facts.push(("How it ended", describe_endings(&cases)));
        if selection.bundle.scope.is_period() {
            facts.push(("Accuracy", accuracy::describe(selection, &cases)));
        }
    }

    facts.retain(|(_, value)| !value.is_empty());
    page.facts(facts.iter().map(|(label, value)| (*label, &**value)));
}

/// Lists the most frequent values with their counts.
fn most_frequent(values: impl Iterator<Item = impl Ord + Display>) -> String {
    let counts: Vec<_> = count_by_frequency(values)
        .iter()
        .map(|(value, count)| {
            let value = truncate(&value.to_string(), NAME_CHARS_MAX);
            format!("{value} ({})", number(*count))
        })
        .collect();
    join_first(&counts, ITEMS_MAX)
}

fn describe_reviews(cases: &[&Case<'_>]) -> String {
    let mut reviewed: Vec<_> = cases.iter().map(|case| case.shown_reviews()).collect();
    reviewed.retain(|reviews| !reviews.is_empty());
    if reviewed.is_empty() {
        return "None is recorded.".to_owned();
    }

    let overridden = reviewed
        .iter()
        .filter(|reviews| reviews.iter().any(Review::is_override));
    let text = format!(
        "Recorded for {}. In {}, the reviewer changed or stopped the result.",
        counted(reviewed.len(), "case"),
        number(overridden.count())
    );

    let stated = reviewed
        .iter()
        .filter(|reviews| reviews.iter().all(Review::is_stated));
    match stated.count() {
        0 => text,
        stated => format!(
            "{text} In {}, only the decision's own record states the review.",
            number(stated)
        ),
    }
}

fn describe_awaiting(cases: &[&Case<'_>]) -> String {
    let awaiting = cases
        .iter()
        .filter(|case| case.review_state == Some(ReviewState::Awaiting));
    match awaiting.count() {
        0 => String::new(),
        awaiting => format!(
            " A required review is missing in {}.",
            counted(awaiting, "case")
        ),
    }
}

/// Returns one case's ending, or the results of several if reviewers changed any.
fn describe_endings(cases: &[&Case<'_>]) -> String {
    if let [case] = cases {
        return truncate(
            &case.folded.ending().unwrap_or_default(),
            2 * REASON_CHARS_MAX,
        );
    }

    let folded = || cases.iter().map(|case| &case.folded);
    if folded().all(|case| case.result() == case.prediction()) {
        return String::new();
    }

    let mut parts = vec![most_frequent(
        cases.iter().filter_map(|case| case.folded.result()),
    )];
    let set_aside = folded()
        .filter(|case| case.prediction().is_some() && case.result().is_none())
        .count();
    if set_aside > 0 {
        parts.push(format!("set aside by a reviewer ({})", number(set_aside)));
    }
    parts.retain(|part| !part.is_empty());
    parts.join("; ")
}
