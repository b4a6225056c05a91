//! Keeps the answers about all cases on disk, by segment.
//!
//! A segment's rows say what its entries have changed: they add the answers about each case that
//! it has a record of, and retract those that the case's earlier entries gave. So a later entry
//! never rewrites an earlier segment's file, and only a digest of each file stays in memory.
//!
//! Time changes no row either: a case with a deadline has a row for before it, and one for after.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use candor_records::case::Case;
use candor_records::judge::mandate::{Question, Rating};
use candor_records::record::view::Revision;
use serde::{Deserialize, Serialize};
use tokio::task::{block_in_place, yield_now};

use super::{AnswerSet, Judge, Summary, Tally};
use crate::replica::Snapshot;
use crate::replica::derived::segment_file_name;
use crate::replica::outline::Span;
use crate::replica::segment::Segment;

mod answers;
mod changed_cases;
mod export;
mod judging;
mod result_log;

pub(crate) use changed_cases::{ChangedCases, ScanCursor};
pub(crate) use export::VerdictChange;
use judging::GrowingCases;
use result_log::ResultBatch;

/// The state of each segment's answers, by its first entry.
#[derive(Default)]
pub(crate) struct Summaries {
    basis: VerdictInputs,
    /// The newest removal of expired cases that the headers reflect.
    removal: u64,
    headers: BTreeMap<u64, SegmentHeader>,
    /// The ID and the rows of the header that was extended last. That is usually the tail's.
    latest: Option<(u64, SegmentRows)>,
    growing: GrowingCases,
}

/// The changes that a segment's entries make to their cases.
#[derive(Default)]
struct SegmentRows {
    verdicts: Vec<VerdictRow>,
    results: Vec<ResultBatch>,
}

/// The answers about all cases of one snapshot.
pub(crate) struct Verdicts<'v> {
    summaries: &'v Summaries,
    judge: &'v Judge,
    snapshot: &'v Snapshot,
}

/// What every answer depends on.
#[derive(Default, PartialEq, Serialize)]
struct VerdictInputs {
    rules: String,
    first: u64,
    approvers: Vec<String>,
}

/// The digest of a segment's rows.
#[derive(Clone, Default, Deserialize, Serialize)]
struct SegmentHeader {
    /// Binds the file of the rows to this header.
    id: u64,
    /// The first entry that is not covered, and the leaf hash of the one before.
    end: u64,
    leaf: [u8; 32],
    /// The number of model events that the rows take into account, and the hash of the last.
    events: (usize, Option<[u8; 32]>),
    /// By model and version, the latest second in which an event can occur and change a row.
    uses: BTreeMap<(String, Option<String>), u64>,
    /// The change in the number of cases, once all deadlines have passed. It has all rows' answers.
    changes: BTreeMap<AnswerSet, i64>,
    last_deadline: Option<u64>,
    occurred: Option<Span>,
    has_undated: bool,
}

/// The answers about a case with the entries up to one of them.
#[derive(Clone, Copy, Deserialize, Serialize)]
struct VerdictRow {
    /// Whether the row takes back the case's earlier answers. It is not about a retracted import.
    is_retracted: bool,
    last_entry: u64,
    /// The newest judged record.
    record: u64,
    answers: AnswerSet,
    /// The row applies to checkpoints from this time on, up to its deadline.
    since: u64,
    deadline: Option<u64>,
    /// When the case's decisions and calls occurred. Without any, it is in every period.
    occurred: Option<Span>,
    /// The time before which the row is no reason to update the case's findings.
    scan_from: u64,
    /// Its deadline is such a reason only at a multiple of this time, so that many share one update.
    scan_period: u64,
}

const ALL_TIME: Span = Span {
    first: 0,
    last: u64::MAX,
};

