//! The part of a report on a period that accounts for all of the period's events.

use candor_ledger::time::Micros;

use super::html::{Html, cell};
use super::words::{ITEMS_MAX, counted, day, number};
use crate::cases::Selection;
use crate::strays::{EventTotals, StrayGroup};

/// States the counts in one sentence.
pub(crate) fn sentence(totals: &EventTotals) -> String {
    let verb = |count: usize, singular: &str, plural: &str| {
        let verb = if count == 1 { singular } else { plural };
        format!("{} {verb}", number(count))
    };
    format!(
        "The period has {}{}: {} in this report, {} to other scopes, and {}.",
        if totals.is_counted { "" } else { "at least " },
        counted(totals.total(), "event"),
        verb(totals.here, "is", "are"),
        verb(totals.other_scopes, "belongs", "belong"),
        verb(
            totals.unplaced,
            "is unlabelled, rejected or nearly matches",
            "are unlabelled, rejected or nearly match"
        ),
    )
}

/// Returns the sentences that keep a report's headline from being green.
pub(crate) fn objections(totals: &EventTotals) -> Vec<String> {
    let mut sentences = Vec::new();
    if totals.unplaced > 0 {
        let events = counted(totals.unplaced, "further event");
        sentences.push(format!("{events} may belong in this report."));
    }
    if totals.breaches > 0 {
        let cases = counted(totals.breaches, "case");
        sentences.push(format!(
            "{cases} that it leaves out broke the terms of an approval."
        ));
    }
    if !totals.is_counted {
        sentences.push("Not all of the period's events were counted.".to_owned());
    }
    sentences
}

/// Writes the counts, the largest causes of strays, and whose word each count is.
pub(super) fn write(page: &mut Html, selection: &Selection<'_>, totals: &EventTotals) {
    page.text("p", &sentence(totals));

    let open: Vec<_> = groups(selection)
        .iter()
        .filter(|group| group.resolution.is_none())
        .collect();
    let describe = |group: &&StrayGroup| {
        let events = counted(group.count.total(), "event");
        format!("{events} {}.", describe_cause(group))
    };
    let mut items: Vec<_> = open.iter().take(ITEMS_MAX).map(describe).collect();
    if let Some(more @ 1..) = open.len().checked_sub(ITEMS_MAX) {
        let more = counted(more, "further cause");
        items.push(format!("The exceptions list {more}."));
    }
    if totals.unaccounted > 0 {
        let events = counted(totals.unaccounted, "event");
        items.push(format!(
            "{events} that the log has, and that the operator does not account for."
        ));
    }
    if totals.resolved > 0 {
        items.push(format!(
            "Among those of other scopes: {} in doubt until the finding was closed. The exceptions \
             say by whom.",
            counted(totals.resolved, "event")
        ));
    }
    if !items.is_empty() {
        page.list(&items);
    }

    let proof = match totals.proved {
        Some(proved) => format!(
            "Proved: the events in this report, and that the log has {} with a date in the \
             period. The operator's word: how the others divide, and any rejected, misfiled or \
             earlier-dated records, which that number lacks.",
            counted(proved, "event")
        ),
        None => "Only the events in this report can be checked. The other counts are the \
             operator's word."
            .to_owned(),
    };
    let note = format!("An event is a decision, a call or an agent's run. {proof}");
    page.text("p class=\"quiet\"", &note);
}

/// Writes every cause of strays, as a part of the exceptions.
pub(super) fn write_table(page: &mut Html, selection: &Selection<'_>) {
    if groups(selection).is_empty() {
        return;
    }

    let rows = groups(selection).iter().map(|group| {
        let response = match &group.resolution {
            Some(step) => {
                let day = day(selection.local(Micros(step.time).min(Micros::MAX)));
                format!("On {day}, {} (entry {}).", step.text, step.entry)
            }
            None if group.finding.is_empty() => "Still open.".to_owned(),
            None => format!(
                "Still open: nobody independent has closed the finding {}.",
                group.finding
            ),
        };
        vec![
            number(group.count.total()),
            cell(&describe_cause(group)),
            cell(&response),
        ]
    });

    let title = "Events that are unlabelled, rejected or nearly match";
    page.line(format_args!("<h3>{title} {}</h3>", page.stated()));
    page.table(title, &["Events", "Cause", "What was done"], rows);
}

pub(super) fn groups<'b>(selection: &Selection<'b>) -> &'b [StrayGroup] {
    match &selection.bundle.unverified.events {
        Some(counts) if selection.totals.is_some() => &counts.strays,
        _ => &[],
    }
}

fn describe_cause(group: &StrayGroup) -> String {
    let reason = group.reason.in_words();
    if group.names.is_empty() {
        return reason.to_owned();
    }
    format!("{reason} ({})", group.names)
}
