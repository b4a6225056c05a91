//! L1, L8, L12: the ledger's order is a valid linearization of the history.
//!
//! The check has three parts, each O(n log n), so millions of operations take seconds:
//!
//! 1. Every response matches its entry.
//! 2. Every entry is allowed by the model of a result at that point in the ledger. The model is
//!    independent, because the product's rules would agree with their own bugs.
//! 3. An operation that completed before another was invoked precedes it in the ledger.
//!
//! Together they prove strict serializability for the ledger's order, and `chain` shows that all
//! nodes have that order. The verdict is unknown if the ledger has entries that the model does not
//! cover: operations on models that several keys may have, and result-only fingerprints.

use std::collections::BTreeMap;

use super::describe::{self, brief};
use super::model::{ResultModel, Status, agrees};
use super::record::Record;
use super::{CheckResult, Findings, Run};
use crate::history::{F, Invocation, OpResult, Operation, Outcome, Response};

/// The checker's name in results.
pub(super) const NAME: &str = "ledger_order";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    compare_responses(run, &mut findings);
    replay(run.ledger(), &mut findings);
    check_real_time_order(run, &mut findings);
    findings.finish(NAME, "responses")
}

fn compare_responses(run: &Run, findings: &mut Findings) {
    let ledger = run.ledger();
    for operation in run.all() {
        let Some(response) = operation.response() else {
            continue;
        };
        if !operation.invocation.f().makes_entry() {
            continue;
        }

        findings.count_item();
        let record = usize::try_from(response.seq)
            .ok()
            .and_then(|at| ledger.get(at));
        let message = match record {
            None => Some("there is no such entry: lost".to_owned()),
            Some(record) => difference(operation, response, record),
        };
        if let Some(message) = message {
            let description = describe::operation(operation);
            findings.violated(format!(
                "entry {} of {description}: {message}",
                response.seq
            ));
        }
    }
}

/// Describes how an entry differs from the response that refers to it.
fn difference(operation: &Operation, response: &Response, record: &Record) -> Option<String> {
    let id = response.request.as_deref();
    if id.is_some() && record.request() != id {
        return Some("it belongs to another request".to_owned());
    }
    let Some(result) = record.result() else {
        return Some(format!("it is a `{}`", record.op()));
    };
    if !record.is_of(&operation.invocation) {
        return Some(format!("it records another operation: {}", record.line));
    }

    if !matches_entry(&response.result, &result) {
        return Some(format!("it records {}", describe::op_result(&result)));
    }
    if response.time_us.is_some() && response.time_us != record.time_us() {
        return Some("it has another time".to_owned());
    }
    None
}

fn matches_entry(response: &OpResult, recorded: &OpResult) -> bool {
    match (response, recorded) {
        // An entry has no renewal flag. Its version implies it, and the replay checks that.
        (
            OpResult::Written {
                version,
                expires_us,
                ..
            },
            OpResult::Written {
                version: recorded_version,
                expires_us: recorded_expires,
                ..
            },
        ) => version == recorded_version && expires_us == recorded_expires,
        _ => response == recorded,
    }
}

/// A result's model, with the times and sequence numbers that only the ledger has.
#[derive(Default)]
struct TrackedResult {
    model: ResultModel,
    /// The expiry time and latest write of each version.
    written: BTreeMap<u64, (u64, u64)>,
    /// The retirement of its model, while the log still owes the result an entry for that.
    cause: Option<u64>,
}

fn replay(ledger: &[Record], findings: &mut Findings) {
    let mut models: BTreeMap<String, TrackedResult> = BTreeMap::new();
    for (seq, record) in (0_u64..).zip(ledger) {
        if record.is_of_expiry_workload() {
            continue;
        }

        let op = record.op();
        let is_shared_model = op == "model.supersede" && record.own_model().is_none();
        if is_shared_model || record.body_str("pattern") == Some("result-only") {
            findings.inconclusive(format!(
                "entry {seq}: `{op}` is not modelled (model operation or result-only)"
            ));
            return;
        }

        let Some(key) = record.key() else { continue };
        if op == "cache.expire" {
            let tracked = models.entry(key).or_default();
            if let Some(message) = tracked.expire(record) {
                findings.violated(format!("entry {seq}: {message}"));
            }
            continue;
        }
        if let Some(cause) = record.body_int("cause") {
            let owed = models.entry(key).or_default().cause.take();
            findings.require(owed == Some(cause), || {
                format!("entry {seq}: entry {cause} did not leave this result to be ended")
            });
            continue;
        }
        if op.starts_with("ledger.") || op == "cache.read_as_of" || op == "cache.verify" {
            continue;
        }

        let (Some(invocation), Some(result)) = (record.invocation(), record.result()) else {
            findings.inconclusive(format!("entry {seq}: `{op}` is not understood"));
            return;
        };
        if let Some(message) = apply_entry(&mut models, seq, record, &invocation, &result) {
            findings.violated(format!(
                "entry {seq}, `{op}` of `{}`: {message}",
                brief(&key)
            ));
        }
    }
}

