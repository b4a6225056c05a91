//! Outcomes that the disk did not take. They wait in memory, and the writer tries them again.

use std::time::{Duration, Instant};

use candor_runtime::now;

use super::operation::Operation;
use crate::file::{Event, decode};
use crate::record::PendingRecord;

/// The time after which a call's record no longer waits for room for its contents. It is shorter
/// than the time that a gateway waits for its records at shutdown.
pub(super) const SPLIT_AFTER: Duration = Duration::from_secs(3);

/// A write that has failed so far.
pub(super) struct DeferredWrite {
    /// An outcome, or the contents that were split off from one.
    pub(super) operation: Operation,
    pub(super) since: Instant,
}

/// Splits an outcome into two writes: its records without their contents, and the contents as
/// further records. Returns `None` if it has no contents.
pub(super) fn split(operation: &Operation) -> Option<(Operation, Operation)> {
    let Operation::End(_, line) = operation else {
        return None;
    };
    let (_, Event::Finished(call, mut records)) = decode::<Event>(line.trim_ascii_end())? else {
        return None;
    };

    // An erasure covers a call from its start.
    let occurred = records.iter().filter_map(PendingRecord::occurred).min();
    let since = occurred.unwrap_or_else(now);

    let contents: Vec<_> = records
        .iter_mut()
        .filter_map(PendingRecord::take_contents)
        .collect();
    if contents.is_empty() {
        return None;
    }

    let mut outcome = Vec::new();
    Event::Finished(call, records).encode(&mut outcome);

    // Ingested batches count up from the middle of the range, so this number is free.
    let mut rest = Vec::new();
    Event::Ingested(u64::MAX - call, contents).encode_at(since, &mut rest);
    Some((Operation::End(call, outcome), Operation::Ingest(rest, 1)))
}
