//! The opening of a report on a period or a case, from layout 5 on. Its first page has the answer, a
//! few figures, a chart, the terms, what went wrong, and a line to sign. Laws and method follow.
//!
//! No mandate or failure is left out to save room, so a troubled period can take a second sheet.

use candor_ledger::entry::Entry;
use candor_records::judge::mandate::Rating;
use candor_records::record::layout::Layout;

use super::case_names::{is_hexadecimal, without_ids};
use super::exceptions::Violation;
use super::front::{self, section};
use super::html::{Html, Text};
use super::words::{NAME_CHARS_MAX, day, number, truncate};
use super::{cache, decisions, gaps, headline, incidents, mandates, timelines, totals};
use crate::cases::Selection;
use crate::issuer::DEFAULT_ACTOR;

/// The most bars of a chart of models.
const BARS_MAX: usize = 4;

pub(super) fn write(page: &mut Html, selection: &Selection<'_>, violations: &[Violation<'_>]) {
    page.line("<div class=\"front\">\n<div class=\"overview\">");
    write_first_page(page, selection, violations);
    page.line("</div>\n<h2 class=\"part\">Details, laws and method</h2>");
    write_details(page, selection);
    page.line("</div>");
}

fn write_first_page(page: &mut Html, selection: &Selection<'_>, violations: &[Violation<'_>]) {
    let gaps = [
        gaps::in_report(selection),
        cache::uses(selection.bundle),
        gaps::in_cases(selection),
    ]
    .concat();
    let introduction = format!(
        "From a tamper-evident log of automated decisions, as it stood on {}. A case is one decision \
         or conversation. Each is checked against the terms on which the operator approved its AI model.",
        day(selection.local(selection.as_of))
    );
    page.text("p class=\"quiet\"", &introduction);
    let is_on_one_case = selection.leads_with_its_case();
    if is_on_one_case {
        for ending in selection
            .cases
            .iter()
            .filter_map(|case| case.folded.ending())
        {
            page.text("p class=\"answer\"", &format!("Result: {ending}."));
        }
    }
    headline::write(page, selection, !gaps.is_empty());

    if is_on_one_case {
        write_own_case(page, selection);
    } else {
        let is_all_trials = selection.figures.cases == selection.figures.trials.cases;
        if selection.figures.cases > 1 && !(is_all_trials && page.layout >= Layout::V6) {
            write_figures(page, selection);
        }
        section(page, "What was decided", |page| {
            write_results(page, selection);
        });
    }
    if !selection.figures.mandates.is_empty() {
        section(page, "The terms that applied", |page| {
            mandates::write(page, selection);
        });
    }
    section(
        page,
        "What went wrong, and what was done about it",
        |page| {
            let mut failures = incidents::failures(selection);
            failures.extend(cache::revocations(selection));
            if !failures.is_empty() {
                write_items(page, &failures);
            }
            front::write_violations(page, selection, violations);
        },
    );
    for (title, items) in [
        ("What is not evidenced", gaps),
        ("Also worth knowing", incidents::notes(selection)),
    ] {
        if !items.is_empty() {
            section(page, title, |page| write_items(page, &items));
        }
    }

    page.line("<div class=\"signature\">");
    write_origin(page, selection);
    page.line("<p class=\"lines\"><span>Name and position</span> <span>Date</span> <span>Signature</span></p>\n</div>");
}

fn write_items(page: &mut Html, items: &[String]) {
    if page.layout < Layout::V6 {
        return page.list(items);
    }
    let items: Vec<_> = items.iter().map(|item| without_ids(item)).collect();
    page.list(&items);
}

/// Writes what was said in the case of a report on one, and what followed.
fn write_own_case(page: &mut Html, selection: &Selection<'_>) {
    for case in &selection.cases {
        if case.contents.transcript.is_some() {
            section(page, "What was said", |page| {
                timelines::write_conversation(page, &case.contents, &case.entries, case.layout);
            });
        }
    }

    let outcomes = selection.figures.outcomes.describe();
    if !outcomes.is_empty() {
        section(page, "What followed", |page| page.text("p", &outcomes));
    }
}

/// Says who the report is from, and under whose name the ledger has recorded it.
pub(super) fn write_origin(page: &mut Html, selection: &Selection<'_>) {
    front::write_issuer(page, selection);
    let Some(entry) = selection.bundle.issue_entry() else {
        return;
    };

    let describe = |entry: &Entry| {
        let when = day(selection.local(entry.time));
        if page.layout >= Layout::V6 && entry.actor == DEFAULT_ACTOR {
            format!("on {when}")
        } else {
            format!("on {when}, under the name {}", entry.actor)
        }
    };
    let text = match selection.bundle.first_issue_entry() {
        Some(first) => format!(
            "The log recorded this report {}. Its proofs were renewed {}.",
            describe(&first),
            describe(&entry)
        ),
        None => format!("The log recorded this report {}.", describe(&entry)),
    };
    page.text("p", &text);
}

