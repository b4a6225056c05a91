//! L9: no hit returns an output that was never stored, or that was invalidated before the lookup
//! began.
//!
//! Uses only the history and runs in O(n log n), so it still applies when `wgl` exceeds its budget.
//! A hit is invalid if any of these holds:
//!
//! - No possibly successful set of that output was invoked before the hit completed.
//! - A revocation of it completed before the hit was invoked, and no reinstatement can lie between
//!   them: each one completed before that revocation was invoked, or was invoked after the hit.
//! - A refresh of its key or a retirement of its model completed earlier, and likewise no set or
//!   reinstatement of the output can lie between them.
//! - Another supersession of its key completed earlier. That is permanent.
//! - Its checkpoint does not cover its write. A node only returns values that are sealed.
//!
//! The check is sound, because each case is impossible in every order. `ttl` checks expiry.

use std::collections::BTreeMap;

use super::describe;
use super::prefix_max::PrefixMax;
use super::{CheckResult, Findings, Run};
use crate::history::{Invocation, OpResult, Operation, Outcome};

/// The checker's name in results.
pub(super) const NAME: &str = "cache_validity";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    let mut keys: BTreeMap<&str, KeyHistory<'_>> = BTreeMap::new();
    for operation in &run.merged {
        if let Some(key) = operation.invocation.key() {
            keys.entry(key).or_default().add(operation);
        }
    }

    for operation in run.all() {
        let Some((key, output)) = served(operation) else {
            continue;
        };
        findings.count_item();
        let message = keys
            .get(key)
            .and_then(|history| history.violation(operation, output));
        if let Some(message) = message {
            findings.violated(format!("{}: {message}", describe::operation(operation)));
        }
    }
    findings.finish(NAME, "values served")
}

fn served(operation: &Operation) -> Option<(&str, &str)> {
    match &operation.response()?.result {
        OpResult::Hit { output, .. } => Some((operation.invocation.key()?, output)),
        _ => None,
    }
}

/// The operations on one key, indexed by time.
#[derive(Default)]
struct KeyHistory<'a> {
    /// By output: the earliest invocation of a set.
    set: BTreeMap<&'a str, u64>,
    /// By output: the invocation times of acknowledged revocations, indexed by completion time.
    revoked: BTreeMap<&'a str, PrefixMax<u64>>,
    /// By output: the completion times of possibly successful reinstatements, indexed by invocation
    /// time.
    reinstated: BTreeMap<&'a str, PrefixMax<u64>>,
    /// Likewise, of possibly successful sets.
    stored: BTreeMap<&'a str, PrefixMax<u64>>,
    /// The invocation times of acknowledged refreshes and retirements, indexed by completion time.
    ended: PrefixMax<u64>,
    /// The earliest completion of a supersession.
    superseded: Option<u64>,
}

impl<'a> KeyHistory<'a> {
    fn add(&mut self, operation: &'a Operation) {
        let invoked = operation.invoked_ns;
        let completed = operation.completed_ns;
        if matches!(operation.outcome, Outcome::Failed(_)) {
            return;
        }

        let result = operation.response().map(|response| &response.result);
        // An unknown operation may take effect at any time.
        let ended = result.and(completed).unwrap_or(u64::MAX);
        match (&operation.invocation, result) {
            (Invocation::Set { output, .. }, None | Some(OpResult::Written { .. })) => {
                let first = self.set.entry(output).or_insert(invoked);
                *first = invoked.min(*first);
                self.stored.entry(output).or_default().put(invoked, ended);
            }
            (Invocation::Revoke { output, .. }, Some(OpResult::Revoked { .. })) => {
                self.revoked.entry(output).or_default().put(ended, invoked);
            }
            (Invocation::Reinstate { output, .. }, None | Some(OpResult::Reinstated { .. })) => {
                self.reinstated
                    .entry(output)
                    .or_default()
                    .put(invoked, ended);
            }
            (invocation, Some(OpResult::Superseded)) if invocation.ends_without_bar() => {
                self.ended.put(ended, invoked);
            }
            (Invocation::Supersede { .. }, Some(OpResult::Superseded)) => {
                let first = [self.superseded, completed].into_iter().flatten().min();
                self.superseded = first;
            }
            _ => {}
        }
    }

    /// Returns the reason why this hit is impossible, if it is.
    fn violation(&self, hit: &Operation, output: &str) -> Option<String> {
        let invoked_at = hit.invoked_ns;
        let completed_at = hit.completed_ns.unwrap_or(u64::MAX);

        if self
            .set
            .get(output)
            .is_none_or(|first| *first > completed_at)
        {
            return Some("this output was never stored".to_owned());
        }
        if let Some(ended) = self.superseded.filter(|ended| *ended < invoked_at) {
            return Some(format!(
                "its key was superseded, acknowledged at {} ms",
                describe::millis(ended)
            ));
        }

        // The revocation invoked last is the hardest to undo.
        let revoked = self
            .revoked
            .get(output)
            .and_then(|revocations| revocations.before(invoked_at));
        let reinstated = self
            .reinstated
            .get(output)
            .and_then(|reinstatements| reinstatements.upto(completed_at));
        if let Some(since) = revoked
            && reinstated < Some(since)
        {
            return Some(format!(
                "it was revoked by an operation that was invoked at {} ms and completed earlier",
                describe::millis(since)
            ));
        }

        let stored = self
            .stored
            .get(output)
            .and_then(|sets| sets.upto(completed_at));
        if let Some(since) = self.ended.before(invoked_at)
            && stored.max(reinstated) < Some(since)
        {
            return Some(format!(
                "it was ended by an operation that was invoked at {} ms and completed earlier",
                describe::millis(since)
            ));
        }
        uncovered(hit)
    }
}

fn uncovered(hit: &Operation) -> Option<String> {
    let response = hit.response()?;
    match (&response.result, response.size) {
        (OpResult::Hit { write_seq, .. }, Some(size)) if *write_seq >= size => Some(format!(
            "its write {write_seq} is not covered by the checkpoint of size {size}"
        )),
        _ => None,
    }
}
