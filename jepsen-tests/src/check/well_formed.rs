//! Checks that processes and a nemesis could have produced the history.
//!
//! If the clients' events are malformed, the other checkers see no operations and report that there
//! was nothing to check.

use super::faults::ActiveFaults;
use super::{CheckResult, Findings, Run};
use crate::history::EventKind;

/// The checker's name in results.
pub(super) const NAME: &str = "well_formed";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    let mut active = ActiveFaults::default();
    for event in &run.history.events {
        findings.count_item();
        if let EventKind::Fault(fault) = &event.kind {
            findings.require(active.apply(fault), || {
                format!(
                    "event {}: fault `{}` of nodes {:?} stops but was not active",
                    event.index, fault.name, fault.nodes
                )
            });
        }
    }

    if let Err(malformed) = &run.operations {
        findings.violated(malformed.to_string());
    }
    findings.finish(NAME, "events")
}
