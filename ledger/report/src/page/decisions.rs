//! The section "What was decided" of a report's first page.

use candor_ledger::time::Micros;
use candor_records::record::layout::Layout;

use super::accuracy;
use super::gaps::REASON_CHARS_MAX;
use super::html::Html;
use super::words::{counted, days, number, truncate};
use crate::cases::Selection;
use crate::figures::{Decisions, Ranking};

pub(super) fn write(page: &mut Html, selection: &Selection<'_>) {
    let decisions = &selection.figures.decisions;
    let Some((first, last)) = decisions.dates else {
        return page.text("p", "No case counts in this report.");
    };

    let dates = days(
        [first, last]
            .into_iter()
            .map(|time| Micros(time).min(Micros::MAX)),
    );
    let mut facts = vec![
        (
            "Cases",
            format!("{}, dated {dates}", number(decisions.cases)),
        ),
        ("Category", most_frequent(&decisions.categories)),
        ("Purpose", most_frequent(&decisions.purposes)),
        ("The model's results", most_frequent(&decisions.predictions)),
    ];
    if selection.bundle.layout() < Layout::V3 {
        facts.push(("Human review", describe_reviews(decisions)));
    } else {
        facts.push((
            "Human review",
            describe_reviews(decisions) + &describe_awaiting(decisions),
        ));
        let ending = if selection.bundle.layout() < Layout::V5 {
            "How it ended"
        } else {
            "Result after review"
        };
        facts.push((ending, describe_endings(selection)));
        if selection.bundle.scope.is_period() {
            facts.push(("Accuracy", accuracy::describe(selection)));
        }
    }

    facts.retain(|(_, value)| !value.is_empty());
    page.facts(facts.iter().map(|(label, value)| (*label, &**value)));
}

/// Lists the most frequent values with their counts.
pub(super) fn most_frequent(ranking: &Ranking) -> String {
    if ranking.has_overflowed {
        return "too many different ones to list".to_owned();
    }

    let top: Vec<_> = ranking
        .top
        .iter()
        .map(|(value, count)| format!("{value} ({})", number(*count)))
        .collect();
    match ranking.distinct.saturating_sub(top.len()) {
        0 => top.join(", "),
        more => format!("{} and {more} more", top.join(", ")),
    }
}

fn describe_reviews(decisions: &Decisions) -> String {
    if decisions.reviewed == 0 {
        return "None is recorded.".to_owned();
    }

    let text = format!(
        "Recorded for {}. In {}, the reviewer changed or stopped the result.",
        counted(decisions.reviewed, "case"),
        number(decisions.overridden)
    );
    match decisions.reviewed_as_stated {
        0 => text,
        stated => format!(
            "{text} In {}, only the decision's own record states the review.",
            number(stated)
        ),
    }
}

fn describe_awaiting(decisions: &Decisions) -> String {
    match decisions.awaiting_review {
        0 => String::new(),
        awaiting => format!(
            " A required review is missing in {}.",
            counted(awaiting, "case")
        ),
    }
}

/// Returns one case's ending, or the results of several if reviewers changed any.
pub(super) fn describe_endings(selection: &Selection<'_>) -> String {
    if selection.figures.cases == 1
        && let Some(case) = selection.unretracted_cases().next()
    {
        return truncate(
            &case.folded.ending().unwrap_or_default(),
            2 * REASON_CHARS_MAX,
        );
    }

    let decisions = &selection.figures.decisions;
    if decisions.changed == 0 {
        return String::new();
    }

    let mut parts = vec![most_frequent(&decisions.results)];
    if decisions.set_aside > 0 {
        parts.push(format!(
            "set aside by a reviewer ({})",
            number(decisions.set_aside)
        ));
    }
    parts.retain(|part| !part.is_empty());
    parts.join("; ")
}
