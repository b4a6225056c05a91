//! L18, L19: every call completes in time, and the cluster recovers after the last fault.
//!
//! A call may take its timeout plus one second. A change must be acknowledged within the plan's
//! bound after the last fault ends or, without faults, after the history begins.

use super::describe;
use super::faults::ActiveFaults;
use super::{CheckResult, Findings, Run};
use crate::history::{EventKind, Outcome};

/// The checker's name in results.
pub(super) const NAME: &str = "liveness";

/// The time allowed beyond a call's timeout, for detecting it and for scheduling.
const GRACE_MS: u64 = 1_000;

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    for operation in run.all() {
        findings.count_item();
        let millis = run.plan.timeout_ms.saturating_add(GRACE_MS);
        let allowed_ns = millis.saturating_mul(1_000_000);
        let duration_ns = operation.completed_ns.map(|at| at - operation.invoked_ns);
        findings.require(
            duration_ns.is_some_and(|duration_ns| duration_ns <= allowed_ns),
            || format!("{}: not within {millis} ms", describe::operation(operation)),
        );

        if let Outcome::Failed(failure) | Outcome::Unknown(Some(failure)) = &operation.outcome {
            findings.require(!failure.error.is_empty(), || {
                format!("{}: has no error code", describe::operation(operation))
            });
        }
    }

    check_recovery(run, &mut findings);
    findings.finish(NAME, "operations")
}

fn check_recovery(run: &Run, findings: &mut Findings) {
    let mut active = ActiveFaults::default();
    let first = run.history.events.first();
    let mut healed_ns = first.map_or(0, |event| event.time_ns);
    for event in &run.history.events {
        let EventKind::Fault(fault) = &event.kind else {
            continue;
        };
        healed_ns = event.time_ns;
        active.apply(fault);
    }

    let active: Vec<&str> = active.names().collect();
    if !active.is_empty() {
        findings.inconclusive(format!("faults {active:?} never ended"));
        return;
    }

    let after = run.all().iter().filter(|op| op.invoked_ns >= healed_ns);
    let changes = after.filter(|op| op.invocation.f().is_change() && op.response().is_some());
    let first = changes.filter_map(|op| op.completed_ns).min();

    let bound_ns = run.plan.recovery_ms.saturating_mul(1_000_000);
    let bound_ns = bound_ns.saturating_add(healed_ns);
    findings.require(first.is_some_and(|first| first <= bound_ns), || {
        format!(
            "no change was acknowledged within {} ms of the last fault's end at {} ms",
            run.plan.recovery_ms,
            describe::millis(healed_ns)
        )
    });
}
