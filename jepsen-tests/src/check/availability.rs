//! L22: a frozen node does not stop a client that has a short timeout.
//!
//! Other faults would excuse any failure, so this is observed after them, and is not in the history.

use std::time::Duration;

use super::{CheckResult, Findings};

/// The checker's name in results.
const NAME: &str = "availability";

/// The calls of a client that started at a frozen node.
#[derive(Clone, Debug, Default)]
pub struct FrozenCalls {
    /// The number that succeeded.
    pub successes: usize,
    /// The errors of the others.
    pub failures: Vec<String>,
    /// The time until the last success.
    pub took: Duration,
}

/// Checks the calls beside a frozen follower, and those beside a frozen leader, which must be
/// replaced within `recovery`.
pub fn check(follower: &FrozenCalls, leader: &FrozenCalls, recovery: Duration) -> CheckResult {
    let mut findings = Findings::default();
    for calls in [follower, leader] {
        (0..calls.successes + calls.failures.len()).for_each(|_| findings.count_item());
    }

    findings.require(
        follower.successes > 0 && follower.failures.len() <= 1,
        || format!("with a frozen follower: {follower:?}"),
    );
    findings.require(leader.successes > 0 && leader.took <= recovery, || {
        format!("with a frozen leader: {leader:?}")
    });
    findings.finish(NAME, "calls")
}
