//! What the first page tells from layout 5 on, beside the violations. Closing a finding never removes it.

use candor_ledger::rules::HoldAction;
use candor_records::record::schema::field;
use candor_records::record::view::Record;

use super::case_names::{self, case_name};
use super::decisions::most_frequent;
use super::exceptions::{Response, is_failed_test};
use super::gaps::{REASON_CHARS_MAX, as_stated};
use super::measures;
use super::words::{counted, number, readable, truncate};
use crate::bundle::Topic;
use crate::cases::Selection;
use crate::figures::{Figures, Ranking};

impl Figures {
    pub(super) fn add_lifted_holds(&mut self, selection: &Selection<'_>) {
        let is_lift = |record: &Record<'_>| {
            let action = record.body.record.get(field::HOLD_ACTION.name());
            HoldAction::of(&record.body.kind, action) == Some(HoldAction::Lift)
        };
        let mut actors = Vec::new();
        let mut cases = Vec::new();
        for case in &selection.cases {
            for lift in case.records().filter(is_lift) {
                actors.push(lift.entry.actor.clone());
                cases.push(case_name(case));
            }
        }
        self.lifted_holds.extend_texts(actors.into_iter());
        self.released_cases.extend_texts(cases.into_iter());
    }
}

/// Names the first few of some cases, so that a reader can see if two lists share one.
fn name_cases(cases: &Ranking) -> String {
    let ids: Vec<_> = cases.top.iter().map(|(id, _)| id.as_str()).collect();
    let lead = if cases.distinct > ids.len() {
        "among them "
    } else {
        ""
    };
    format!("{lead}{}", ids.join(", "))
}

/// Lists every failed test, the harm, and the closed findings that no case shows.
pub(super) fn failures(selection: &Selection<'_>) -> Vec<String> {
    let bundle = selection.bundle;
    let mut items = Vec::new();
    for test in measures::all(selection)
        .iter()
        .filter(|test| is_failed_test(test))
    {
        let lead = match test.topic {
            Topic::Fairness => {
                "One group of people got the favourable result much less often than another"
            }
            _ => "The results moved away from those on which the model was tested",
        };
        let result = truncate(&readable(&test.text), 2 * REASON_CHARS_MAX);
        let response = Response::for_remark(test, selection).text;
        items.push(format!("{lead}. {} {response}", as_stated(bundle, &result)));
    }

    let harms = &selection.figures.outcomes.harms;
    if harms.total > 0 {
        items.push(format!(
            "Recorded harm, in {} ({}): {}.",
            counted(harms.total, "case"),
            name_cases(&selection.figures.outcomes.harmed_cases),
            most_frequent(harms)
        ));
    }

    let remarks = bundle.unverified.remarks.iter();
    let closed = remarks.filter(|remark| remark.topic == Topic::ClosedFinding);
    items.extend(closed.map(|remark| as_stated(bundle, &readable(&remark.text))));
    items
}

/// Lists what broke no term, but could change a reader's view of the period.
pub(super) fn notes(selection: &Selection<'_>) -> Vec<String> {
    let figures = &selection.figures;
    let mut items = Vec::new();
    let unconfirmed_cases = &figures.outcomes.unconfirmed_cases;
    if !unconfirmed_cases.is_empty() {
        items.push(format!(
            "In {}, a reviewer changed the result, and no outcome shows that this was carried out: {}.",
            counted(unconfirmed_cases.total, "case"),
            case_names::list(unconfirmed_cases)
        ));
    } else if let unconfirmed @ 1.. = figures.outcomes.unconfirmed_overrides {
        items.push(format!(
            "Changes by a reviewer that no outcome shows to be carried out: {}.",
            number(unconfirmed)
        ));
    }
    if let lifted @ 1.. = figures.lifted_holds.total {
        items.push(format!(
            "Legal holds (orders to keep records) that were lifted: {} ({}), by {}.",
            number(lifted),
            name_cases(&figures.released_cases),
            most_frequent(&figures.lifted_holds)
        ));
    }
    if !figures.trials.is_empty() {
        items.push(figures.trials.describe());
    }
    if selection.bundle.scope.is_period() {
        items.extend(describe_fairness(selection));
    }
    items
}

/// Says how far fairness was tested, unless a test failed.
fn describe_fairness(selection: &Selection<'_>) -> Option<String> {
    let tests = measures::on(selection, Topic::Fairness);
    let passed = tests
        .iter()
        .filter(|test| test.is_met == Some(true))
        .count();
    let all = counted(tests.len(), "test");
    let result = match tests.len() - passed {
        _ if tests.iter().any(is_failed_test) => return None,
        _ if tests.is_empty() => "no test is on record".to_owned(),
        0 => format!("{all} passed"),
        open => format!("none of {all} failed, but the data do not settle {open}"),
    };
    let text = format!("Fairness between groups of people: {result}.");
    Some(as_stated(selection.bundle, &text))
}
