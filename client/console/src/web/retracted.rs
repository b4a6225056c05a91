//! Finds out whether the cases are all governed only because others were retracted.

use candor_records::mandate::{Rating, rests_on_retraction};
use candor_records::view::Revision;
use parking_lot::Mutex;
use tokio::task::block_in_place;

use super::Console;
use crate::governance::{ChangedCases, GOVERNED, Judge, Tally};
use crate::replica::Snapshot;

/// The number of retracted records whose cases are looked up at once.
const BATCH: usize = 10_000;

/// The last answer, because it reads every retracted case.
#[derive(Default)]
pub(super) struct RetractedCases(Mutex<Option<(Inputs, bool)>>);

#[derive(PartialEq)]
struct Inputs {
    retracted: usize,
    model_events: (usize, Option<[u8; 32]>),
    approvers: Vec<String>,
}

impl Console {
    /// Returns whether a tally that has only "yes" must not be green, as in a report.
    pub(super) fn rests_on_retraction(
        &self,
        snapshot: &Snapshot,
        judge: &Judge,
        tally: &Tally,
    ) -> anyhow::Result<bool> {
        let mut answers = Rating::ALL.into_iter();
        if answers.rfind(|answer| tally.count(GOVERNED, *answer) > 0) != Some(Rating::Yes) {
            return Ok(false);
        }

        let inputs = Inputs {
            retracted: snapshot.retracted.len(),
            model_events: judge.events_seen(),
            approvers: judge.approvers.clone(),
        };
        if let Some((known, answer)) = &*self.retracted.0.lock()
            && *known == inputs
        {
            return Ok(*answer);
        }

        let answer = block_in_place(|| has_such_case(snapshot, judge))?;
        *self.retracted.0.lock() = Some((inputs, answer));
        Ok(answer)
    }
}

fn has_such_case(snapshot: &Snapshot, judge: &Judge) -> anyhow::Result<bool> {
    let approvals = &judge.models.approvals;
    let mut is_found = false;
    for seqs in snapshot.retracted.chunks(BATCH) {
        let ids = ChangedCases::cases_at(snapshot, seqs)?;
        judge.judge_each(snapshot, ids, |_, case, _| {
            let entries: Vec<_> = case.entries().collect();
            is_found = is_found
                || rests_on_retraction(Revision::default(), &entries, approvals, &judge.approvers);
        })?;
        if is_found {
            break;
        }
    }
    Ok(is_found)
}