impl Summaries {
    /// Catches up with a snapshot, reading and judging only what no stored file covers.
    pub(crate) async fn update<'v>(
        &'v mut self,
        judge: &'v Judge,
        snapshot: &'v Snapshot,
    ) -> anyhow::Result<Verdicts<'v>> {
        self.reset_if_inputs_changed(judge, snapshot);
        for part in snapshot.parts() {
            if !self.is_current(judge, part) {
                block_in_place(|| self.update_part(judge, snapshot, part))?;
                // The process may be stopping.
                yield_now().await;
            }
        }

        Ok(Verdicts {
            summaries: self,
            judge,
            snapshot,
        })
    }

    fn reset_if_inputs_changed(&mut self, judge: &Judge, snapshot: &Snapshot) {
        let basis = VerdictInputs {
            rules: format!("{:?}", Revision::default()),
            first: snapshot.first.0,
            approvers: judge.approvers.clone(),
        };
        let removal = snapshot.expiries.last_removal();
        if self.basis != basis || self.removal != removal {
            *self = Self {
                basis,
                removal,
                ..Self::default()
            };
        }
    }

    fn is_current(&self, judge: &Judge, part: &Segment) -> bool {
        self.headers.get(&part.seqs.start).is_some_and(|header| {
            header.end == part.seqs.end && header.events == judge.events_seen()
        })
    }

    /// Brings one segment's header and rows up to date, reusing the stored ones if they still hold.
    fn update_part(
        &mut self,
        judge: &Judge,
        snapshot: &Snapshot,
        part: &Segment,
    ) -> anyhow::Result<()> {
        let first = part.seqs.start;
        let end = part.seqs.end;
        let name = segment_file_name(first, "tally");
        // Cases expire whole, so the rows of a segment without their entries still hold.
        let expired = snapshot.expiries.positions.count_in(first..end);

        let header = self
            .headers
            .remove(&first)
            .or_else(|| snapshot.derived.read(&name, &(&self.basis, expired)));
        let mut header = match header {
            Some(header) if header.is_prefix_of(part)? && !header.is_outdated(judge) => header,
            _ => SegmentHeader::empty_at(first),
        };
        header.events = judge.events_seen();

        if header.end < end {
            // Without the stored rows, the segment is judged again from its start.
            let verdicts = self.stored_rows(snapshot, first, &header);
            let results = self.stored_results(snapshot, first, &header);
            let mut rows = if let Some((verdicts, results)) = verdicts.zip(results) {
                SegmentRows { verdicts, results }
            } else {
                header = SegmentHeader {
                    events: header.events,
                    ..SegmentHeader::empty_at(first)
                };
                SegmentRows::default()
            };

            let added = header.extend_with(judge, snapshot, part, end, &mut self.growing)?;
            rows.verdicts.extend(added.verdicts);
            rows.results.extend(added.results);
            header.id = rand::random();
            header.leaf = part.leaf_at(end - 1)?.0;

            self.store_rows(snapshot, first, &header, &rows.verdicts);
            self.store_results(snapshot, first, &header, &rows.results);
            snapshot
                .derived
                .write(&name, &(&self.basis, expired), &header);
            self.latest = Some((header.id, rows));
        }

        self.headers.insert(first, header);
        Ok(())
    }

    fn stored_rows(
        &self,
        snapshot: &Snapshot,
        first: u64,
        header: &SegmentHeader,
    ) -> Option<Vec<VerdictRow>> {
        match &self.latest {
            Some((id, rows)) if *id == header.id => Some(rows.verdicts.clone()),
            _ => {
                let name = segment_file_name(first, "verdicts");
                snapshot.derived.read(&name, &(&self.basis, header.id))
            }
        }
    }

    fn store_rows(
        &self,
        snapshot: &Snapshot,
        first: u64,
        header: &SegmentHeader,
        rows: &[VerdictRow],
    ) {
        let name = segment_file_name(first, "verdicts");
        let basis = (&self.basis, header.id);
        snapshot.derived.write(&name, &basis, &rows);
    }
}

impl SegmentHeader {
    fn empty_at(first: u64) -> Self {
        Self {
            end: first,
            ..Self::default()
        }
    }

