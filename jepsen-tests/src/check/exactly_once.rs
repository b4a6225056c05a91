//! L10, L11: a request takes effect once, and nothing takes effect without a request.
//!
//! 1. A change has one entry per request ID, and every response refers to that entry. A lookup has
//!    one entry per attempt. Every entry matches the operation sent with its ID, and backs no other
//!    operation.
//! 2. A failed call has no entry.
//! 3. Every entry that is not internal or an operator's belongs to a call by one of the run's
//!    actors. It is matched by ID or, because the SDK does not report the IDs of calls without a
//!    response, to an equal unknown call that was invoked earlier. Any remaining entries are
//!    phantoms.
//!
//! Not detected: a client that retries an uncertain change under a second ID while other equal
//! calls are unknown.

use std::collections::{BTreeMap, BTreeSet};

use super::describe;
use super::prefix_max::PrefixMax;
use super::record::Record;
use super::{CheckResult, Findings, Run};
use crate::history::{F, Invocation, Operation, Outcome};

/// The checker's name in results.
pub(super) const NAME: &str = "exactly_once";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    if run.operations.is_err() {
        return findings.finish(NAME, "entries");
    }

    let requests = requests(run, &mut findings);
    for (id, records) in &requests {
        check_single_effect(id, records, &mut findings);
    }

    check_responses(run.all(), &mut findings);
    check_distinct_entries(&run.merged, &mut findings);
    check_invocations(run.all(), &requests, &mut findings);
    check_failures(run.all(), &requests, &mut findings);
    check_phantoms(run.all(), &requests, &mut findings);
    findings.finish(NAME, "entries")
}

type Requests<'a> = BTreeMap<&'a str, Vec<&'a Record>>;

/// Groups the entries of the run's actors by request ID.
fn requests<'a>(run: &'a Run, findings: &mut Findings) -> Requests<'a> {
    let mut requests = Requests::new();
    for record in run.ledger() {
        if record.is_of_expiry_workload() {
            continue;
        }

        let actor = record.str("actor").unwrap_or_default();
        let op = record.op();
        let description = || format!("entry {:?}, `{op}` of `{actor}`", record.seq());
        if record.is_of_the_log() {
            let is_own = matches!(op, "ledger.genesis" | "ledger.seal" | "cache.expire")
                || op == "cache.supersede" && record.body_int("cause").is_some();
            findings.require(is_own, || {
                format!("{}: the log never appends this by itself", description())
            });
            continue;
        }

        if op.starts_with("ledger.") {
            continue;
        }

        findings.count_item();
        let is_known = run.plan.actors.iter().any(|known| known == actor);
        findings.require(is_known, || {
            format!("{}: the actor is not part of the run", description())
        });
        match record.request() {
            Some(id) => requests.entry(id).or_default().push(record),
            None => findings.violated(format!("{}: has no request ID", description())),
        }
    }
    requests
}

fn check_single_effect(id: &str, records: &[&Record], findings: &mut Findings) {
    let changes = records.iter().filter(|record| record.is_change()).count();
    let seqs = || {
        records
            .iter()
            .filter_map(|record| record.seq())
            .collect::<Vec<_>>()
    };
    findings.require(changes <= 1, || {
        format!(
            "request {id} took effect {changes} times, in entries {:?}",
            seqs()
        )
    });

    let mut distinct: Vec<_> = records
        .iter()
        .map(|record| record.invocation().as_ref().map(match_key))
        .collect();
    distinct.dedup();
    findings.require(distinct.len() == 1, || {
        format!(
            "request {id} was used for different operations, in entries {:?}",
            seqs()
        )
    });
}

/// Checks that all responses to a change with one ID refer to the same entry.
fn check_responses(all: &[Operation], findings: &mut Findings) {
    let mut first_by_key: BTreeMap<&str, &Operation> = BTreeMap::new();
    for operation in all.iter().filter(|op| op.invocation.f().is_change()) {
        let (Some(response), Some(id)) = (operation.response(), operation.request()) else {
            continue;
        };

        let first = *first_by_key.entry(id).or_insert(operation);
        let same = first
            .response()
            .is_some_and(|earlier| earlier.seq == response.seq);
        findings.require(same, || {
            let first = describe::operation(first);
            let second = describe::operation(operation);
            format!("one request, two entries: {first} and {second}")
        });
    }
}

/// Checks that no two operations share an entry.
fn check_distinct_entries(merged: &[Operation], findings: &mut Findings) {
    let mut first_by_key: BTreeMap<u64, &Operation> = BTreeMap::new();
    for operation in merged.iter().filter(|op| op.invocation.f().makes_entry()) {
        let Some(response) = operation.response() else {
            continue;
        };
        if let Some(first) = first_by_key.insert(response.seq, operation) {
            let first = describe::operation(first);
            let second = describe::operation(operation);
            findings.violated(format!("two operations, one entry: {first} and {second}"));
        }
    }
}

/// Checks that every entry matches the operation with its ID, even if the outcome is unknown.
fn check_invocations(all: &[Operation], requests: &Requests<'_>, findings: &mut Findings) {
    let recording = all.iter().filter(|op| op.invocation.f().makes_entry());
    for operation in recording.filter(|op| !matches!(op.outcome, Outcome::Failed(_))) {
        let records = operation.request().and_then(|id| requests.get(id));
        let mut others = records.into_iter().flatten();
        if let Some(other) = others.find(|record| !record.is_of(&operation.invocation)) {
            let description = describe::operation(operation);
            findings.violated(format!(
                "{description}: its ID has an entry for another operation: {}",
                other.line
            ));
        }
    }
}

