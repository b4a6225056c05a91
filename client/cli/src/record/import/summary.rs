//! Counts the outcomes of an import, and prints them.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Instant;

use candor_ledger::escape::escaped;
use serde_json::{Value, json};

use super::input::Input;
use crate::common::output::{Count, Lines, Output};

/// Rejected rows in text output.
const PRINTED_MAX: usize = 20;

/// Rejected rows in JSON output. Any more are only counted, so that memory stays bounded.
const LISTED_MAX: usize = 10_000;

/// Distinct notes. A file could otherwise cause one for each row.
const NOTES_MAX: usize = 20;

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
    rejected: u64,
    errors: Vec<(Position, String)>,
    notes: BTreeSet<String>,
    files: Vec<String>,
    /// The files that are JSON arrays, in which rows are counted as items.
    arrays: BTreeSet<usize>,
    started: Instant,
}

impl Summary {
    pub(super) fn new(inputs: &[Input]) -> Self {
        Self {
            added: 0,
            existing: 0,
            skipped: 0,
            rows: inputs.iter().map(|input| input.rows).sum(),
            rejected: 0,
            errors: Vec::new(),
            notes: BTreeSet::new(),
            files: inputs.iter().map(|input| input.name.clone()).collect(),
            arrays: (0..)
                .zip(inputs)
                .filter(|(_, input)| input.layout.is_array)
                .map(|(at, _)| at)
                .collect(),
            started: Instant::now(),
        }
    }

    /// Leaves the time so far out of the rate.
    pub(super) fn restart_clock(&mut self) {
        self.started = Instant::now();
    }

    pub(super) fn reject(&mut self, position: Position, error: String) {
        self.rejected += 1;
        if error.contains("`model`: is missing") {
            self.note(vec![
                "if the file names no model, pass `--set model=NAME` or `--map model=COLUMN`"
                    .to_owned(),
            ]);
        }
        if self.errors.len() < LISTED_MAX {
            let at = self.errors.partition_point(|(other, _)| *other <= position);
            self.errors.insert(at, (position, error));
        }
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

    pub(super) fn describe(&self, Position { file, line }: Position) -> String {
        let unit = if self.arrays.contains(&file) {
            "item"
        } else {
            "line"
        };
        match self.files.get(file).filter(|_| self.files.len() > 1) {
            Some(name) => format!("{name}, {unit} {line}"),
            None => format!("{unit} {line}"),
        }
    }

    pub(super) fn print(&self, output: Output) -> anyhow::Result<ExitCode> {
        let rows = f64::from(u32::try_from(self.rows).unwrap_or(u32::MAX));
        let rate = (rows / self.started.elapsed().as_secs_f64()).round();
        let fields =
            json!({ "added": self.added, "already_there": self.existing, "rows_per_second": rate });
        let counts = format!(
            "{} added, {} already present",
            Count(self.added),
            Count(self.existing)
        );
        self.print_with(
            output,
            fields,
            Lines::default(),
            (&counts, &format!("; {rate} rows per second")),
        )
    }

    /// Prints `text`, the rejected rows, and a last line with their count between `head` and `tail`.
    pub(super) fn print_with(
        &self,
        output: Output,
        mut fields: Value,
        mut text: Lines,
        (head, tail): (&str, &str),
    ) -> anyhow::Result<ExitCode> {
        let error = |(position, error): &(Position, String)| json!({ "file": self.files.get(position.file), "line": position.line, "problem": error });
        let common = [
            ("rows", json!(self.rows)),
            ("skipped", json!(self.skipped)),
            ("refused_count", json!(self.rejected)),
            ("refused", self.errors.iter().map(error).collect()),
            ("notes", json!(self.notes)),
        ];
        if let Some(fields) = fields.as_object_mut() {
            fields.extend(common.map(|(name, value)| (name.to_owned(), value)));
        }
        output.print(fields, || {
            for (position, error) in self.errors.iter().take(PRINTED_MAX) {
                text.push(format_args!(
                    "{}: {}",
                    self.describe(*position),
                    escaped(error)
                ));
            }
            if self.errors.len() > PRINTED_MAX {
                text.push("... and more: `--output json` lists them");
            }
            let skipped = match self.skipped {
                0 => String::new(),
                rows => format!(", {} filtered out", Count(rows)),
            };
            text.push(format_args!(
                "{head}, {} rejected{skipped}{tail}",
                Count(self.rejected)
            ));
            text.into_text()
        })?;
        // A filter that excludes every row is probably a mistake, such as the wrong preset.
        let is_complete = self.rejected == 0 && (self.skipped < self.rows || self.rows == 0);
        Ok(if is_complete {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        })
    }
}