    /// Returns whether this covers the first entries of a segment, and not those of another ledger.
    fn is_prefix_of(&self, part: &Segment) -> anyhow::Result<bool> {
        let last = self
            .end
            .checked_sub(1)
            .filter(|seq| part.seqs.contains(seq));
        let leaf = last.map(|last| part.leaf_at(last)).transpose()?;
        Ok(leaf.is_some_and(|leaf| leaf.0 == self.leaf))
    }

    /// Returns whether a newer model event can change a row.
    fn is_outdated(&self, judge: &Judge) -> bool {
        let (seen_count, last_seen_hash) = self.events;
        let Some((seen, newer)) = judge.models.events.split_at_checked(seen_count) else {
            return true;
        };

        let latest = |model: &str, version: Option<&str>| {
            let key = (model.to_owned(), version.map(str::to_owned));
            self.uses.get(&key)
        };
        seen.last().map(|event| event.hash) != last_seen_hash
            || newer.iter().any(|event| {
                let is_first = || seen.iter().all(|other| other.model != event.model);
                let second = event.occurred.as_seconds();
                let is_used = || self.uses.keys().any(|(model, _)| *model == event.model);
                // A model's first event matters to its uses that name no version, and the meaning of
                // an outcome to all.
                (latest(&event.model, None).is_some() && is_first())
                    || (event.has_vocabulary && is_used())
                    || latest(&event.model, Some(&event.version))
                        .is_some_and(|last_use| second <= *last_use)
            })
    }

    /// Adds a row to the header's sums and bounds.
    fn include_row(&mut self, row: VerdictRow) {
        let change = self.changes.entry(row.answers).or_default();
        if row.deadline.is_none() {
            *change += row.change();
        }

        self.last_deadline = self.last_deadline.max(row.deadline);
        let spans = self.occurred.into_iter().chain(row.occurred);
        self.occurred = spans.reduce(Span::union);
        self.has_undated |= row.occurred.is_none();
    }

    fn may_overlap(&self, period: Span) -> bool {
        self.has_undated || self.occurred.is_some_and(|span| span.overlaps(period))
    }
}

impl VerdictRow {
    /// Returns what the row adds to the number of cases with its answers.
    fn change(self) -> i64 {
        if self.is_retracted { -1 } else { 1 }
    }
}

