//! Hands out how a segment has changed the verdicts and results of its cases, for other engines.

use candor_records::judge::mandate::{Question, Rating};

use super::{ALL_TIME, SegmentHeader, Summaries, VerdictRow};
use crate::governance::{Judge, ResultChange};
use crate::replica::Snapshot;
use crate::replica::segment::Segment;

/// Gives a case its answers, or takes its earlier ones back.
pub(crate) struct VerdictChange(VerdictRow);

impl VerdictChange {
    /// Returns the case's newest judged record.
    pub(crate) fn record(&self) -> u64 {
        self.0.record
    }

    /// Returns the last entry of the case that the answers take into account.
    pub(crate) fn last_entry(&self) -> u64 {
        self.0.last_entry
    }

    /// Returns 1, or -1 if it takes the answers back.
    pub(crate) fn change(&self) -> i64 {
        self.0.change()
    }

    /// Returns the time of the first checkpoint to which it applies.
    pub(crate) fn since(&self) -> u64 {
        self.0.since
    }

    /// Returns the time of the last checkpoint to which it applies.
    pub(crate) fn until(&self) -> u64 {
        self.0.deadline.unwrap_or(ALL_TIME.last)
    }

    /// The question `None` is "Governed?".
    pub(crate) fn answer(&self, question: Option<Question>) -> Option<Rating> {
        let is_given = |answer: &Rating| self.0.answers.has(question, *answer);
        // Published tables have no further name for a question that is not required.
        match Rating::OF_QUESTIONS.into_iter().find(is_given)? {
            Rating::NotRequired => Some(Rating::NotEvidenced),
            rating => Some(rating),
        }
    }
}

impl Summaries {
    /// Returns a number that changes whenever [`Self::changes_by`] does. Call [`Self::update`] first.
    pub(crate) fn revision(&self, part: &Segment) -> u64 {
        self.header(part).id
    }

    /// Returns the changes that a segment's entries make, oldest first.
    pub(crate) fn changes_by(
        &self,
        judge: &Judge,
        snapshot: &Snapshot,
        part: &Segment,
    ) -> anyhow::Result<(Vec<VerdictChange>, Vec<ResultChange>)> {
        let first = part.seqs.start;
        let header = self.header(part);
        let verdicts = self.stored_rows(snapshot, first, header);
        let results = self.stored_results(snapshot, first, header);

        // Another process may have replaced the files.
        let (verdicts, results) = if let Some(stored) = verdicts.zip(results) {
            stored
        } else {
            let rows = SegmentHeader::empty_at(first).extend(judge, snapshot, part, header.end)?;
            (rows.verdicts, rows.results)
        };

        let verdicts = verdicts.into_iter().map(VerdictChange);
        let results = results.into_iter().flat_map(|batch| batch.changes);
        Ok((verdicts.collect(), results.collect()))
    }

    fn header(&self, part: &Segment) -> &SegmentHeader {
        let header = self.headers.get(&part.seqs.start);
        header.expect("invariant: `update` made each header")
    }
}
