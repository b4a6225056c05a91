//! L13: a client's view is monotonic, whichever nodes it uses.
//!
//! A session is one harness thread with one SDK client, across all of its processes. The sequence
//! numbers and times of its own entries must increase. Checkpoint sizes must not decrease, because
//! the SDK remembers the latest one that it has verified. A retry with an earlier request ID keeps
//! the original position.

use std::collections::{BTreeMap, BTreeSet};

use super::describe;
use super::{CheckResult, Findings, Run};
use crate::history::Response;

/// The checker's name in results.
pub(super) const NAME: &str = "session";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    let mut sessions: BTreeMap<u64, SessionState> = BTreeMap::new();
    let mut known: BTreeSet<&str> = BTreeSet::new();
    for operation in run.all() {
        let is_retry = operation.request().is_some_and(|id| !known.insert(id));
        let Some(response) = operation.response() else {
            continue;
        };

        findings.count_item();
        let session = sessions.entry(run.thread(operation.process)).or_default();
        let is_own_entry = operation.invocation.f().makes_entry() && !is_retry;
        if let Some(message) = session.observe(is_own_entry, response) {
            findings.violated(format!("{}: {message}", describe::operation(operation)));
        }
    }
    findings.finish(NAME, "responses")
}

/// The latest values that a session has observed.
#[derive(Default)]
struct SessionState {
    seq: Option<u64>,
    time_us: Option<u64>,
    size: Option<u64>,
}

impl SessionState {
    fn observe(&mut self, is_own_entry: bool, response: &Response) -> Option<String> {
        let seq = self.seq;
        let time = self.time_us;
        let size = self.size;

        let message = if is_own_entry && Some(response.seq) <= seq {
            Some(format!(
                "its entry is {}, after the previous {seq:?}",
                response.seq
            ))
        } else if is_own_entry && response.time_us.is_some() && response.time_us < time {
            Some(format!(
                "its time is {:?}, after the previous {time:?}",
                response.time_us
            ))
        } else if response.size.is_some() && response.size < size {
            Some(format!(
                "its checkpoint has {:?} entries, after the previous {size:?}",
                response.size
            ))
        } else {
            None
        };

        if is_own_entry {
            self.seq = seq.max(Some(response.seq));
            self.time_us = time.max(response.time_us);
        }
        self.size = size.max(response.size);
        message
    }
}
