//! Decides when the replica's files follow a removal, and which of them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::hide::hide_rows;
use super::segment::Segment;
use super::store::SegmentStore;
use super::{RefreshState, Snapshot};

/// A run writes its removals one after the other. Those within this time share one rewrite.
const QUIET_TIME: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 3 });

/// The longest time for which they put it off.
const DELAY_MAX: Duration = Duration::from_secs(30);

/// The removals that wait for a rewrite.
#[derive(Clone, Copy)]
pub(super) struct Delay {
    since: Instant,
    /// The newest of them, and when it was first seen.
    removal: u64,
    seen: Instant,
}

/// The state of a snapshot's parts.
pub(super) enum Files {
    /// They show no expired entry.
    Current,
    /// They do, and further removals are likely to follow.
    Delayed,
    /// They were replaced, and must be loaded again.
    Replaced,
}

impl RefreshState {
    /// Makes the files reflect a snapshot's removals. `may_delay` if readers have an earlier one.
    pub(super) fn follow_removals(
        &mut self,
        store: &SegmentStore,
        snapshot: &Snapshot,
        may_delay: bool,
    ) -> anyhow::Result<Files> {
        let expiries = &snapshot.expiries;
        let reflected = self.generation.removal();
        let is_in_replica = (snapshot.first.0.max(1)..snapshot.tail.seqs.end).contains(&reflected);
        if is_in_replica && !expiries.is_removal(reflected) {
            tracing::warn!("the ledger has lost an expiry: fetching all entries again");
            store.discard_rewritten()?;
            return Ok(Files::Replaced);
        }

        let last = expiries.last_removal();
        if last <= self.removal {
            return Ok(Files::Current);
        }
        if may_delay && expiries.accounting.open().next().is_some() && self.must_wait(last) {
            return Ok(Files::Delayed);
        }

        // A process that had not seen a removal yet may have stored its entries after the rewrite.
        let mut starts = Vec::new();
        for part in snapshot.parts() {
            if expiries.has_any_since(part.seqs.clone(), reflected)
                || (expiries.has_any_since(part.seqs.clone(), self.removal)
                    && shows_expired(part, snapshot)?)
            {
                starts.push(part.seqs.start);
            }
        }

        if !starts.is_empty() {
            store.rewrite(&starts, expiries)?;
            if let Some(rows) = hide_rows(&self.tail.all_rows()?, &expiries.positions)? {
                self.tail = Arc::new(Segment::tail(self.tail.seqs.start, rows, &store.derived));
            }
        }

        self.delay = None;
        if starts.is_empty() {
            self.removal = last;
            return Ok(Files::Current);
        }
        Ok(Files::Replaced)
    }

    fn must_wait(&mut self, removal: u64) -> bool {
        let now = Instant::now();
        let delay = self.delay.get_or_insert(Delay {
            since: now,
            removal,
            seen: now,
        });
        if delay.removal != removal {
            delay.removal = removal;
            delay.seen = now;
        }
        delay.seen.elapsed() < QUIET_TIME && delay.since.elapsed() < DELAY_MAX
    }
}

fn shows_expired(part: &Segment, snapshot: &Snapshot) -> anyhow::Result<bool> {
    let expiries = &snapshot.expiries;
    let count = expiries.positions.count_in(part.seqs.clone());
    part.derive("shows-expired", &count, || {
        let rows = part.read_rows(&["op", "seq"], None)?;
        let operations = rows.texts("op");
        let mut seqs = rows.seqs().iter().enumerate();
        Ok(seqs.any(|(row, seq)| operations.get(row).is_some() && expiries.is_expired(*seq)))
    })
}
