//! Everything that went wrong, with what was done about it.

use candor_ledger::time::Micros;
use candor_records::judge::findings::{Action, FindingState, Kind, Step, basis_of, violations};
use candor_records::judge::mandate::Finding;
use candor_records::record::layout::Layout;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;

use super::html::{Html, cell};
use super::words::{breach, counted, day, number, reason};
use super::{measures, totals};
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
        selection.cases.iter().filter_map(Self::from_case).collect()
    }

    pub(super) fn from_case(case: &'s Case<'_>) -> Option<Self> {
        let judgement = case.judgement.as_ref()?;
        let own_steps = case.entries.iter().filter_map(|entry| Step::of(entry));
        let (steps, basis) = match &case.shared_finding {
            Some(shared) => shared.clone(),
            None => (own_steps.collect(), basis_of(judgement)?),
        };
        let (void, steps): (Vec<_>, Vec<_>) = steps
            .into_iter()
            .filter(|step| step.kind == Kind::Violation)
            .partition(|step| case.void_steps.contains(&step.seq));

        let state = FindingState::of(&steps, &basis);
        let mut response = Response::from_state(&state, |time| case.local(time));
        if response.closed_by.is_none()
            && let Some(step) = void.last()
        {
            response.text = format!(
                "Still open. On {}, {step}, but made the decision or lacked the role.",
                day(case.local(step.time))
            );
        }
        Some(Self {
            case,
            findings: violations(judgement).collect(),
            response,
        })
    }
}

impl Response {
    fn from_state(state: &FindingState<'_>, local: impl Fn(Micros) -> Micros) -> Self {
        let dated = |step: &Step| format!("On {}, {step}.", day(local(step.time)));
        let mut text = match (state.closed_by, state.outdated, state.owner) {
            (Some(step), ..) => dated(step),
            (_, Some(step), _) => format!("Open again, after a further violation. {}", dated(step)),
            (.., Some(_)) => "Still open.".to_owned(),
            _ => "Still open: no resolution is recorded.".to_owned(),
        };
        if let Some(owner) = state.owner {
            text = format!("{text} Owner: {owner}.");
        }

        Self {
            closed_by: state.closed_by.map(|step| step.action),
            text,
        }
    }

    /// Returns the response to failed fairness or to drift, which is recorded under the model.
    pub(super) fn for_remark(remark: &Remark, selection: &Selection<'_>) -> Self {
        let layout = selection.bundle.layout();
        let approvals = selection.approvals(layout);
        let steps: Vec<_> = selection
            .lifecycles
            .values()
            .flatten()
            .filter_map(|entry| Step::of(entry))
            .filter(|step| step.finding == remark.finding)
            .filter(|step| layout < Layout::V7 || step.counts(&approvals, &[]))
            .collect();
        Self::from_state(&FindingState::of(&steps, ""), |time| selection.local(time))
    }
}

/// Returns whether a remark reports failed fairness or drift.
pub(super) fn is_failed_test(remark: &Remark) -> bool {
    [Topic::Fairness, Topic::Drift].contains(&remark.topic) && remark.is_met == Some(false)
}

/// Describes findings in sentences.
pub(super) fn describe_findings<'f>(
    findings: impl IntoIterator<Item = &'f Finding>,
) -> Vec<String> {
    let describe =
        |finding: &Finding| format!("{}: {}.", breach(finding.question), reason(finding));
    let mut sentences: Vec<_> = findings.into_iter().map(describe).collect();
    sentences.dedup();
    sentences
}

pub(super) fn write(page: &mut Html, selection: &Selection<'_>, violations: &[Violation<'_>]) {
    let retracted: Vec<_> = selection
        .cases
        .iter()
        .filter(|case| !case.retracted.is_empty())
        .collect();
    let mut tests = measures::all(selection);
    tests.retain(is_failed_test);
    let has_strays = !totals::groups(selection).is_empty();
    if violations.is_empty() && retracted.is_empty() && tests.is_empty() && !has_strays {
        return;
    }

    page.line("<section class=\"exceptions\">\n<h2 class=\"part\">Exceptions</h2>");
    let rows = violations.iter().map(|violation| {
        let breaches = multiline_cell(&describe_findings(violation.findings.iter().copied()));
        vec![
            case_cell(violation.case),
            breaches,
            cell(&violation.response.text),
        ]
    });
    let columns = ["Case", "What went wrong", "What was done"];
    write_table(page, "Violations", "", &columns, rows);
    note_further_cases(page, selection.figures.violations.all, violations.len());
    totals::write_table(page, selection);

    let rows = tests.iter().map(|remark| {
        let response = Response::for_remark(remark, selection).text;
        vec![cell(&remark.title), cell(&remark.text), cell(&response)]
    });
    let columns = ["Model", "Result", "What was done"];
    write_table(page, "Fairness and drift", &page.stated(), &columns, rows);

    let columns = ["Case", "Retraction", "Violations in the retracted records"];
    let rows = retracted.iter().map(|case| retraction_row(case));
    write_table(page, "Retracted records", "", &columns, rows);
    note_further_cases(page, selection.figures.retractions.cases, retracted.len());
    page.line("</section>");
}

fn write_table(
    page: &mut Html,
    title: &str,
    badge: &str,
    columns: &[&str],
    rows: impl ExactSizeIterator<Item = Vec<String>>,
) {
    let total = rows.len();
    if total == 0 {
        return;
    }

    page.line(format_args!("<h3>{title} {badge}</h3>"));
    page.table(title, columns, rows.take(ROWS_MAX));
    if total > ROWS_MAX {
        let total = number(total);
        let remark =
            format!("These are the first {ROWS_MAX} of {total}. The annex lists all cases.");
        page.text("p class=\"quiet\"", &remark);
    }
}

/// Says that the page has only some of the cases, if it does.
pub(super) fn note_further_cases(page: &mut Html, total: usize, shown: usize) {
    if shown < total {
        let remark = format!(
            "These are {} of {}. The case file has all of them.",
            number(shown),
            number(total)
        );
        page.text("p class=\"quiet\"", &remark);
    }
}

fn retraction_row(case: &Case<'_>) -> Vec<String> {
    let describe = |record: Record<'_>| {
        let code = record.get(field::REASON_CODE).unwrap_or("none given");
        let day = day(case.local(record.entry.time));
        let actor = &record.entry.actor;
        format!("On {day}, by {actor}; reason: {code}.")
    };
    let mut summary = vec![format!("{}.", counted(case.retracted.len(), "record"))];
    summary.extend(
        case.records()
            .filter(|record| record.is_a(RecordKind::ImportRetraction))
            .map(describe),
    );

    let breaches = match describe_findings(&case.retracted_violations).as_slice() {
        [] => "None".to_owned(),
        sentences => multiline_cell(sentences),
    };
    vec![case_cell(case), cell(&summary.join(" ")), breaches]
}

/// Returns the markup that identifies a case.
fn case_cell(case: &Case<'_>) -> String {
    let mut parts = vec![case.id.to_owned()];
    if let Some(record) = case.main_record() {
        parts.push(day(case.local(record.occurred())));
        let result = if case.layout < Layout::V3 {
            record.get(field::PREDICTION.text()).map(str::to_owned)
        } else {
            case.folded.ending()
        };
        if let Some(result) = result {
            parts.push(format!("result: {result}"));
        }
    }
    multiline_cell(&parts)
}

fn multiline_cell(texts: &[String]) -> String {
    let cells: Vec<_> = texts.iter().map(|text| cell(text)).collect();
    cells.join("<br>")
}
