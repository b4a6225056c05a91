//! Judges the cases of a segment's next entries. A long case is extended by its new records.

use std::collections::BTreeSet;

use candor_ledger::entry::Entry;
use candor_ledger::time::Micros;
use candor_records::case::Case;
use candor_records::judge::mandate::GrowingCase;

use super::answers::{CaseAnswers, violations};
use super::result_log::ResultBatch;
use super::{SegmentHeader, SegmentRows, VerdictRow};
use crate::governance::Judge;
use crate::governance::results::{CaseResults, ResultChange};
use crate::long_cases::{LONG_CASE_ENTRIES, LongCases};
use crate::replica::Snapshot;
use crate::replica::segment::Segment;
use crate::replica::snapshot::{Cases, Selection, parse_entries};

/// Updating a case's findings reads all of it. Unless new records change which questions have
/// a violation, that waits for up to twice this many microseconds for each of its records.
const SCAN_DELAY_PER_RECORD: u64 = 10_000;

/// The long cases that have grown lately.
#[derive(Default)]
pub(super) struct GrowingCases {
    cases: LongCases<LongCase>,
    /// The first entry that they do not cover, and the model events under which they were judged.
    end: u64,
    events: (usize, Option<[u8; 32]>),
}

struct LongCase {
    growing: GrowingCase,
    answers: CaseAnswers,
}

/// One extension of a header.
struct Update<'u> {
    judge: &'u Judge,
    snapshot: &'u Snapshot,
    header: &'u mut SegmentHeader,
    long_cases: LongCases<LongCase>,
    verdicts: Vec<VerdictRow>,
    changes: Vec<ResultChange>,
}

impl SegmentHeader {
    /// Judges the cases of the segment's next entries, and returns the new rows.
    pub(super) fn extend(
        &mut self,
        judge: &Judge,
        snapshot: &Snapshot,
        part: &Segment,
        end: u64,
    ) -> anyhow::Result<SegmentRows> {
        self.extend_with(judge, snapshot, part, end, &mut GrowingCases::default())
    }

    /// Like [`Self::extend`], and uses and updates what is known about long cases.
    pub(super) fn extend_with(
        &mut self,
        judge: &Judge,
        snapshot: &Snapshot,
        part: &Segment,
        end: u64,
        growing: &mut GrowingCases,
    ) -> anyhow::Result<SegmentRows> {
        let new = self.end..end;
        let mut added = Cases::new();
        Selection::Records.each(part, |id, seq| {
            if new.contains(&seq) {
                added.entry(id.to_owned()).or_default().push(seq);
            }
        })?;

        let mut known = std::mem::take(growing);
        if known.end != new.start || known.events != judge.events_seen() {
            known = GrowingCases::default();
        }

        let mut update = Update {
            judge,
            snapshot,
            header: self,
            long_cases: known.cases,
            verdicts: Vec::new(),
            changes: Vec::new(),
        };
        let others = update.extend_long_cases(added)?;
        update.judge_whole(snapshot.find(Selection::Records, others, end)?)?;

        update.header.end = end;
        *growing = GrowingCases {
            cases: update.long_cases,
            end,
            events: judge.events_seen(),
        };
        let results = vec![ResultBatch {
            end,
            events: judge.models.events.len(),
            changes: update.changes,
        }];
        Ok(SegmentRows {
            verdicts: update.verdicts,
            results,
        })
    }
}

