//! Counts the outcomes of an import, and prints them.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Instant;

use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::Ambiguity;
use serde_json::{Value, json};

use super::input::Input;
use crate::common::output::{Count, Lines, Output};

/// Rejected rows in text output.
const PRINTED_MAX: usize = 20;

/// Rejected rows in JSON output. Any more are only counted, so that memory stays bounded.
const LISTED_MAX: usize = 10_000;

/// Distinct notes. A file could otherwise cause one for each row.
const NOTES_MAX: usize = 40;

const MORE: &str = "... and more: `--output json` lists them";

const CHANGE_OPTIONS: &str = "for changed rows, pass `--on-change skip` or `--on-change add`; if \
                              they are other decisions, pass `--id-prefix`";

/// A row's file, by its index, and line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) file: usize,
    pub(super) line: u64,
}

pub(super) struct Summary {
    /// Records, of which a row can have several.
    pub(super) added: u64,
    pub(super) existing: u64,
    /// Rows that a filter excluded.
    pub(super) skipped: u64,
    pub(super) rows: u64,
    /// The first and the last entry that were added.
    pub(super) entries: Option<(Seq, Seq)>,
    /// The first entry that was added for each file.
    pub(super) first_entries: BTreeMap<usize, Seq>,
    /// Whether a changed row makes the import fail.
    pub(super) rejects_changes: bool,
    /// Records that were added without contents that had been erased.
    redacted: u64,
    rejected: Rows,
    changed: Rows,
    /// What the user must settle, by file.
    questions: Vec<(usize, Ambiguity)>,
    notes: BTreeSet<String>,
    files: Vec<String>,
    /// The files that are JSON arrays, in which rows are counted as items.
    arrays: BTreeSet<usize>,
    started: Instant,
}

/// Rows with a problem: all are counted, and the first are listed.
#[derive(Default)]
struct Rows {
    count: u64,
    listed: Vec<(Position, String)>,
}

impl Rows {
    fn add(&mut self, position: Position, problem: String) {
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            let at = self.listed.partition_point(|(other, _)| *other <= position);
            self.listed.insert(at, (position, problem));
        }
    }
}

impl Summary {
    /// Also prints the notes about each file as a whole.
    pub(super) fn new(inputs: &[Input]) -> Self {
        let mut summary = Self {
            added: 0,
            existing: 0,
            skipped: 0,
            rows: inputs.iter().map(|input| input.rows).sum(),
            entries: None,
            first_entries: BTreeMap::new(),
            rejects_changes: false,
            redacted: 0,
            rejected: Rows::default(),
            changed: Rows::default(),
            questions: Vec::new(),
            notes: BTreeSet::new(),
            files: inputs.iter().map(|input| input.name.clone()).collect(),
            arrays: (0..)
                .zip(inputs)
                .filter(|(_, input)| input.layout.is_array)
                .map(|(at, _)| at)
                .collect(),
            started: Instant::now(),
        };
        for input in inputs {
            summary.note(input.mapper.notes());
        }
        summary
    }

    /// Leaves the time so far out of the rate.
    pub(super) fn restart_clock(&mut self) {
        self.started = Instant::now();
    }

    pub(super) fn count_added(&mut self, position: Position, seq: Option<Seq>, is_redacted: bool) {
        self.added += 1;
        self.redacted += u64::from(is_redacted);
        if let Some(seq) = seq {
            let (first, last) = self.entries.unwrap_or((seq, seq));
            self.entries = Some((first.min(seq), last.max(seq)));
            self.first_entries.entry(position.file).or_insert(seq);
        }
    }

    pub(super) fn reject(&mut self, position: Position, error: String) {
        self.rejected.add(position, error);
    }

    pub(super) fn report_change(&mut self, position: Position, change: String) {
        self.changed.add(position, change);
    }

    pub(super) fn ask(&mut self, file: usize, questions: Vec<Ambiguity>) {
        let questions = questions.into_iter().map(|question| (file, question));
        self.questions.extend(questions);
    }

    pub(super) fn has_questions(&self) -> bool {
        !self.questions.is_empty()
    }

    /// Prints each note once, when it first occurs, so that a long import can still be interrupted.
    pub(super) fn note(&mut self, notes: Vec<String>) {
        for note in notes {
            if self.notes.len() < NOTES_MAX && !self.notes.contains(&note) {
                eprintln!("note: {note}");
                self.notes.insert(note);
            }
        }
    }

    pub(super) fn describe(&self, position: Position) -> String {
        let line = self.describe_line(position);
        match self.name_of(position.file) {
            Some(name) => format!("{name}, {line}"),
            None => line,
        }
    }

