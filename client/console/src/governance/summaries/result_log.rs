//! Stores, for each segment of the replica, a log of the changes to the results of cases.
//!
//! A *result* is a fact about a case that SQL, dashboards and analyses read, such as a review that
//! it needs or has received. If a decision in one segment needs a review, and the review is in the
//! next, each segment's log has one [`ResultChange`]. Replaying the logs in order gives the results
//! of all cases, without judging them again.
//!
//! A log's file is bound to its *basis*, the inputs that it was computed from: the revision of the
//! rules, the replica's first entry, the approvers and the ID of the segment's header. If one of
//! them changes, the file counts as missing and is computed again.

use serde::{Deserialize, Serialize};
use tokio::task::{block_in_place, yield_now};

use super::{SegmentHeader, Summaries};
use crate::governance::Judge;
use crate::governance::results::ResultChange;
use crate::replica::Snapshot;
use crate::replica::derived::segment_file_name;
use crate::replica::segment::Segment;

const EXTENSION: &str = "results";

/// The changes from one update of a segment's summary. A growing segment gets several batches.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct ResultBatch {
    /// The first entry that is not covered.
    pub(super) end: u64,
    /// The number of model events, such as approvals, that were known at that update.
    pub(super) events: usize,
    pub(super) changes: Vec<ResultChange>,
}

impl Summaries {
    /// Replays the changes of all cases' results, oldest first, up to exactly this snapshot. The
    /// snapshot may be older than the stored logs, for example while a report is being written.
    pub(crate) async fn replay_results(
        &mut self,
        snapshot: &Snapshot,
        mut apply: impl FnMut(ResultChange) + Send,
    ) -> anyhow::Result<()> {
        let judge = Judge::load(snapshot, snapshot.directory())?;
        self.reset_if_inputs_changed(&judge, snapshot);

        for part in snapshot.parts() {
            let batches = block_in_place(|| self.results_of(&judge, snapshot, part))?;
            batches
                .into_iter()
                .flat_map(|batch| batch.changes)
                .for_each(&mut apply);
            yield_now().await;
        }
        Ok(())
    }

    fn results_of(
        &mut self,
        judge: &Judge,
        snapshot: &Snapshot,
        part: &Segment,
    ) -> anyhow::Result<Vec<ResultBatch>> {
        let first = part.seqs.start;
        let end = part.seqs.end;
        let events = judge.models.events.len();

        let is_ahead = self
            .headers
            .get(&first)
            .is_some_and(|header| header.end > end || header.events.0 > events);
        if !is_ahead && !self.is_current(judge, part) {
            self.update_part(judge, snapshot, part)?;
        }

        let header = self
            .headers
            .get(&first)
            .expect("invariant: the segment was updated");
        let mut batches = self
            .stored_results(snapshot, first, header)
            .unwrap_or_default();
        batches.retain(|batch| batch.end <= end && batch.events <= events);

        // The batches may end early: the next one also covers entries after this snapshot, or the
        // file is damaged. The remaining entries are then judged again.
        let covered = batches.last().map_or(first, |batch| batch.end);
        if covered < end {
            let missing = SegmentHeader::empty_at(covered).extend(judge, snapshot, part, end)?;
            batches.extend(missing.results);
            if !is_ahead {
                self.store_results(snapshot, first, header, &batches);
            }
        }
        Ok(batches)
    }

    pub(super) fn stored_results(
        &self,
        snapshot: &Snapshot,
        first: u64,
        header: &SegmentHeader,
    ) -> Option<Vec<ResultBatch>> {
        match &self.latest {
            Some((id, rows)) if *id == header.id => Some(rows.results.clone()),
            _ => {
                let name = segment_file_name(first, EXTENSION);
                snapshot.derived.read(&name, &(&self.basis, header.id))
            }
        }
    }

    pub(super) fn store_results(
        &self,
        snapshot: &Snapshot,
        first: u64,
        header: &SegmentHeader,
        batches: &[ResultBatch],
    ) {
        let name = segment_file_name(first, EXTENSION);
        snapshot
            .derived
            .write(&name, &(&self.basis, header.id), &batches);
    }
}
