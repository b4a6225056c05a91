//! Finds the cases whose violations or deadlines have changed since they were last looked at.
//!
//! A segment's rows only grow, until they are computed anew. So a mark of how many were seen, with
//! their digest, tells which are new.

use std::collections::BTreeMap;
use std::ops::Range;

use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::{Entry, Subject};
use candor_records::mandate::{Judgement, Rating};
use serde::{Deserialize, Serialize};

use super::{Head, Row, Verdicts};
use crate::governance::{Judge, entries_of, next_round};
use crate::replica::Snapshot;
use crate::replica::segment::Segment;

/// What has been looked at.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Marks {
    /// How long before its deadline a case is of interest, in microseconds.
    notice: u64,
    as_of: u64,
    /// By the segment's first entry.
    parts: BTreeMap<u64, Mark>,
}

#[derive(Clone, Deserialize, Serialize)]
struct Mark {
    head: u64,
    /// The number of rows with a violation or a deadline, and their digest.
    rows: usize,
    digest: String,
    /// The next time at which one of them is of interest.
    wake: Option<u64>,
}

/// The cases to judge again.
#[derive(Default)]
pub(crate) struct Leads {
    /// An entry of each, newest first.
    pub(crate) entries: Vec<u64>,
    /// The segments that were judged anew. Any earlier finding in them may be gone.
    pub(crate) renewed: Vec<Range<u64>>,
}

impl Verdicts<'_> {
    /// Returns what has changed since `marks`, and moves them on.
    pub(crate) fn leads(&self, marks: &mut Marks, notice: u64) -> anyhow::Result<Leads> {
        if marks.notice != notice {
            marks.parts.clear();
        }

        let as_of = self.judge.as_of.0;
        let mut leads = Leads::default();
        for part in self.snapshot.parts() {
            let Some(head) = self.summaries.heads.get(&part.seqs.start) else {
                continue;
            };

            let mark = marks.parts.get(&part.seqs.start);
            if mark.is_some_and(|it| it.head == head.id && it.wake.is_none_or(|at| as_of < at)) {
                continue;
            }
            let rows = self.notable_rows(part, head)?;
            let is_prefix = |it: &&Mark| {
                rows.get(..it.rows)
                    .is_some_and(|own| digest(own) == it.digest)
            };
            let seen = mark.filter(is_prefix).map(|it| it.rows);
            leads
                .renewed
                .extend(seen.is_none().then(|| part.seqs.clone()));

            let mut wake = None;
            for (at, row) in rows.iter().enumerate() {
                let is_new = at >= seen.unwrap_or(0);
                for time in times_of_interest(*row, notice) {
                    if time <= as_of && (is_new || (time > marks.as_of && !row.is_retracted)) {
                        leads.entries.push(row.last_entry);
                    } else if time > as_of && !row.is_retracted {
                        wake = Some(time.min(wake.unwrap_or(time)));
                    }
                }
            }

            let mark = Mark {
                head: head.id,
                rows: rows.len(),
                digest: digest(&rows),
                wake,
            };
            marks.parts.insert(part.seqs.start, mark);
        }

        marks
            .parts
            .retain(|first, _| *first >= self.snapshot.first.0);
        (marks.notice, marks.as_of) = (notice, as_of);
        leads.entries.sort_unstable_by(|one, other| other.cmp(one));
        leads.entries.dedup();
        Ok(leads)
    }

    /// Returns the rows with a violation or a deadline, whatever time they apply to.
    fn notable_rows(&self, part: &Segment, head: &Head) -> anyhow::Result<Vec<Row>> {
        if head.last_deadline.is_none() && !head.changes.keys().any(|it| it.has(None, Rating::No)) {
            return Ok(Vec::new());
        }
        let first = part.seqs.start;
        let rebuild = || Head::at(first).extend(self.judge, self.snapshot, part, head.end);
        let stored = self.summaries.stored_rows(self.snapshot, first, head);
        let mut rows = stored.map_or_else(rebuild, Ok)?;
        rows.retain(|row| times_of_interest(*row, 0).next().is_some());
        Ok(rows)
    }
}

/// Returns when a row's violation begins, and when its deadline comes near.
fn times_of_interest(row: Row, notice: u64) -> impl Iterator<Item = u64> {
    let violation = row.answers.has(None, Rating::No).then_some(row.since);
    let near = row
        .deadline
        .map(|time| time.saturating_sub(notice).max(row.since));
    violation.into_iter().chain(near)
}

fn digest(rows: &[Row]) -> String {
    let bytes = postcard::to_extend(rows, Vec::new());
    hex::encode(sha256_parts(&[
        &bytes.expect("invariant: a slice has a known length")
    ]))
}

impl Leads {
    /// Returns the cases that these entries belong to.
    pub(crate) fn cases_at(snapshot: &Snapshot, seqs: &[u64]) -> anyhow::Result<Vec<String>> {
        let entries = entries_of(seqs, &snapshot.lines_at(seqs.to_vec())?)?;
        let ids = entries.into_iter().filter_map(|entry| match entry.subject {
            Subject::Decision(id) => Some(id),
            _ => None,
        });
        Ok(ids.collect())
    }
}

impl Judge {
    /// Judges these cases, the newest first. One with nothing to judge gets an empty judgement.
    pub(crate) fn each_of(
        &self,
        snapshot: &Snapshot,
        ids: Vec<String>,
        mut visit: impl FnMut(&str, &[&Entry], &Judgement),
    ) -> anyhow::Result<()> {
        let mut cases = Vec::from_iter(snapshot.cases(ids, u64::MAX)?);
        cases.sort_unstable_by(|one, other| other.1.last().cmp(&one.1.last()));
        let mut remaining = cases.as_slice();
        while !remaining.is_empty() {
            let (round, seqs) = next_round(&mut remaining);
            let lines = snapshot.lines_at(seqs)?;
            for (id, seqs) in round {
                let entries = entries_of(seqs, &lines)?;
                let entries = Vec::from_iter(&entries);
                visit(
                    id,
                    &entries,
                    &self.case(&entries, self.as_of).unwrap_or_default(),
                );
            }
        }
        Ok(())
    }
}
