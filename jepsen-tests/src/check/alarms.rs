//! Checks that no error occurred that faults of machines, networks or clocks cannot explain.
//!
//! The SDK hides invalid proofs, contradictory statements and node bugs from its caller, so no
//! other checker would see them. If another node then responded correctly, they are not even in the
//! history, so each client also reports the endpoints that it could not verify.

use super::describe;
use super::{CheckResult, Findings, Run};
use crate::history::{Outcome, is_alarm};

/// The checker's name in results.
pub(super) const NAME: &str = "alarms";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    for operation in run.all() {
        findings.count_item();
        if let Outcome::Failed(failure) | Outcome::Unknown(Some(failure)) = &operation.outcome {
            findings.require(!is_alarm(&failure.error), || describe::operation(operation));
        }
    }

    for blamed in &run.blamed {
        let responses = blamed.answers;
        let last = &blamed.last;
        let endpoint = blamed.endpoint.as_deref().unwrap_or("an endpoint");
        findings.violated(format!(
            "{endpoint} returned {responses} unverifiable responses; the last: {last}"
        ));
    }
    findings.finish(NAME, "operations")
}