/// Applies an entry to the models. Returns a description if it is invalid.
fn apply_entry(
    models: &mut BTreeMap<String, TrackedResult>,
    seq: u64,
    record: &Record,
    invocation: &Invocation,
    result: &OpResult,
) -> Option<String> {
    let key = invocation.key()?.to_owned();
    let now_us = record.time_us()?;
    let successor_error = match invocation {
        Invocation::Supersede { successor, .. } => successor_error(models, &key, successor),
        _ => None,
    };

    let tracked = models.entry(key).or_default();
    match (invocation, result) {
        (Invocation::RetireModel { .. }, OpResult::Superseded) => {
            tracked.cause = (tracked.model.status == Status::Active).then_some(seq);
        }
        (Invocation::ReinstateModel { .. }, _) if tracked.cause.is_some() => {
            return Some("its result has not been ended yet".to_owned());
        }
        _ => {}
    }

    let current = tracked.state_at(now_us);
    let before = current.describe();
    let (expected, after) = current.decide(invocation, successor_error);

    // Expiry alone leaves no trace in the ledger; only a lookup or a change that observes it does.
    // After any other operation, the log may still expire the result itself.
    let is_refresh = *result == OpResult::Superseded && invocation.f() == F::Supersede;
    if invocation.f() == F::Get || is_refresh || after != current {
        tracked.model = after;
    }

    // A result that is reinstated after its deadline is never in service again.
    if matches!(result, OpResult::Reinstated { .. }) {
        tracked.model = tracked.state_at(now_us);
    }

    // An entry has no renewal flag, so the comparison takes the model's.
    let recorded = match (result, &expected) {
        (
            OpResult::Written {
                version,
                expires_us,
                ..
            },
            OpResult::Written { renewed, .. },
        ) => {
            tracked.written.insert(*version, (*expires_us, seq));
            OpResult::Written {
                version: *version,
                renewed: *renewed,
                expires_us: *expires_us,
            }
        }
        _ => result.clone(),
    };
    if !agrees(&expected, &recorded) {
        let expected = describe::op_result(&expected);
        let result = describe::op_result(result);
        return Some(format!(
            "it records {result}, but the result is {before}: {expected}"
        ));
    }

    match result {
        OpResult::Hit { write_seq, .. } if tracked.write_seq() != Some(*write_seq) => Some(
            format!("its write is {:?}, not {write_seq}", tracked.write_seq()),
        ),
        _ => None,
    }
}

/// Returns the reason why `successor` cannot replace `key`, if any.
fn successor_error(
    models: &BTreeMap<String, TrackedResult>,
    key: &str,
    successor: &str,
) -> Option<&'static str> {
    const CHAIN_LEN_MAX: usize = 64;
    let mut current = successor;
    for step in 0..CHAIN_LEN_MAX {
        if current == key {
            return Some("successor_circular");
        }
        match models.get(current).map(|tracked| &tracked.model.status) {
            None | Some(Status::Absent) if step == 0 => return Some("successor_absent"),
            Some(Status::Superseded(next)) => current = next,
            _ => return None,
        }
    }
    Some("successor_chain_too_long")
}

impl TrackedResult {
    fn deadline_us(&self) -> Option<u64> {
        self.written
            .get(&self.model.version)
            .map(|(deadline, _)| *deadline)
    }

    fn write_seq(&self) -> Option<u64> {
        self.written.get(&self.model.version).map(|(_, seq)| *seq)
    }

    /// Returns the state that an operation at this time sees.
    fn state_at(&self, now_us: u64) -> ResultModel {
        let overdue = self
            .deadline_us()
            .is_some_and(|deadline| deadline <= now_us);
        match self.model.expired() {
            Some(expired) if overdue => expired,
            _ => self.model.clone(),
        }
    }

    fn expire(&mut self, record: &Record) -> Option<String> {
        let due = self.deadline_us() <= record.time_us() && self.deadline_us().is_some();
        match self.model.expired() {
            Some(_) if !due => Some("it expires before its deadline".to_owned()),
            Some(_) if self.write_seq() != record.body_int("write_seq") => {
                Some("it refers to another write".to_owned())
            }
            Some(expired) => {
                self.model = expired;
                None
            }
            None => Some(format!(
                "it expires a result that is {}",
                self.model.describe()
            )),
        }
    }
}

/// Checks real-time order. Sweeps the operations by invocation, tracking the highest sequence
/// number completed so far. A retried operation counts from its first attempt; an unknown one is
/// placed at its ID's entry, if there is one.
fn check_real_time_order(run: &Run, findings: &mut Findings) {
    let ids = positions(run.ledger());
    let recording = run
        .merged
        .iter()
        .filter(|op| op.invocation.f().makes_entry());
    let position = |op: &Operation| match &op.outcome {
        Outcome::Ok(response) => Some(response.seq),
        Outcome::Unknown(_) => ids.get(op.request()?).copied(),
        Outcome::Failed(_) => None,
    };

    let mut ends: Vec<(u64, u64, u64)> = recording
        .clone()
        .filter_map(|op| Some((op.completed_ns?, op.response()?.seq, op.index)))
        .collect();
    ends.sort_unstable();

    let mut ends = ends.into_iter().peekable();
    let mut greatest = None;
    let mut greatest_index = 0;
    for operation in recording {
        while let Some((_, seq, index)) =
            ends.next_if(|(completed, _, _)| *completed < operation.invoked_ns)
        {
            if Some(seq) > greatest {
                greatest = Some(seq);
                greatest_index = index;
            }
        }

        if let Some(position) = position(operation).filter(|position| Some(*position) <= greatest) {
            findings.violated(format!(
                "{} is at {position}, although [{greatest_index}] completed earlier at {}",
                describe::operation(operation),
                greatest.unwrap_or_default()
            ));
        }
    }
}

/// Maps each request ID to the sequence number of its first change.
fn positions(ledger: &[Record]) -> BTreeMap<&str, u64> {
    let mut positions = BTreeMap::new();
    for (seq, record) in (0_u64..)
        .zip(ledger)
        .filter(|(_, record)| record.is_change())
    {
        if let Some(id) = record.request() {
            positions.entry(id).or_insert(seq);
        }
    }
    positions
}
