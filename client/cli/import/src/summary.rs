//! Counts the outcomes of an import.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use candor_client::NewRecord;
use candor_client::internal::Position;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::Ambiguity;

use crate::Reporter;
use crate::input::{Input, LISTED_MAX};

/// Distinct notes. A file could otherwise cause one for each row.
const NOTES_MAX: usize = 40;

/// The rows that one note names.
const NAMED_MAX: usize = 5;

pub struct Summary {
    /// Records, of which a row can have several.
    pub added: u64,
    pub existing: u64,
    /// Rows that a filter excluded.
    pub skipped: u64,
    pub rows: u64,
    /// The first and the last entry that were added.
    pub entries: Option<(Seq, Seq)>,
    /// The first entry that was added for each file.
    pub(crate) first_entries: BTreeMap<usize, Seq>,
    /// Whether a changed row makes the import fail.
    pub(crate) rejects_changes: bool,
    /// Records that were added without contents that had been erased.
    pub redacted: u64,
    pub rejected: RowProblems,
    pub changed: RowProblems,
    /// CSV rows whose last columns count as empty.
    pub short: RowProblems,
    /// Records that equal one which another value has replaced: those added again, and the others.
    returned: RowProblems,
    outdated: RowProblems,
    /// What the user must settle, by file.
    pub questions: Vec<(usize, Ambiguity)>,
    pub notes: BTreeSet<String>,
    pub files: Vec<String>,
    /// The files that are JSON arrays, in which rows are counted as items.
    arrays: BTreeSet<usize>,
    started: Instant,
    reporter: Arc<dyn Reporter>,
}

/// Rows with a problem: all are counted, and the first are listed.
#[derive(Default)]
pub struct RowProblems {
    pub count: u64,
    pub listed: Vec<(Position, String)>,
}

impl RowProblems {
    fn add(&mut self, position: Position, problem: String) {
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            let index = self.listed.partition_point(|(other, _)| *other <= position);
            self.listed.insert(index, (position, problem));
        }
    }
}

impl Summary {
    /// Also reports the notes about each file as a whole.
    pub(crate) fn new(inputs: &[Input], reporter: &Arc<dyn Reporter>) -> Self {
        let mut summary = Self {
            added: 0,
            existing: 0,
            skipped: 0,
            rows: inputs.iter().map(|input| input.rows).sum(),
            entries: None,
            first_entries: BTreeMap::new(),
            rejects_changes: false,
            redacted: 0,
            rejected: RowProblems::default(),
            changed: RowProblems::default(),
            short: RowProblems::default(),
            returned: RowProblems::default(),
            outdated: RowProblems::default(),
            questions: Vec::new(),
            notes: BTreeSet::new(),
            files: inputs.iter().map(|input| input.name.clone()).collect(),
            arrays: (0..)
                .zip(inputs)
                .filter(|(_, input)| input.layout.is_array)
                .map(|(index, _)| index)
                .collect(),
            started: Instant::now(),
            reporter: Arc::clone(reporter),
        };

        for input in inputs {
            summary.add_notes(input.mapper.notes());
        }
        summary.warn_of_short_rows(inputs);
        summary
    }

    /// Warns before any row is added, however many notes there are.
    fn warn_of_short_rows(&mut self, inputs: &[Input]) {
        for (file, input) in inputs.iter().enumerate() {
            for &line in &input.short_lines {
                self.short
                    .add(Position { file, line }, "too few cells".to_owned());
            }
        }
        self.short.count = inputs.iter().map(|input| input.short_rows).sum();

        if let Some(rows) = self.name_rows(&self.short) {
            let warning = format!(
                "the last columns count as empty in {rows}; if an earlier cell is missing, values \
                 land in the wrong fields, which may be permanent; `--reject-short-rows` rejects \
                 such rows"
            );
            self.reporter.notice(&format!("warning: {warning}"));
            self.notes.insert(warning);
        }
    }

    /// Leaves the time so far out of the rate.
    pub(crate) fn restart_clock(&mut self) {
        self.started = Instant::now();
    }

