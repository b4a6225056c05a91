//! Finds the cases whose violations or deadlines have changed since the last scan.
//!
//! A segment's rows only grow, until they are computed anew. So the number of rows that were seen,
//! with their digest, identifies the new ones.

use std::collections::BTreeMap;
use std::ops::Range;

use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::Subject;
use candor_records::case::Case;
use candor_records::judge::mandate::Judgement;
use serde::{Deserialize, Serialize};

use super::{SegmentHeader, VerdictRow, Verdicts};
use crate::governance::Judge;
use crate::replica::Snapshot;
use crate::replica::segment::Segment;
use crate::replica::snapshot::parse_entries;

/// The position of the last scan. It is stored as JSON.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct ScanCursor {
    /// How long before its deadline a case is of interest, in microseconds.
    notice: u64,
    as_of: u64,
    /// By the segment's first entry.
    parts: BTreeMap<u64, SegmentCursor>,
}

#[derive(Clone, Deserialize, Serialize)]
struct SegmentCursor {
    /// The ID of the segment's header at the last scan.
    head: u64,
    /// The number of rows with a violation or a deadline, and their digest.
    rows: usize,
    digest: String,
    /// The next time at which one of them is of interest.
    wake: Option<u64>,
}

/// The cases to judge again.
#[derive(Default)]
pub(crate) struct ChangedCases {
    /// An entry of each, newest first.
    pub(crate) entries: Vec<u64>,
    /// The segments that were judged anew. Any earlier finding in them may be gone.
    pub(crate) rejudged_segments: Vec<Range<u64>>,
}

impl Verdicts<'_> {
    /// Returns the cases that have changed since `cursor`, and advances it.
    pub(crate) fn changed_cases(
        &self,
        cursor: &mut ScanCursor,
        notice: u64,
    ) -> anyhow::Result<ChangedCases> {
        if cursor.notice != notice {
            cursor.parts.clear();
        }

        let as_of = self.judge.as_of.0;
        let mut changed_cases = ChangedCases::default();
        for part in self.snapshot.parts() {
            let Some(header) = self.summaries.headers.get(&part.seqs.start) else {
                continue;
            };

            let segment_cursor = cursor.parts.get(&part.seqs.start);
            if segment_cursor.is_some_and(|previous| {
                previous.head == header.id && previous.wake.is_none_or(|wake| as_of < wake)
            }) {
                continue;
            }

            let rows = self.notable_rows(part, header)?;
            let is_prefix = |previous: &&SegmentCursor| {
                rows.get(..previous.rows)
                    .is_some_and(|prefix| digest(prefix) == previous.digest)
            };
            let seen_rows = segment_cursor
                .filter(is_prefix)
                .map(|previous| previous.rows);
            if seen_rows.is_none() {
                changed_cases.rejudged_segments.push(part.seqs.clone());
            }

            let mut wake = None;
            for (index, row) in rows.iter().enumerate() {
                let is_new = index >= seen_rows.unwrap_or(0);
                for time in times_of_interest(*row, notice) {
                    // A retraction matters later only if its own scan was put off.
                    let can_wake = !row.is_retracted || time == row.scan_from;
                    if time <= as_of && (is_new || (time > cursor.as_of && can_wake)) {
                        changed_cases.entries.push(row.last_entry);
                    } else if time > as_of && can_wake {
                        wake = Some(time.min(wake.unwrap_or(time)));
                    }
                }
            }

            let segment_cursor = SegmentCursor {
                head: header.id,
                rows: rows.len(),
                digest: digest(&rows),
                wake,
            };
            cursor.parts.insert(part.seqs.start, segment_cursor);
        }

        cursor
            .parts
            .retain(|first, _| *first >= self.snapshot.first.0);
        cursor.notice = notice;
        cursor.as_of = as_of;

        changed_cases
            .entries
            .sort_unstable_by(|left, right| right.cmp(left));
        changed_cases.entries.dedup();
        Ok(changed_cases)
    }

    /// Returns the rows with a violation or a deadline, whatever time they apply to.
    fn notable_rows(
        &self,
        part: &Segment,
        header: &SegmentHeader,
    ) -> anyhow::Result<Vec<VerdictRow>> {
        if header.last_deadline.is_none()
            && !header
                .changes
                .keys()
                .any(|answers| answers.raises_finding())
        {
            return Ok(Vec::new());
        }

        let first = part.seqs.start;
        let mut rows = match self.summaries.stored_rows(self.snapshot, first, header) {
            Some(rows) => rows,
            None => {
                SegmentHeader::empty_at(first)
                    .extend(self.judge, self.snapshot, part, header.end)?
                    .verdicts
            }
        };
        rows.retain(|row| times_of_interest(*row, 0).next().is_some());
        Ok(rows)
    }
}

/// Returns when a row's violation begins, and when its deadline comes near.
fn times_of_interest(row: VerdictRow, notice: u64) -> impl Iterator<Item = u64> {
    let violation = row.answers.raises_finding().then_some(row.since);
    let near = row
        .deadline
        .map(|time| time.saturating_sub(notice).max(row.since));
    let times = violation.into_iter().chain(near);
    times.map(move |time| time.max(row.scan_from).next_multiple_of(row.scan_period))
}

fn digest(rows: &[VerdictRow]) -> String {
    let bytes = postcard::to_extend(rows, Vec::new());
    hex::encode(sha256_parts(&[
        &bytes.expect("invariant: a slice has a known length")
    ]))
}

impl ChangedCases {
    /// Returns the cases that these entries belong to.
    pub(crate) fn cases_at(snapshot: &Snapshot, seqs: &[u64]) -> anyhow::Result<Vec<String>> {
        let entries = parse_entries(seqs, &snapshot.lines_at(seqs.to_vec())?)?;
        let ids = entries.into_iter().filter_map(|entry| match entry.subject {
            Subject::Decision(id) => Some(id),
            _ => None,
        });
        Ok(ids.collect())
    }
}

impl Judge {
    /// Judges these cases, the newest first. One with nothing to judge gets an empty judgement.
    pub(crate) fn judge_each(
        &self,
        snapshot: &Snapshot,
        ids: Vec<String>,
        mut visit: impl FnMut(&str, &Case<'_>, &Judgement),
    ) -> anyhow::Result<()> {
        let mut cases = Vec::from_iter(snapshot.cases(ids, u64::MAX)?);
        cases.sort_unstable_by(|(_, left), (_, right)| right.last().cmp(&left.last()));

        for case in snapshot.read_cases(&cases) {
            let (id, entries) = case?;
            let case = Case::new(&entries);
            let judgement = self.judge_case(&case, self.as_of).unwrap_or_default();
            visit(id, &case, &judgement);
        }
        Ok(())
    }
}