    pub(super) fn describe_line(&self, Position { file, line }: Position) -> String {
        let unit = if self.arrays.contains(&file) {
            "item"
        } else {
            "line"
        };
        format!("{unit} {line}")
    }

    /// Returns a file's name, if there are several.
    fn name_of(&self, file: usize) -> Option<&String> {
        self.files.get(file).filter(|_| self.files.len() > 1)
    }

    pub(super) fn print(&self, output: Output) -> anyhow::Result<ExitCode> {
        let rows = f64::from(u32::try_from(self.rows).unwrap_or(u32::MAX));
        let rate = (rows / self.started.elapsed().as_secs_f64()).round();
        let entries = self
            .entries
            .map(|(first, last)| json!({ "first": first.0, "last": last.0 }));
        let fields = json!({
            "added": self.added,
            "added_without_contents": self.redacted,
            "already_there": self.existing,
            "entries": entries,
            "rows_per_second": rate,
        });
        let counts = format!(
            "{} added, {} already present",
            Count(self.added),
            Count(self.existing)
        );
        let mut tail = vec![format!("; {rate} rows per second")];
        if self.redacted > 0 {
            let count = Count(self.redacted);
            tail.push(format!(
                "{count} added without contents, because an erasure covers them"
            ));
        }

        if self.changed.count > 0 && self.rejects_changes {
            tail.push(CHANGE_OPTIONS.to_owned());
        }
        if let Some((first, last)) = self.entries {
            tail.push(format!(
                "entries {first} to {last}; `candor record retract` undoes an import"
            ));
        }

        self.print_with(
            output,
            fields,
            Lines::default(),
            (&counts, &tail.join("\n")),
        )
    }

    /// Prints `text`, the rejected and changed rows, and their counts between `head` and `tail`. If
    /// there are questions, they take the place of the rows and counts.
    pub(super) fn print_with(
        &self,
        output: Output,
        mut fields: Value,
        mut text: Lines,
        (head, tail): (&str, &str),
    ) -> anyhow::Result<ExitCode> {
        let row = |(position, problem): &(Position, String)| json!({ "file": self.files.get(position.file), "line": position.line, "problem": problem });
        let question = |(file, it): &(usize, Ambiguity)| json!({ "file": self.files.get(*file), "problem": it.problem, "options": it.options });
        let common = [
            ("rows", json!(self.rows)),
            ("skipped", json!(self.skipped)),
            ("refused_count", json!(self.rejected.count)),
            ("refused", self.rejected.listed.iter().map(row).collect()),
            ("changed_count", json!(self.changed.count)),
            ("changed", self.changed.listed.iter().map(row).collect()),
            ("questions", self.questions.iter().map(question).collect()),
            ("notes", json!(self.notes)),
        ];
        if let Some(fields) = fields.as_object_mut() {
            fields.extend(common.map(|(name, value)| (name.to_owned(), value)));
        }

        output.print(fields, || {
            if self.has_questions() {
                self.write_questions(&mut text);
            } else {
                self.write_rows(&mut text, (head, tail));
            }
            text.into_text()
        })?;

        // A filter that excludes every row is probably a mistake, such as the wrong preset.
        let is_complete = self.rejected.count == 0
            && (self.changed.count == 0 || !self.rejects_changes)
            && !self.has_questions()
            && (self.skipped < self.rows || self.rows == 0);
        Ok(if is_complete {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }

    fn write_questions(&self, text: &mut Lines) {
        for (file, question) in self.questions.iter().take(PRINTED_MAX) {
            let name = self.name_of(*file).map(|name| format!("{name}: "));
            let name = name.unwrap_or_default();
            let problem = &question.problem;
            text.push(format_args!("{name}{problem}; pass one of"));
            for option in &question.options {
                text.push(format_args!("    {option}"));
            }
        }

        if self.questions.len() > PRINTED_MAX {
            text.push(MORE);
        }
        text.push("nothing was imported");
    }

    fn write_rows(&self, text: &mut Lines, (head, tail): (&str, &str)) {
        for rows in [&self.rejected, &self.changed] {
            for (position, problem) in rows.listed.iter().take(PRINTED_MAX) {
                let place = self.describe(*position);
                text.push(format_args!("{place}: {}", escaped(problem)));
            }
            if rows.listed.len() > PRINTED_MAX {
                text.push(MORE);
            }
        }

        let count = |rows, what| match rows {
            0 => String::new(),
            rows => format!(", {} {what}", Count(rows)),
        };
        text.push(format_args!(
            "{head}, {} rejected{}{}{tail}",
            Count(self.rejected.count),
            count(self.changed.count, "changed"),
            count(self.skipped, "filtered out"),
        ));
    }
}
