//! Counts denied requests and bulk reads for the access trail.
//!
//! Anyone who can reach the port can cause a denial, and entries are permanent. Requests are
//! therefore aggregated into at most one entry per minute for each event type and principal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use candor_ledger::canonical::Value;
use candor_ledger::ids::NodeId;
use candor_ledger::time::Micros;
use tokio::time::Instant;

use super::access::ENTRY_TILES;
use super::principal::{Principal, Right};
use crate::cluster::events::Event;

const SUMMARY_INTERVAL: Duration = Duration::from_mins(1);

/// The event for a denied request.
pub(super) const DENIED: &str = "denied";

/// Returns the event name for a call that reads the ledger in bulk, or `None` for any other call.
pub(super) fn bulk_read(call: &str, principal: &Principal) -> Option<&'static str> {
    match short_name(call) {
        // The index follows the ledger, and hands nothing out in bulk.
        "list_range" if principal.may(Right::Anchor) => Some("ledger_read"),
        "list_range" => Some("export"),
        "list_checkpoints" | "get_values" => Some("backup"),
        "list_entries" if principal.may(Right::Backup) => Some("backup"),
        "list_entries" => Some("ledger_read"),
        _ if call == ENTRY_TILES => Some("ledger_read"),
        _ => None,
    }
}

fn short_name(call: &str) -> &str {
    call.trim_end_matches('/')
        .rsplit('/')
        .next()
        .unwrap_or(call)
}

/// Requests that are not recorded yet.
#[derive(Debug, Default)]
pub(crate) struct Trail(Mutex<BTreeMap<Key, Tally>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    event: &'static str,
    /// Tenant, actor and token ID. All unauthenticated callers share `None`.
    caller: Option<(String, String, Option<String>)>,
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
        let caller = principal.map(|it| {
            let token_id = it.token_id().map(ToOwned::to_owned);
            (it.tenant.clone(), it.actor.clone(), token_id)
        });
        let mut tallies = self.lock();
        let tally = tallies.entry(Key { event, caller }).or_default();
        if tally.count == 0 {
            tally.first = now;
        }

        (tally.count, tally.last) = (tally.count + 1, now);
        tally.calls.insert(short_name(call).to_owned());
        tally.count == 1
    }

    /// Removes and returns the summaries that are due, or all of them if `all` is set.
    pub(super) fn take_due(&self, node: NodeId, now: Instant, all: bool) -> Vec<Event> {
        let mut due = Vec::new();
        self.lock().retain(|key, tally| {
            let is_due = all
                || tally
                    .last_summary
                    .is_none_or(|then| now >= then + SUMMARY_INTERVAL);
            if !is_due {
                return true;
            }

            let has_requests = tally.count > 0;
            if has_requests {
                due.push(summary(key, &std::mem::take(tally), node));
                tally.last_summary = Some(now);
            }
            has_requests
        });
        due
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Tally>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn summary(key: &Key, tally: &Tally, node: NodeId) -> Event {
    let caller = key.caller.as_ref();
    let calls: Vec<&str> = tally.calls.iter().map(String::as_str).collect();
    let calls: String = calls.join(",").chars().take(200).collect();
    Event::new(key.event, node)
        .with("tenant", caller.map(|(tenant, ..)| tenant.as_str()))
        .with("actor", caller.map(|(_, actor, _)| actor.as_str()))
        .with("token_id", caller.and_then(|(.., id)| id.as_deref()))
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
        assert!(trail.lock().is_empty());
    }
}
