//! Counts denied requests and bulk reads for the access trail.
//!
//! Anyone who can reach the port can cause a denial, and entries are permanent. Requests are
//! therefore aggregated into at most one entry per minute for each event type and principal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use candor_ledger::canonical::Value;
use candor_ledger::ids::NodeId;
use candor_ledger::internal::ValueExt as _;
use candor_ledger::time::Micros;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::access::ENTRY_TILES;
use super::principal::{Principal, Right};
use crate::cluster::events::Event;

const SUMMARY_INTERVAL: Duration = Duration::from_mins(1);
/// The length at which a summary's list of calls is cut.
const CALLS_LEN_MAX: usize = 200;

/// The event for a denied request.
pub(super) const DENIED: &str = "denied";

/// Returns the event name for a call that reads the ledger in bulk, or `None` for any other call.
pub(super) fn bulk_read(call: &str, principal: &Principal) -> Option<&'static str> {
    match short_name(call) {
        // The index follows the ledger, and hands nothing out in bulk.
        "list_range" if principal.may(Right::Anchor) => Some("ledger_read"),
        "list_range" => Some("export"),
        "list_checkpoints" | "get_values" => Some("backup"),
        // A continuous backup reads each seal. Any other event would then always need a new head.
        "list_entries" => Some("ledger_read"),
        _ if call == ENTRY_TILES => Some("ledger_read"),
        _ => None,
    }
}

/// Returns whether followers make this call also when no tenant has recorded anything.
pub(super) fn is_polled(call: &str) -> bool {
    matches!(
        short_name(call),
        "list_range" | "list_entries" | "list_checkpoints"
    )
}

fn short_name(call: &str) -> &str {
    call.trim_end_matches('/')
        .rsplit('/')
        .next()
        .unwrap_or(call)
}

/// Requests that are not recorded yet.
#[derive(Debug, Default)]
pub(crate) struct Trail(Mutex<BTreeMap<TallyKey, Tally>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TallyKey {
    event: &'static str,
    /// All unauthenticated callers share `None`.
    caller: Option<CallerId>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CallerId {
    tenant: String,
    actor: String,
    token_id: Option<String>,
}

#[derive(Debug, Default)]
struct Tally {
    count: u64,
    calls: BTreeSet<String>,
    first: Micros,
    last: Micros,
    last_summary: Option<Instant>,
}

impl Trail {
    /// Counts a request. Returns `true` if it is the first since the last summary.
    pub(super) fn count(
        &self,
        event: &'static str,
        principal: Option<&Principal>,
        call: &str,
        now: Micros,
    ) -> bool {
        let caller = principal.map(|principal| CallerId {
            tenant: principal.tenant.clone(),
            actor: principal.actor.clone(),
            token_id: principal.token_id().map(ToOwned::to_owned),
        });

        let mut tallies = self.0.lock();
        let tally = tallies.entry(TallyKey { event, caller }).or_default();
        if tally.count == 0 {
            tally.first = now;
        }
        tally.count += 1;
        tally.last = now;
        tally.calls.insert(short_name(call).to_owned());
        tally.count == 1
    }

    /// Removes and returns the summaries that are due, or all of them if `is_flush` is set.
    pub(super) fn take_due(&self, node: NodeId, now: Instant, is_flush: bool) -> Vec<Event> {
        let mut due = Vec::new();
        self.0.lock().retain(|key, tally| {
            let is_due = is_flush
                || tally
                    .last_summary
                    .is_none_or(|then| now >= then + SUMMARY_INTERVAL);
            if !is_due {
                return true;
            }

            // An emptied tally stays for one more interval, to hold back the next summary.
            let has_requests = tally.count > 0;
            if has_requests {
                due.push(summary(key, &std::mem::take(tally), node));
                tally.last_summary = Some(now);
            }
            has_requests
        });
        due
    }
}

fn summary(key: &TallyKey, tally: &Tally, node: NodeId) -> Event {
    let caller = key.caller.as_ref();
    let calls: Vec<&str> = tally.calls.iter().map(String::as_str).collect();
    let calls: String = calls.join(",").chars().take(CALLS_LEN_MAX).collect();
    Event::new(key.event, node)
        .with("tenant", caller.map(|caller| caller.tenant.as_str()))
        .with("actor", caller.map(|caller| caller.actor.as_str()))
        .with(
            "token_id",
            caller.and_then(|caller| caller.token_id.as_deref()),
        )
        .with("calls", Some(calls))
        .with("count", Some(Value::number(tally.count)))
        .with("first", Some(tally.first.to_string()))
        .with("last", Some(tally.last.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_requests_makes_one_entry_a_minute_and_none_is_lost() {
        let trail = Trail::default();
        let start = Instant::now();
        let mut counts = Vec::new();
        for second in 0..300 {
            for _ in 0..if second < 150 { 10 } else { 0 } {
                trail.count(DENIED, None, "/a.Service/get", Micros(second));
            }
            let due = trail.take_due(NodeId(1), start + Duration::from_secs(second), false);
            counts.extend(due.iter().map(|event| event.record.get("count")?.as_u64()));
        }
        assert_eq!(counts, [10, 600, 600, 290].map(Some));
        assert!(trail.0.lock().is_empty());
    }
}