    pub(crate) fn count_added(&mut self, position: Position, seq: Option<Seq>, is_redacted: bool) {
        self.added += 1;
        if is_redacted {
            self.redacted += 1;
        }

        if let Some(seq) = seq {
            let (first, last) = self.entries.unwrap_or((seq, seq));
            self.entries = Some((first.min(seq), last.max(seq)));
            self.first_entries.entry(position.file).or_insert(seq);
        }
    }

    pub(crate) fn reject(&mut self, position: Position, error: String) {
        self.rejected.add(position, error);
    }

    pub(crate) fn report_change(&mut self, position: Position, change: String) {
        self.changed.add(position, change);
    }

    pub(crate) fn report_return(&mut self, position: Position, record: &NewRecord) {
        self.returned.add(position, describe_record(record));
    }

    pub(crate) fn report_outdated(&mut self, position: Position, record: &NewRecord) {
        self.existing += 1;
        self.outdated.add(position, describe_record(record));
    }

    /// Names the rows that repeat a replaced value or lack a decision, however many other notes there are.
    pub(crate) fn add_final_notes(&mut self, unmatched: Option<String>) {
        let returned = self.name_rows(&self.returned).map(|rows| {
            format!("values that have returned to an earlier one are added again: {rows}")
        });
        let outdated = self.name_rows(&self.outdated).map(|rows| {
            format!(
                "values that a later record has replaced are not added again: {rows}; if they hold \
                 again, give them a time, as with `--set outcome.occurred=DATE`; a decision needs \
                 `--on-change add`"
            )
        });

        for note in [returned, outdated, unmatched].into_iter().flatten() {
            self.reporter.notice(&format!("note: {note}"));
            self.notes.insert(note);
        }
    }

    fn name_rows(&self, rows: &RowProblems) -> Option<String> {
        let named: Vec<_> = rows
            .listed
            .iter()
            .take(NAMED_MAX)
            .map(|(position, record)| format!("{} ({record})", self.describe(*position)))
            .collect();
        match rows.listed.len() {
            0 => None,
            1..=NAMED_MAX => Some(named.join(", ")),
            _ => Some(format!(
                "{} and others, {} in all",
                named.join(", "),
                rows.count
            )),
        }
    }

    pub(crate) fn add_questions(&mut self, file: usize, questions: Vec<Ambiguity>) {
        let questions = questions.into_iter().map(|question| (file, question));
        self.questions.extend(questions);
    }

    pub fn has_questions(&self) -> bool {
        !self.questions.is_empty()
    }

    /// Reports each note once, when it first occurs, so that a long import can still be interrupted.
    pub(crate) fn add_notes(&mut self, notes: Vec<String>) {
        for note in notes {
            if self.notes.len() < NOTES_MAX && !self.notes.contains(&note) {
                self.reporter.notice(&format!("note: {note}"));
                self.notes.insert(note);
            }
        }
    }

    pub fn describe(&self, position: Position) -> String {
        let line = self.describe_line(position);
        match self.file_label(position.file) {
            Some(name) => format!("{name}, {line}"),
            None => line,
        }
    }

    pub(crate) fn describe_line(&self, Position { file, line }: Position) -> String {
        let unit = if self.arrays.contains(&file) {
            "item"
        } else {
            "line"
        };
        format!("{unit} {line}")
    }

    /// Returns a file's name, if there are several.
    pub fn file_label(&self, file: usize) -> Option<&String> {
        if self.files.len() > 1 {
            self.files.get(file)
        } else {
            None
        }
    }

    pub fn rows_per_second(&self) -> f64 {
        let rows = f64::from(u32::try_from(self.rows).unwrap_or(u32::MAX));
        (rows / self.started.elapsed().as_secs_f64()).round()
    }

    /// Returns whether no row needs the user's attention.
    pub fn is_success(&self) -> bool {
        // A filter that excludes every row is probably a mistake, such as the wrong preset.
        let is_all_filtered = self.rows > 0 && self.skipped >= self.rows;
        self.rejected.count == 0
            && !self.has_rejected_changes()
            && !self.has_questions()
            && !is_all_filtered
    }

    pub fn has_rejected_changes(&self) -> bool {
        self.rejects_changes && self.changed.count > 0
    }
}

fn describe_record(record: &NewRecord) -> String {
    format!(
        "{} of `{}`",
        record.kind,
        escaped(&record.subject.to_string())
    )
}
