//! Finds out whether the cases are all governed only because others were retracted.

use std::collections::HashSet;

use candor_records::judge::mandate::{Rating, rests_on_retraction};
use candor_records::record::view::Revision;
use parking_lot::Mutex;
use tokio::task::block_in_place;

use crate::governance::{ChangedCases, GOVERNED, Judge, Tally};
use crate::replica::Snapshot;
use crate::replica::snapshot::Selection;
use crate::web::Console;

/// The number of retracted records whose cases are looked up at once.
const BATCH: usize = 10_000;

/// The last search, because it reads every retracted case.
#[derive(Default)]
pub(in crate::web) struct RetractedCases(Mutex<Option<Search>>);

struct Search {
    inputs: Inputs,
    /// The cases that were read.
    cases: HashSet<String>,
    /// The first entry that was not examined.
    end: u64,
    is_found: bool,
}

/// What a search depends on, besides the entries of its cases.
#[derive(PartialEq)]
struct Inputs {
    first: u64,
    retracted: usize,
    model_events: (usize, Option<[u8; 32]>),
    approvers: Vec<String>,
}

impl Console {
    /// Returns whether a tally that has only "yes" must not be green, as in a report.
    pub(in crate::web) fn rests_on_retraction(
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
            first: snapshot.first.0,
            retracted: snapshot.retracted.len(),
            model_events: judge.events_seen(),
            approvers: judge.approvers.clone(),
        };
        block_in_place(|| {
            let mut last = self.retracted.0.lock();
            if let Some(search) = last.as_mut()
                && search.inputs == inputs
                && search.is_current(snapshot)?
            {
                search.end = snapshot.tail.seqs.end;
                return Ok(search.is_found);
            }
            Ok(last.insert(Search::run(inputs, snapshot, judge)?).is_found)
        })
    }
}

impl Search {
    fn run(inputs: Inputs, snapshot: &Snapshot, judge: &Judge) -> anyhow::Result<Self> {
        let retracted = snapshot.retracted.in_parts(inputs.first..u64::MAX);

        let approvals = &judge.models.approvals;
        let mut cases = HashSet::new();
        let mut is_found = false;
        for seqs in retracted.chunks(BATCH) {
            let ids = ChangedCases::cases_at(snapshot, seqs)?;
            judge.judge_each(snapshot, ids, |id, case, _| {
                cases.insert(id.to_owned());
                let entries: Vec<_> = case.entries().collect();
                is_found = is_found
                    || rests_on_retraction(
                        Revision::default(),
                        &entries,
                        approvals,
                        &judge.approvers,
                    );
            })?;
            if is_found {
                break;
            }
        }

        Ok(Self {
            inputs,
            cases,
            end: snapshot.tail.seqs.end,
            is_found,
        })
    }

    /// Returns whether the snapshot has the same entries of the cases that were read.
    fn is_current(&self, snapshot: &Snapshot) -> anyhow::Result<bool> {
        if self.cases.is_empty() {
            return Ok(true);
        }

        let mut has_changed = snapshot.tail.seqs.end < self.end;
        for part in snapshot.parts().filter(|part| part.seqs.end > self.end) {
            Selection::Judged.each(part, |id, seq| {
                has_changed |= seq >= self.end && self.cases.contains(id);
            })?;
        }
        Ok(!has_changed)
    }
}