impl Update<'_> {
    /// Adds their records to the known cases. Returns the IDs of those that must be judged whole.
    fn extend_long_cases(&mut self, added: Cases) -> anyhow::Result<Vec<String>> {
        let mut others = Vec::new();
        let mut known = Vec::new();
        let mut wanted = Vec::new();
        for (id, seqs) in added {
            if let Some((case, len)) = self.long_cases.take(&id) {
                wanted.extend(&seqs);
                known.push((id, case, len + seqs.len(), seqs));
            } else {
                others.push(id);
            }
        }

        let lines = self.snapshot.lines_at(std::mem::take(&mut wanted))?;
        let mut extensible = Vec::new();
        for (id, mut case, len, seqs) in known {
            let added = parse_entries(&seqs, &lines)?;
            if let Some(needed) = case.growing.add(&added, &self.judge.models.approvals) {
                let needed: Vec<_> = needed.into_iter().map(|seq| seq.0).collect();
                wanted.extend(&needed);
                extensible.push((id, case, len, added, needed));
            } else {
                others.push(id);
            }
        }

        let lines = self.snapshot.lines_at(wanted)?;
        for (id, mut case, len, added, needed) in extensible {
            let earlier = parse_entries(&needed, &lines)?;
            if self.extend_case(&id, &mut case, len, (&added, &earlier)) {
                self.long_cases.keep(id, case, len);
            } else {
                others.push(id);
            }
        }
        Ok(others)
    }

    /// Returns `false`, and adds no row, if the case must be judged whole.
    fn extend_case(
        &mut self,
        id: &str,
        case: &mut LongCase,
        len: usize,
        (added, earlier): (&[Entry], &[Entry]),
    ) -> bool {
        // A true result with an earlier date may not be the one that counts.
        let records = Case::new(added);
        if records
            .true_outcome()
            .is_some_and(|outcome| !outcome.delay().is_zero())
        {
            return false;
        }

        let judge = self.judge;
        let approvals = &judge.models.approvals;
        let entries = (added, earlier);
        let Some(part) = case
            .growing
            .judge(entries, approvals, &judge.approvers, Micros(0))
        else {
            return false;
        };

        // The review that it then waits for is stored with a record that may not be in this part.
        if part.judgement.needs_a_person() {
            return false;
        }

        let first_added = added.first().map(|entry| entry.seq);
        let known = part.case.entries();
        let known = Case::new(known.filter(|entry| Some(entry.seq) < first_added));
        let judgement = judge.judge_case(&known, Micros(0));
        let earlier_results =
            CaseResults::new(&known, approvals, judgement.as_ref()).limited_to(&part.judged, None);

        let truth = records.truth().map(|truth| truth.to_string());
        let results = CaseResults::new(&part.case, approvals, Some(&part.judgement))
            .limited_to(&part.judged, truth);
        self.changes
            .extend(results.changes_since(earlier_results, id));

        let before = case.answers.rows();
        case.answers.note_uses(&before, self.header);
        case.answers.add(&records, &part.judged, &part.judgement);
        let after = case.answers.rows();
        case.answers.note_uses(&after, self.header);

        // Updates in the same period share one scan.
        let weight = u64::try_from(len.next_power_of_two()).unwrap_or(1);
        let period = weight * SCAN_DELAY_PER_RECORD;
        let mut scan_from = 0;
        if violations(&before) == violations(&after)
            && let Some(last) = added.last()
        {
            scan_from = last.time.0.next_multiple_of(period);
        }

        let delayed = |row: VerdictRow| VerdictRow {
            scan_from,
            scan_period: period,
            ..row
        };
        self.add_rows(before.into_iter().map(delayed), true);
        self.add_rows(after.into_iter().map(delayed), false);
        true
    }

    fn judge_whole(&mut self, cases: Cases) -> anyhow::Result<()> {
        let approvals = &self.judge.models.approvals;
        let cases = Vec::from_iter(cases);
        for case in self.snapshot.read_cases(&cases) {
            let (id, entries) = case?;
            let covered = entries.partition_point(|entry| entry.seq.0 < self.header.end);
            let (earlier, added) = entries.split_at(covered);

            // Retract the answers that the case had before these entries.
            let mut case = Case::new(earlier);
            let (_, earlier_results) = self.add_case(&case, true);

            for entry in added {
                case.push(entry);
            }
            let (answers, results) = self.add_case(&case, false);
            let is_extensible = entries.len() >= LONG_CASE_ENTRIES && !results.needs_a_person;
            self.changes
                .extend(results.changes_since(earlier_results, id));

            if is_extensible && let Some(growing) = GrowingCase::new(&case, approvals) {
                let case = LongCase { growing, answers };
                self.long_cases.keep(id.to_owned(), case, entries.len());
            }
        }
        Ok(())
    }

    /// Adds the rows of a whole case. With `is_retracted`, they take its answers back.
    fn add_case(&mut self, case: &Case<'_>, is_retracted: bool) -> (CaseAnswers, CaseResults) {
        let mut answers = CaseAnswers::default();
        if case.entries().next().is_none() {
            return (answers, CaseResults::default());
        }

        let judgement = self.judge.judge_case(case, Micros(0)).unwrap_or_default();
        answers.add(case, &BTreeSet::new(), &judgement);
        let rows = answers.rows();
        answers.note_uses(&rows, self.header);
        self.add_rows(rows, is_retracted);

        let approvals = &self.judge.models.approvals;
        (answers, CaseResults::new(case, approvals, Some(&judgement)))
    }

    fn add_rows(&mut self, rows: impl IntoIterator<Item = VerdictRow>, is_retracted: bool) {
        for mut row in rows {
            row.is_retracted = is_retracted;
            self.header.include_row(row);
            self.verdicts.push(row);
        }
    }
}