fn write_figures(page: &mut Html, selection: &Selection<'_>) {
    let figures = &selection.figures;
    let kept = selection.count(Rating::Yes);
    let broke = figures.violations.all;
    let mut cases = figures.cases;
    if page.layout >= Layout::V6 {
        // As in the headline, which names those apart.
        cases = cases.saturating_sub(figures.trials.cases.saturating_add(figures.unanswered));
    }

    let mut tiles = vec![
        (cases, "cases"),
        (kept, "kept to the terms"),
        (broke, "broke the terms"),
    ];
    if let others @ 1.. = cases.saturating_sub(kept.saturating_add(broke)) {
        tiles.push((others, "unsettled or not judged"));
    }
    tiles.push((figures.decisions.reviewed, "reviewed by a person"));
    tiles.push((figures.decisions.overridden, "changed by the reviewer"));

    page.line("<div class=\"tiles\">");
    for (count, label) in tiles {
        page.line(format_args!("<p><b>{}</b> {label}</p>", number(count)));
    }
    page.line("</div>");
}

fn write_results(page: &mut Html, selection: &Selection<'_>) {
    let figures = &selection.figures;
    let results = &figures.decisions.results;
    let ending = decisions::describe_endings(selection);
    if figures.decisions.cases == 0 {
        page.text("p", "No case counts in this report.");
    } else if figures.cases == 1 && !ending.is_empty() {
        page.text("p", &format!("Result: {ending}."));
    } else if results.total == 0 || results.has_overflowed {
        write_chart(
            page,
            "Cases of the most used models",
            &bars_of_models(selection),
        );
    } else {
        let mut bars = results.top.clone();
        let mut cases = figures.decisions.cases;
        if page.layout >= Layout::V6 {
            bars.clone_from(&figures.decisions.charted_results);
            cases = cases.saturating_sub(figures.unanswered);
        }
        let listed = bars
            .iter()
            .map(|(_, count)| *count)
            .fold(0, usize::saturating_add);
        bars.push((
            "other results".to_owned(),
            results.total.saturating_sub(listed),
        ));
        bars.push((
            "no result, as in a conversation".to_owned(),
            cases.saturating_sub(results.total.saturating_add(figures.decisions.set_aside)),
        ));
        bars.push((
            "set aside by a reviewer".to_owned(),
            figures.decisions.set_aside,
        ));
        write_chart(page, "Cases by their result, after any review", &bars);
    }

    match figures.outcomes.describe().as_str() {
        "" if results.total == 0 => {}
        "" => page.text("p", "What followed is not recorded."),
        outcomes => page.text(
            "p",
            &format!("What followed, where it is recorded (one outcome a case). {outcomes}"),
        ),
    }
}

fn bars_of_models(selection: &Selection<'_>) -> Vec<(String, usize)> {
    let shown = |name| truncate(&selection.bundle.display_name(name), NAME_CHARS_MAX);
    let mut bars = Vec::new();
    for ((name, version), cases) in selection.figures.cases_by_model.iter().take(BARS_MAX) {
        let label = match version {
            Some(version) => format!("{}, version {}", shown(name), shown(version)),
            None => shown(name),
        };
        bars.push((label, *cases));
    }
    bars
}

/// Draws a bar for each count above 0. The labels and numbers are text, so it reads without the bars.
fn write_chart(page: &mut Html, caption: &str, bars: &[(String, usize)]) {
    let longest = bars.iter().map(|(_, count)| *count).max().unwrap_or(0);
    page.line(format_args!(
        "<figure class=\"chart\">\n<figcaption>{caption}</figcaption>"
    ));
    for (label, count) in bars.iter().filter(|(_, count)| *count > 0) {
        // A browser's verifier has 32 bits, and must draw the same.
        let wide = |count: usize| u128::try_from(count).unwrap_or(0);
        let percent = (wide(*count) * 85).div_ceil(wide(longest));
        page.line(format_args!(
            "<span>{}</span> <span><i style=\"width: {percent}%\"></i> {}</span>",
            Text(label),
            number(*count)
        ));
    }
    page.line("</figure>");
}

fn write_details(page: &mut Html, selection: &Selection<'_>) {
    let stated = page.stated();
    section(page, "The system", |page| {
        front::write_models(page, selection);
    });
    section(page, "The cases", |page| decisions::write(page, selection));
    section(page, "Is anything left out?", |page| {
        if let Some(events) = &selection.totals {
            totals::write(page, selection, events);
        }
        if page.layout >= Layout::V6 {
            let mut with_ids =
                [gaps::in_report(selection), incidents::failures(selection)].concat();
            with_ids.retain(|item| is_hexadecimal(item));
            if !with_ids.is_empty() {
                page.list(&with_ids);
            }
        }
        let always = "The log cannot show a decision that was never recorded, or that what a record \
             says is true.";
        page.text("p", always);
    });

    if selection.bundle.scope.is_period() {
        section(page, &format!("Fairness and drift {stated}"), |page| {
            front::write_fairness_and_drift(page, selection);
        });
    }
    section(page, &format!("What the laws ask {stated}"), |page| {
        front::write_laws(page, selection);
    });
    front::write_how_to_check(page, selection);
}
