//! L9: no result is served after it expires, and none is reported as expired too early.
//!
//! It uses the harness's monotonic clock, regardless of the nodes' clocks; the plan's
//! `clock_error_ms` bounds the drift from the ledger's time. A result expires no later than the
//! last completion of a set of that output plus its TTL, and no earlier than the set's invocation
//! plus its TTL. A reinstated result keeps its old expiry time, so a miss is never called early if
//! a reinstatement may lie between it and the set, nor if a refresh or a retirement may.
//! `ledger_order` checks exact expiry by the
//! ledger's time. To detect skewed clocks, the times of acknowledged entries must also stay within
//! the drift bound. Runs in O(n log n).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::describe;
use super::prefix_max::PrefixMax;
use super::{CheckResult, Findings, Run};
use crate::history::{Invocation, Miss, OpResult, Operation, Outcome};

/// The checker's name in results.
pub(super) const NAME: &str = "ttl";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    let error_ns = run.plan.clock_error_ms.saturating_mul(1_000_000);
    let mut keys: BTreeMap<&str, KeyHistory<'_>> = BTreeMap::new();
    for operation in &run.merged {
        if let Some(key) = operation.invocation.key() {
            keys.entry(key).or_default().add(operation);
        }
    }

    for operation in run.all() {
        let (Some(key), Some(response)) = (operation.invocation.key(), operation.response()) else {
            continue;
        };

        let history = keys.entry(key).or_default();
        match &response.result {
            OpResult::Hit { output, .. } => {
                findings.count_item();
                if let Some(message) = history.late_hit(operation, output, error_ns) {
                    findings.violated(format!("{}: {message}", describe::operation(operation)));
                }
            }
            OpResult::Missed(Miss::Expired) => history.missed.push(operation),
            _ => {}
        }
    }

    for history in keys.values_mut() {
        history.check_early_misses(error_ns, &mut findings);
    }
    check_clock_drift(run, error_ns, &mut findings);
    findings.finish(NAME, "hits and expired misses")
}

/// Checks the drift of the ledger's time. Each entry was timestamped between its invocation and
/// completion. The harness's clock has another origin, so only the spread between the largest and
/// smallest offset is known.
fn check_clock_drift(run: &Run, error_ns: u64, findings: &mut Findings) {
    let mut ahead: Option<(i128, &Operation)> = None;
    let mut behind: Option<(i128, &Operation)> = None;
    for operation in run
        .merged
        .iter()
        .filter(|op| op.invocation.f().makes_entry())
    {
        let time_us = operation.response().and_then(|response| response.time_us);
        let (Some(time_us), Some(completed)) = (time_us, operation.completed_ns) else {
            continue;
        };

        let time = i128::from(time_us) * 1_000;
        let min = time - i128::from(completed);
        let max = time - i128::from(operation.invoked_ns);
        if ahead.is_none_or(|(before, _)| before < min) {
            ahead = Some((min, operation));
        }
        if behind.is_none_or(|(before, _)| before > max) {
            behind = Some((max, operation));
        }
    }

    if let (Some((min, first)), Some((max, last))) = (ahead, behind) {
        findings.require(min - max <= i128::from(error_ns), || {
            let first = describe::operation(first);
            let last = describe::operation(last);
            format!(
                "the ledger's time is {} ms further at {first} than at {last}",
                (min - max) / 1_000_000
            )
        });
    }
}

/// The operations on one key, indexed by time.
#[derive(Default)]
struct KeyHistory<'a> {
    sets: Vec<Write>,
    /// By output: the latest expiry time, ignoring drift, indexed by its set's invocation time.
    deadlines: BTreeMap<&'a str, PrefixMax<u64>>,
    /// The invocation times of acknowledged sets, indexed by completion time.
    done: PrefixMax<u64>,
    /// The completion times of the operations that may make a result expired before its time,
    /// indexed by invocation time.
    shortened: PrefixMax<u64>,
    /// The misses with the reason `expired`.
    missed: Vec<&'a Operation>,
}

/// A set that created or renewed a result, or may have.
struct Write {
    ttl_ns: u64,
    invoked_at: u64,
    /// The completion time, or `u64::MAX` if the outcome is unknown.
    completed_ns: u64,
}

impl<'a> KeyHistory<'a> {
    fn add(&mut self, operation: &'a Operation) {
        let invoked_at = operation.invoked_ns;
        let completed_ns = match &operation.outcome {
            Outcome::Failed(_) => return,
            Outcome::Unknown(_) => u64::MAX,
            Outcome::Ok(_) => operation.completed_ns.unwrap_or(u64::MAX),
        };

        match (
            &operation.invocation,
            operation.response().map(|response| &response.result),
        ) {
            (Invocation::Set { output, ttl_ms, .. }, None | Some(OpResult::Written { .. })) => {
                let ttl_ns = ttl_ms.saturating_mul(1_000_000);
                let deadlines = self.deadlines.entry(output).or_default();
                deadlines.put(invoked_at, completed_ns.saturating_add(ttl_ns));
                if completed_ns < u64::MAX {
                    self.done.put(completed_ns, invoked_at);
                }

                self.sets.push(Write {
                    ttl_ns,
                    invoked_at,
                    completed_ns,
                });
            }
            (Invocation::Reinstate { .. }, None | Some(OpResult::Reinstated { .. })) => {
                self.shortened.put(invoked_at, completed_ns);
            }
            (invocation, None | Some(OpResult::Superseded)) if invocation.ends_without_bar() => {
                self.shortened.put(invoked_at, completed_ns);
            }
            _ => {}
        }
    }

    /// Reports a hit that was invoked after every possible expiry time of its output.
    fn late_hit(&self, hit: &Operation, output: &str, error_ns: u64) -> Option<String> {
        let completed_ns = hit.completed_ns.unwrap_or(u64::MAX);
        // `cache_validity` reports a hit without any set.
        let last = self.deadlines.get(output)?.upto(completed_ns)?;
        let last = last.saturating_add(error_ns);

        let description = || {
            format!(
                "its deadline was {} ms at the latest",
                describe::millis(last)
            )
        };
        (last < hit.invoked_ns).then(description)
    }

    /// Reports expired misses that completed before the earliest applicable expiry time: that of
    /// the last set completed before the miss was invoked, or of any set that may have followed it.
    fn check_early_misses(&mut self, error_ns: u64, findings: &mut Findings) {
        let done = &self.done;
        let last = |miss: &Operation| done.before(miss.invoked_ns);
        self.missed.sort_by_key(|miss| Reverse(last(miss)));
        self.sets.sort_by_key(|set| Reverse(set.completed_ns));
        let mut sets = self.sets.iter().peekable();

        // The shortest TTL of those sets, indexed by invocation time.
        let mut shortest: PrefixMax<Reverse<u64>> = PrefixMax::default();
        for miss in &self.missed {
            findings.count_item();
            let Some(last) = last(miss) else { continue };
            while let Some(set) = sets.next_if(|set| set.completed_ns >= last) {
                shortest.put(set.invoked_at, Reverse(set.ttl_ns));
            }

            let completed_ns = miss.completed_ns.unwrap_or(u64::MAX);
            let Some(Reverse(ttl_ns)) = shortest.upto(completed_ns) else {
                continue;
            };

            let first = last.saturating_add(ttl_ns).saturating_sub(error_ns);
            let may_be_shortened = self.shortened.upto(completed_ns) >= Some(last);
            findings.require(completed_ns >= first || may_be_shortened, || {
                let miss = describe::operation(miss);
                let first = describe::millis(first);
                format!("{miss}: its deadline was {first} ms at the earliest")
            });
        }
    }
}
