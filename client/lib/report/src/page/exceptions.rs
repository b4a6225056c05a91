//! Everything that went wrong, with what was done about it.

use candor_records::findings::{Action, Kind, Life, Step, basis_of, violations};
use candor_records::mandate::Finding;
use candor_records::retraction;
use candor_records::view::Record;

use super::html::{Html, NOT_VERIFIED, cell};
use super::words::{breach, counted, day, number, reason};
use crate::bundle::{Remark, Topic};
use crate::cases::{Case, Selection};

/// The most rows in a table of exceptions. The annex has the answer for every case.
const ROWS_MAX: usize = 500;

/// A case that broke the terms of its model's approval.
pub(super) struct Violation<'s> {
    pub(super) case: &'s Case<'s>,
    pub(super) findings: Vec<&'s Finding>,
    pub(super) response: Response,
}

/// The recorded response to a finding.
pub(super) struct Response {
    /// The action that closed it.
    pub(super) closed_by: Option<Action>,
    pub(super) text: String,
}

impl<'s> Violation<'s> {
    pub(super) fn all(selection: &'s Selection<'_>) -> Vec<Self> {
        selection.cases.iter().filter_map(Self::of).collect()
    }

    pub(super) fn of(case: &'s Case<'_>) -> Option<Self> {
        let judgement = case.judgement.as_ref()?;
        let basis = basis_of(judgement)?;
        let steps = case.entries.iter().filter_map(|entry| Step::of(entry));
        let steps: Vec<_> = steps.filter(|it| it.kind == Kind::Violation).collect();
        Some(Self {
            case,
            findings: violations(judgement).collect(),
            response: Response::of(&Life::of(&steps, &basis)),
        })
    }
}

impl Response {
    fn of(life: &Life<'_>) -> Self {
        let dated = |step: &Step| format!("On {}, {step}.", day(step.time));
        let mut text = match (life.closed_by, life.outdated, life.owner) {
            (Some(step), ..) => dated(step),
            (_, Some(step), _) => format!("Open again, after a further violation. {}", dated(step)),
            (.., Some(_)) => "Still open.".to_owned(),
            _ => "Still open: no resolution is recorded.".to_owned(),
        };
        text.extend(life.owner.map(|owner| format!(" Owner: {owner}.")));
        Self {
            closed_by: life.closed_by.map(|step| step.action),
            text,
        }
    }

    /// Returns the response to failed fairness or to drift, which is recorded under the model.
    pub(super) fn to(remark: &Remark, selection: &Selection<'_>) -> Self {
        let entries = selection.lifecycles.values().flatten();
        let steps = entries.filter_map(|entry| Step::of(entry));
        let steps: Vec<_> = steps.filter(|it| it.finding == remark.finding).collect();
        Self::of(&Life::of(&steps, ""))
    }
}

/// Returns whether a remark reports failed fairness or drift.
pub(super) fn is_failed_test(remark: &Remark) -> bool {
    [Topic::Fairness, Topic::Drift].contains(&remark.topic) && remark.is_met == Some(false)
}

/// Describes findings in sentences.
pub(super) fn described<'f>(findings: impl IntoIterator<Item = &'f Finding>) -> Vec<String> {
    let describe = |it: &Finding| format!("{}: {}.", breach(it.question), reason(it));
    let mut sentences: Vec<_> = findings.into_iter().map(describe).collect();
    sentences.dedup();
    sentences
}

pub(super) fn write(page: &mut Html, selection: &Selection<'_>, violations: &[Violation<'_>]) {
    let retracted = selection.cases.iter().filter(|it| !it.retracted.is_empty());
    let retracted: Vec<_> = retracted.collect();
    let tests = selection.bundle.unverified.remarks.iter();
    let tests: Vec<_> = tests.filter(|it| is_failed_test(it)).collect();
    if violations.is_empty() && retracted.is_empty() && tests.is_empty() {
        return;
    }

    page.line("<section class=\"exceptions\">\n<h2 class=\"part\">Exceptions</h2>");
    let rows = violations.iter().map(|it| {
        let wrong = lines(&described(it.findings.iter().copied()));
        vec![named(it.case), wrong, cell(&it.response.text)]
    });
    let columns = ["Case", "What went wrong", "What was done"];
    table(page, ("Violations", ""), &columns, rows);
    let rows = tests.iter().map(|it| {
        let response = Response::to(it, selection).text;
        vec![cell(&it.title), cell(&it.text), cell(&response)]
    });
    let columns = ["Model", "Result", "What was done"];
    table(page, ("Fairness and drift", NOT_VERIFIED), &columns, rows);

    let columns = ["Case", "Retraction", "Violations in the retracted records"];
    let rows = retracted.iter().map(|case| retraction_row(case));
    table(page, ("Retracted records", ""), &columns, rows);
    page.line("</section>");
}

fn table(
    page: &mut Html,
    (title, mark): (&str, &str),
    columns: &[&str],
    rows: impl ExactSizeIterator<Item = Vec<String>>,
) {
    let total = rows.len();
    if total == 0 {
        return;
    }

    page.line(format_args!("<h3>{title} {mark}</h3>"));
    page.table(title, columns, rows.take(ROWS_MAX));
    if total > ROWS_MAX {
        let total = number(total);
        let remark =
            format!("These are the first {ROWS_MAX} of {total}. The annex lists all cases.");
        page.text("p class=\"quiet\"", &remark);
    }
}

fn retraction_row(case: &Case<'_>) -> Vec<String> {
    let describe = |it: Record<'_>| {
        let code = it.text("reason_code").unwrap_or("none given");
        let day = day(it.entry.time);
        let actor = &it.entry.actor;
        format!("On {day}, by {actor}; reason: {code}.")
    };
    let mut how = vec![format!("{}.", counted(case.retracted.len(), "record"))];
    how.extend(
        case.records()
            .filter(|it| it.is(retraction::KIND))
            .map(describe),
    );

    let wrong = match described(&case.retracted_violations).as_slice() {
        [] => "None".to_owned(),
        sentences => lines(sentences),
    };
    vec![named(case), cell(&how.join(" ")), wrong]
}

/// Returns the markup that identifies a case.
fn named(case: &Case<'_>) -> String {
    let record = case.main_record();
    let result = record.and_then(|it| it.text("prediction"));
    let mut parts = vec![case.id.to_owned()];
    parts.extend(record.map(|it| day(it.occurred())));
    parts.extend(result.map(|it| format!("result: {it}")));
    lines(&parts)
}

fn lines(texts: &[String]) -> String {
    let cells: Vec<_> = texts.iter().map(|it| cell(it)).collect();
    cells.join("<br>")
}
