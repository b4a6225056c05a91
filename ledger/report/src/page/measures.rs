//! The tests of fairness and drift that a report lists.

use candor_ledger::time::Micros;
use candor_records::judge::findings::{Action, Kind, Step};
use candor_records::record::layout::Layout;

use crate::bundle::{Remark, Topic};
use crate::cases::Selection;

/// Returns the producer's results, and then each recorded failure on which they are silent.
pub(super) fn all(selection: &Selection<'_>) -> Vec<Remark> {
    let bundle = selection.bundle;
    let mut tests = bundle.unverified.remarks.clone();
    tests.retain(|remark| [Topic::Fairness, Topic::Drift].contains(&remark.topic));
    if bundle.layout() < Layout::V4 || !bundle.scope.is_period() {
        return tests;
    }

    let is_layout_5 = bundle.layout() >= Layout::V5;
    for (model, entries) in &selection.lifecycles {
        let scope = &bundle.scope;
        let is_selected = scope.model.iter().all(|name| *name == model.name)
            && scope
                .version
                .iter()
                .all(|version| *version == model.version);
        if !is_selected {
            continue;
        }

        for step in entries.iter().filter_map(|entry| Step::of(entry)) {
            let topic = match step.kind {
                Kind::Fairness => Topic::Fairness,
                Kind::Drift if is_layout_5 => Topic::Drift,
                _ => continue,
            };

            // From layout 5 on, a later pass does not take the place of a recorded failure.
            let is_listed = tests.iter().any(|test| {
                test.finding == step.finding && (!is_layout_5 || test.is_met == Some(false))
            });
            if step.action != Action::Raise || is_listed || !is_in_period(&step, selection) {
                continue;
            }

            let name = bundle.display_name(&model.name);
            let version = bundle.display_name(&model.version);
            let result = format!("{name} {version}: {}", step.summary.unwrap_or_default());
            let mut test = Remark::new(
                topic,
                format!("{name}, version {version}"),
                result,
                Some(false),
            );
            test.finding = step.finding;
            tests.push(test);
        }
    }
    tests
}

/// A test without a month covers all time up to its recording.
fn is_in_period(step: &Step, selection: &Selection<'_>) -> bool {
    let start = *selection.period.start();
    let Some(tested) = &step.month else {
        return start <= step.time;
    };

    let month = |time: Micros| -> String {
        let local = selection.local(time.min(selection.as_of));
        local.to_string().chars().take("YYYY-MM".len()).collect()
    };
    (month(start)..=month(*selection.period.end())).contains(tested)
}

/// Returns the tests on one topic.
pub(super) fn on(selection: &Selection<'_>, topic: Topic) -> Vec<Remark> {
    let mut tests = all(selection);
    tests.retain(|test| test.topic == topic);
    tests
}
