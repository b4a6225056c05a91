//! Checks that the run did what was planned. A run in which nothing could go wrong proves nothing.

use std::collections::BTreeMap;

use super::faults::ActiveFaults;
use super::{CheckResult, Findings, Run};
use crate::history::{EventKind, F};

/// The checker's name in results.
pub(super) const NAME: &str = "coverage";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    let demands = &run.plan.demands;
    let mut ok = 0;
    let mut by_function = BTreeMap::<F, u64>::new();
    for operation in run.all().iter().filter(|op| op.response().is_some()) {
        findings.count_item();
        ok += 1;
        *by_function.entry(operation.invocation.f()).or_default() += 1;
    }

    let mut require_responses = |label: &str, required: u64, actual: u64| {
        findings.require(actual >= required, || {
            format!("{actual} responses {label}, but the plan requires {required}")
        });
    };
    require_responses("in total", demands.ok, ok);
    for f in F::ALL {
        let got = by_function.get(&f).copied().unwrap_or_default();
        require_responses(&format!("to `{}`", f.as_str()), demands.of(f), got);
    }

    let during = during(run);
    for (fault, min) in &demands.ok_during {
        let got = during.get(&Some(fault.as_str()));
        let got = got.map(|by_function| by_function.values().sum::<u64>());
        match got {
            None => findings.violated(format!("fault `{fault}` never happened")),
            Some(got) => findings.require(got >= *min, || {
                format!("{got} responses during `{fault}`, but the plan requires {min}")
            }),
        }
    }

    if demands.ok == 0 {
        findings.inconclusive("the plan requires nothing".to_owned());
    }
    let unknown = |name: &&String| !F::ALL.iter().any(|f| f.as_str() == **name);
    if let Some(name) = demands.ok_of.keys().find(unknown) {
        findings.inconclusive(format!(
            "the plan requires `{name}`, which is not an operation"
        ));
    }
    findings.finish(NAME, "responses")
}

/// Counts the successful operations invoked during each fault, by function. `None` means that no
/// fault was active.
pub(super) fn during(run: &Run) -> BTreeMap<Option<&str>, BTreeMap<F, u64>> {
    let mut active = ActiveFaults::default();
    let mut responses: BTreeMap<Option<&str>, BTreeMap<F, u64>> = BTreeMap::new();
    let acknowledged: BTreeMap<u64, F> = run
        .all()
        .iter()
        .filter(|op| op.response().is_some())
        .map(|op| (op.index, op.invocation.f()))
        .collect();

    for event in &run.history.events {
        if let EventKind::Fault(fault) = &event.kind {
            active.apply(fault);
            responses.entry(Some(&fault.name)).or_default();
        } else if let Some(f) = acknowledged.get(&event.index) {
            let mut names: Vec<Option<&str>> = active.names().map(Some).collect();
            if names.is_empty() {
                names.push(None);
            }
            for name in names {
                *responses.entry(name).or_default().entry(*f).or_default() += 1;
            }
        }
    }
    responses
}