impl Verdicts<'_> {
    /// Counts the cases whose decisions and calls overlap a period, or all.
    pub(crate) fn tally(&self, period: Option<Span>) -> anyhow::Result<Tally> {
        let period = period.unwrap_or(ALL_TIME);
        let mut changes = BTreeMap::new();
        let mut add =
            |answers: AnswerSet, change: i64| *changes.entry(answers).or_insert(0) += change;
        for (part, header) in self.newest_first(period) {
            // The header's sums suffice if no deadline is pending and the period covers all rows.
            let is_final = header.last_deadline < Some(self.judge.as_of.0);
            if is_final && header.occurred.is_none_or(|span| period.contains(span)) {
                for (answers, change) in &header.changes {
                    add(*answers, *change);
                }
            } else {
                for row in self.rows(part, header, period)? {
                    add(row.answers, row.change());
                }
            }
        }

        for (own, worse) in self.chats_with_strays(period)? {
            *changes.entry(own.answers).or_insert(0) -= 1;
            *changes.entry(worse.answers).or_insert(0) += 1;
        }

        let mut tally = Tally::default();
        for (answers, cases) in changes {
            let cases = u64::try_from(cases).map_err(|_| {
                anyhow::anyhow!("the stored verdicts disagree: delete the directory `derived`")
            })?;
            tally.add_cases(answers, cases);
        }
        Ok(tally)
    }

    /// Returns a query for the IDs of the newest cases with this answer.
    pub(crate) fn newest(
        &self,
        period: Option<Span>,
        question: Option<Question>,
        answer: Rating,
        max: usize,
    ) -> anyhow::Result<String> {
        let period = period.unwrap_or(ALL_TIME);
        let mut records = BTreeSet::new();
        let mut retracted = HashSet::new();
        for (part, header) in self.newest_first(period) {
            if records.len() == max && records.first() >= Some(&part.seqs.end) {
                break;
            }
            if !header
                .changes
                .keys()
                .any(|answers| answers.has(question, answer))
            {
                continue;
            }

            let mut rows = self.rows(part, header, period)?;
            rows.retain(|row| row.answers.has(question, answer) && !row.answers.is_trial());
            let retractions = rows.iter().filter(|row| row.is_retracted);
            retracted.extend(retractions.map(|row| row.last_entry));
            for row in rows.iter().filter(|row| !row.is_retracted) {
                if !retracted.remove(&row.last_entry) {
                    records.insert(row.record);
                }
                if records.len() > max {
                    records.pop_first();
                }
            }
        }

        for (own, worse) in self.chats_with_strays(period)? {
            if worse.answers.has(question, answer) && !worse.answers.is_trial() {
                records.insert(own.record.0);
            } else {
                records.remove(&own.record.0);
            }
        }

        if records.is_empty() {
            return Ok("SELECT decision FROM entries WHERE FALSE".to_owned());
        }

        let seqs = records
            .iter()
            .map(u64::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        Ok(format!(
            "SELECT decision FROM entries WHERE seq IN ({seqs})"
        ))
    }

    /// Returns the stored answers about each chat of a period that has strays, and those with them.
    fn chats_with_strays(&self, period: Span) -> anyhow::Result<Vec<(Summary, Summary)>> {
        let mut answers = Vec::new();
        if self.judge.strays.is_empty() {
            return Ok(answers);
        }

        let ids = self.judge.strays.keys().cloned().collect();
        let chats = Vec::from_iter(self.snapshot.cases(ids, u64::MAX)?);
        for chat in self.snapshot.read_cases(&chats) {
            let (id, entries) = chat?;
            let case = Case::new(&entries);
            let mut occurred = None;
            for record in case.records().filter(|record| record.is_model_use()) {
                Span::include(&mut occurred, record.occurred().0);
            }

            if occurred.is_none_or(|span| span.overlaps(period))
                && let Some(own) = self.judge.judge_case(&case, self.judge.as_of)
            {
                let worse = self
                    .judge
                    .verdict_with_strays(id, &Vec::from_iter(&entries));
                answers.push((
                    Summary::from_judgement(&own),
                    Summary::from_judgement(&worse),
                ));
            }
        }
        Ok(answers)
    }

    /// Returns the segments that may have rows in a period, each with its header.
    fn newest_first(&self, period: Span) -> impl Iterator<Item = (&Segment, &SegmentHeader)> {
        let parts = self.snapshot.parts().rev().map(|part| {
            let header = self.summaries.headers.get(&part.seqs.start);
            (
                &**part,
                header.expect("invariant: `update` made each header"),
            )
        });
        parts.filter(move |(_, header)| header.may_overlap(period))
    }

    /// Returns the rows that apply now and overlap a period. A damaged file is rebuilt.
    fn rows(
        &self,
        part: &Segment,
        header: &SegmentHeader,
        period: Span,
    ) -> anyhow::Result<Vec<VerdictRow>> {
        let first = part.seqs.start;
        let as_of = self.judge.as_of.0;
        let mut rows = if let Some(rows) = self.summaries.stored_rows(self.snapshot, first, header)
        {
            rows
        } else {
            let rows = SegmentHeader::empty_at(first)
                .extend(self.judge, self.snapshot, part, header.end)?
                .verdicts;
            self.summaries
                .store_rows(self.snapshot, first, header, &rows);
            rows
        };

        rows.retain(|row| {
            let is_current =
                row.since <= as_of && row.deadline.is_none_or(|deadline| as_of <= deadline);
            is_current && row.occurred.is_none_or(|span| span.overlaps(period))
        });
        Ok(rows)
    }
}
