//! What a case's findings amount to, in a form to which the findings of further records can be added.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;
use candor_records::case::Case;
use candor_records::mandate::{Answer, Finding, Judgement, Question, Rating};
use candor_records::view::{Record, Revision};

use super::{SegmentHeader, VerdictRow};
use crate::governance::{AnswerSet, Summary};
use crate::replica::outline::Span;

#[derive(Default)]
pub(super) struct CaseAnswers {
    /// For each answer before any deadline: one such finding, and all records that have one.
    findings: BTreeMap<(Question, Rating), (Finding, BTreeSet<Seq>)>,
    /// For each question, the finding that becomes "no" first.
    first_due: BTreeMap<Question, Finding>,
    /// The deadlines of the findings that were added last. Those of the others have earlier rows.
    deadlines: BTreeSet<u64>,
    last_entry: u64,
    occurred: Option<Span>,
    /// By model and version, the second of the latest use.
    uses: BTreeMap<(String, Option<String>), u64>,
    has_retractions: bool,
}

impl CaseAnswers {
    /// Adds records, with their findings before any deadline. A judgement of `replaced` records is
    /// among those findings too.
    pub(super) fn add(
        &mut self,
        added: &Case<'_>,
        replaced: &BTreeSet<Seq>,
        judgement: &Judgement,
    ) {
        self.last_entry = added.entries().next_back().map_or(0, |entry| entry.seq.0);
        self.has_retractions |= !added.retracted().is_empty();
        for record in added.records().filter(|record| record.is_model_use()) {
            Span::include(&mut self.occurred, record.occurred().0);
        }

        let records = added.entries().filter_map(Record::of);
        for record in records.filter(|record| record.is_model_use()) {
            for (name, version) in record.model_spellings(Revision::default()) {
                let key = (name.to_owned(), version.map(str::to_owned));
                let latest = self.uses.entry(key).or_default();
                *latest = record.occurred().as_seconds().max(*latest);
            }
        }

        for (_, records) in self.findings.values_mut() {
            for seq in replaced {
                records.remove(seq);
            }
        }

        self.deadlines.clear();
        for finding in &judgement.findings {
            let answer = self.findings.entry((finding.question, finding.rating()));
            let (_, records) = answer.or_insert_with(|| (finding.clone(), BTreeSet::new()));
            records.insert(finding.entry);

            let Some(deadline) = finding.deadline else {
                continue;
            };
            self.deadlines.insert(deadline.0);
            let first = self.first_due.get(&finding.question);
            if first.is_none_or(|first| finding.deadline < first.deadline) {
                self.first_due.insert(finding.question, finding.clone());
            }
        }
    }

    /// Returns a row for the time before each deadline, and one for ever after. A case with nothing
    /// to judge has none.
    pub(super) fn rows(&self) -> Vec<VerdictRow> {
        let mut judgement = Judgement::default();
        for (finding, records) in self.findings.values() {
            if let Some(newest) = records.last() {
                let mut finding = finding.clone();
                finding.entry = *newest;
                judgement.findings.push(finding);
            }
        }
        if judgement.findings.is_empty() {
            return Vec::new();
        }

        let first_deadlines = self.first_due.values().filter_map(|first| first.deadline);
        let mut deadlines = self.deadlines.clone();
        deadlines.extend(first_deadlines.map(|time| time.0));

        let mut rows = Vec::new();
        let mut since = 0;
        for deadline in deadlines.into_iter().map(Some).chain([None]) {
            let summary = Summary::from_judgement(&judgement);
            rows.push(VerdictRow {
                is_retracted: false,
                last_entry: self.last_entry,
                record: summary.record.0,
                answers: summary.answers,
                since,
                deadline,
                occurred: self.occurred,
                scan_from: 0,
            });

            for first in self.first_due.values() {
                if first.deadline.map(|time| time.0) == deadline {
                    let mut missed = first.clone();
                    missed.answer = Answer::No;
                    judgement.findings.push(missed);
                }
            }
            since = deadline.unwrap_or_default().saturating_add(1);
        }
        rows
    }

    /// Notes in a header which model events could change these answers.
    pub(super) fn note_uses(&self, rows: &[VerdictRow], header: &mut SegmentHeader) {
        let is_approved = |row: &VerdictRow| row.answers.has(Some(Question::Approved), Rating::Yes);

        // An approved use depends only on the events that occurred before it.
        let is_settled = rows.iter().all(is_approved) && !self.has_retractions;
        for (model, second) in &self.uses {
            let latest = header.uses.entry(model.clone()).or_default();
            *latest = if is_settled {
                (*second).max(*latest)
            } else {
                u64::MAX
            };
        }
    }
}

/// Returns each change of the answers in these rows, with its time.
pub(super) fn timeline(rows: &[VerdictRow]) -> Vec<(u64, AnswerSet)> {
    let mut changes: Vec<_> = rows.iter().map(|row| (row.since, row.answers)).collect();
    changes.dedup_by_key(|(_, answers)| *answers);
    changes
}
