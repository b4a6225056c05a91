//! What a case's findings amount to, in a form to which the findings of further records can be added.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;
use candor_records::case::Case;
use candor_records::judge::mandate::{Answer, Finding, Judgement, Question, Rating};
use candor_records::record::view::{Record, Revision};

use super::{SegmentHeader, VerdictRow};
use crate::governance::Summary;
use crate::replica::outline::Span;

#[derive(Default)]
pub(super) struct CaseAnswers {
    /// For each answer before any deadline: one such finding, and all records that have one.
    findings: BTreeMap<(Question, Rating), (Finding, BTreeSet<Seq>)>,
    /// For each question, the findings that become "no" with time.
    due: BTreeMap<Question, DueFindings>,
    /// The deadlines of the findings that were added last. Those of the others have earlier rows.
    deadlines: BTreeSet<u64>,
    last_entry: u64,
    occurred: Option<Span>,
    /// By model and version, the second of the latest use.
    uses: BTreeMap<(String, Option<String>), u64>,
    has_retractions: bool,
    is_trial: bool,
    /// Whether an outcome agrees only with a trial.
    is_matched: bool,
}

struct DueFindings {
    /// One of them, as it is after its deadline.
    missed: Finding,
    /// The first deadline of each record, and the same in the order of time.
    by_record: BTreeMap<Seq, u64>,
    by_time: BTreeSet<(u64, Seq)>,
}

impl DueFindings {
    fn like(finding: &Finding) -> Self {
        let mut missed = finding.clone();
        missed.answer = Answer::No;
        Self {
            missed,
            by_record: BTreeMap::new(),
            by_time: BTreeSet::new(),
        }
    }

    fn insert(&mut self, record: Seq, deadline: u64) {
        let first = self
            .remove(record)
            .map_or(deadline, |known| known.min(deadline));
        self.by_record.insert(record, first);
        self.by_time.insert((first, record));
    }

    fn remove(&mut self, record: Seq) -> Option<u64> {
        let deadline = self.by_record.remove(&record)?;
        self.by_time.remove(&(deadline, record));
        Some(deadline)
    }

    fn first_deadline(&self) -> Option<u64> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }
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
            for (name, version) in record.all_model_spellings(Revision::default()) {
                let key = (name.to_owned(), version.map(str::to_owned));
                let latest = self.uses.entry(key).or_default();
                *latest = record.occurred().as_seconds().max(*latest);
            }
        }

        for seq in replaced {
            for (_, records) in self.findings.values_mut() {
                records.remove(seq);
            }
            for due in self.due.values_mut() {
                due.remove(*seq);
            }
        }

        self.is_trial = judgement.is_trial();
        self.is_matched = judgement.findings.iter().any(Finding::is_about_trial);
        self.deadlines.clear();
        for finding in &judgement.findings {
            let answer = self.findings.entry((finding.question, finding.rating()));
            let (_, records) = answer.or_insert_with(|| (finding.clone(), BTreeSet::new()));
            records.insert(finding.entry);

            let Some(deadline) = finding.deadline else {
                continue;
            };
            self.deadlines.insert(deadline.0);
            self.due
                .entry(finding.question)
                .or_insert_with(|| DueFindings::like(finding))
                .insert(finding.entry, deadline.0);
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

        let mut deadlines = self.deadlines.clone();
        deadlines.extend(self.due.values().filter_map(DueFindings::first_deadline));

        let mut rows = Vec::new();
        let mut since = 0;
        for deadline in deadlines.into_iter().map(Some).chain([None]) {
            let summary = Summary::from_judgement(&judgement);
            rows.push(VerdictRow {
                is_retracted: false,
                last_entry: self.last_entry,
                record: summary.record.0,
                answers: summary.answers.with_marks(self.is_trial, self.is_matched),
                since,
                deadline,
                occurred: self.occurred,
                scan_from: 0,
                scan_period: 1,
            });

            for due in self.due.values() {
                if deadline.is_some() && due.first_deadline() == deadline {
                    judgement.findings.push(due.missed.clone());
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

/// Returns the questions that these rows answer with "no" before any deadline.
pub(super) fn violations(rows: &[VerdictRow]) -> Vec<Question> {
    let is_violated = |question: &Question| {
        let first = rows.first();
        first.is_some_and(|row| row.answers.has(Some(*question), Rating::No))
    };
    Question::ALL.into_iter().filter(is_violated).collect()
}