fn check_failures(all: &[Operation], requests: &Requests<'_>, findings: &mut Findings) {
    let recording = all.iter().filter(|op| op.invocation.f().makes_entry());
    let (failed, others): (Vec<&Operation>, Vec<_>) =
        recording.partition(|op| matches!(op.outcome, Outcome::Failed(_)));

    // An ID may have been sent twice and rejected only the second time.
    let elsewhere: BTreeSet<&str> = others.iter().filter_map(|op| op.request()).collect();
    for operation in failed {
        findings.require(
            operation
                .request()
                .is_none_or(|id| elsewhere.contains(id) || !requests.contains_key(id)),
            || {
                format!(
                    "{}: it failed, and has an entry",
                    describe::operation(operation)
                )
            },
        );
    }
}

/// The function, key and output, used to match an entry with a call that has no ID.
type MatchKey = (F, String, String);

/// The unknown calls without an ID. Each has its earliest possible sequence number (after
/// everything that completed before its invocation) and its index.
type Calls = BTreeMap<MatchKey, BTreeSet<(u64, u64)>>;

fn check_phantoms(all: &[Operation], requests: &Requests<'_>, findings: &mut Findings) {
    let mut unknown = Calls::new();
    let mut claimed: BTreeSet<&str> = BTreeSet::new();

    // A receipt request does not create the entry that it refers to.
    let recording = || all.iter().filter(|op| op.invocation.f().makes_entry());
    let mut next: PrefixMax<u64> = PrefixMax::default();
    for operation in recording() {
        if let (Some(response), Some(completed)) = (operation.response(), operation.completed_ns) {
            next.put(completed, response.seq + 1);
        }
    }

    for operation in recording() {
        match operation.request() {
            Some(id) => {
                claimed.insert(id);
            }
            // Some responses have a sequence number but no ID.
            None if operation.response().is_some() => {}
            None if operation.is_unknown() => {
                let first = next.before(operation.invoked_ns).unwrap_or_default();
                let calls = unknown.entry(match_key(&operation.invocation)).or_default();
                calls.insert((first, operation.index));
            }
            None => {}
        }
    }

    let seqs: BTreeSet<u64> = recording()
        .filter_map(|op| Some(op.response()?.seq))
        .collect();
    let acknowledged = |record: &Record| record.seq().is_some_and(|seq| seqs.contains(&seq));
    let is_unclaimed = |(id, records): &(&&str, &Vec<&Record>)| {
        !claimed.contains(**id) && !records.iter().any(|record| acknowledged(record))
    };
    let unclaimed = requests.iter().filter(is_unclaimed);
    let unclaimed = unclaimed.filter_map(|(_, records)| records.first().copied());

    // A refusal's entry may lack the output, so match the entries that have one first.
    let lacks_output = |record: &&Record| {
        let invocation = record.invocation().map(|invocation| match_key(&invocation));
        invocation.is_some_and(|(_, _, output)| output.is_empty())
    };
    let mut unclaimed: Vec<&Record> = unclaimed.collect();
    unclaimed.sort_by_key(|record| record.seq());

    let (without_output, with_output): (Vec<_>, Vec<_>) =
        unclaimed.into_iter().partition(lacks_output);
    for record in with_output.into_iter().chain(without_output) {
        if !take_call(&mut unknown, record) {
            findings.violated(format!(
                "entry {:?}, `{}`: no operation requested it: {}",
                record.seq(),
                record.op(),
                record.line
            ));
        }
    }
}

/// Assigns an entry to a remaining unknown call that was invoked early enough. Returns whether
/// there was one.
fn take_call(unknown: &mut Calls, record: &Record) -> bool {
    let (Some(invocation), Some(seq)) = (record.invocation(), record.seq()) else {
        return false;
    };

    let (f, key, output) = match_key(&invocation);
    // An entry without an output matches any output. Those keys sort directly after it.
    let matches_any_output = output.is_empty();
    let candidates = unknown.range_mut((f, key.clone(), output.clone())..);
    let is_match =
        |call: &MatchKey| call.0 == f && call.1 == key && (matches_any_output || call.2 == output);
    let calls = candidates.take_while(|(call, _)| is_match(call));

    // Take the call invoked last, which can match the fewest other entries.
    let last = |calls: &BTreeSet<(u64, u64)>| calls.range(..=(seq, u64::MAX)).next_back().copied();
    let Some((_, calls)) = calls.max_by_key(|(_, calls)| last(calls)) else {
        return false;
    };
    last(calls).is_some_and(|call| calls.remove(&call))
}

fn match_key(invocation: &Invocation) -> MatchKey {
    let output = match invocation {
        Invocation::Set { output, .. }
        | Invocation::Revoke { output, .. }
        | Invocation::Reinstate { output, .. } => output.clone(),
        _ => String::new(),
    };
    (
        invocation.f(),
        invocation.key().unwrap_or_default().to_owned(),
        output,
    )
}
