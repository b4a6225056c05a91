//! Coverage tables: for each fault, the operations invoked during it and the items checked
//! afterwards.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};

use super::{ALL, CheckResult, Run, Verdict, coverage};
use crate::history::F;

/// The row for operations invoked while no fault was active.
const NO_FAULT: &str = "nothing";

/// The coverage of one or more runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    runs: u64,
    /// Verified responses to operations invoked during a fault, by fault and function.
    answers: BTreeMap<String, BTreeMap<String, u64>>,
    /// Items that checkers found valid in runs that had a fault, by fault and checker.
    looked_at: BTreeMap<String, BTreeMap<String, u64>>,
}

impl Coverage {
    /// Computes one run's coverage from its check results.
    pub fn of(run: &Run, check_results: &[CheckResult]) -> Self {
        let during = coverage::during(run);
        let passed = check_results
            .iter()
            .filter(|result| result.verdict == Verdict::True);
        let counts: BTreeMap<String, u64> = passed
            .map(|result| (result.checker.to_owned(), result.looked_at))
            .collect();

        let mut answers = BTreeMap::new();
        for (fault, by_function) in &during {
            let by_function = by_function
                .iter()
                .map(|(f, count)| (f.as_str().to_owned(), *count));
            answers.insert(fault.unwrap_or(NO_FAULT).to_owned(), by_function.collect());
        }

        let faults = during.keys().map(|fault| fault.unwrap_or(NO_FAULT));
        Self {
            runs: 1,
            looked_at: faults
                .map(|fault| (fault.to_owned(), counts.clone()))
                .collect(),
            answers,
        }
    }

    /// Adds the coverage of other runs.
    pub fn add(&mut self, other: &Self) {
        self.runs += other.runs;
        for (into, from) in [
            (&mut self.answers, &other.answers),
            (&mut self.looked_at, &other.looked_at),
        ] {
            for (fault, counts) in from {
                let into = into.entry(fault.clone()).or_default();
                for (column, count) in counts {
                    *into.entry(column.clone()).or_default() += count;
                }
            }
        }
    }

    /// Lists the combinations with these faults that no run has covered.
    pub fn holes(&self, faults: &[&str]) -> Vec<String> {
        let mut holes = Vec::new();
        let names = || ALL.iter().map(|checker| checker.name);
        for fault in faults {
            let is_uncovered = |table: &BTreeMap<String, BTreeMap<String, u64>>, column: &str| {
                table
                    .get(*fault)
                    .and_then(|row| row.get(column))
                    .is_none_or(|count| *count == 0)
            };

            let missing_operations = F::ALL.iter().map(|f| f.as_str());
            let missing_operations =
                missing_operations.filter(|column| is_uncovered(&self.answers, column));
            let missing_checkers = names().filter(|column| is_uncovered(&self.looked_at, column));
            holes.extend(
                missing_operations
                    .chain(missing_checkers)
                    .map(|column| format!("{fault} x {column}")),
            );
        }
        holes
    }

    /// Writes the tables to a file, replacing the section with this title.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the file has no such section.
    pub fn write(&self, path: &Path, title: &str, command: &str) -> anyhow::Result<()> {
        let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
        let heading = format!("## {title}\n");
        let (before, rest) = text
            .split_once(&heading)
            .with_context(|| format!("`{}` has no `{}`", path.display(), heading.trim()))?;
        let after = rest
            .find("\n## ")
            .map_or("", |at| rest.get(at..).unwrap_or_default());
        ensure!(self.runs > 0, "there are no runs to report");

        let tables = self.tables(command);
        fs::write(path, format!("{before}{heading}{tables}{after}"))?;
        Ok(())
    }

    fn tables(&self, command: &str) -> String {
        let mut text = format!("\n`{command}`: {} runs, all valid.\n", self.runs);

        let operations: Vec<&str> = F::ALL.iter().map(|f| f.as_str()).collect();
        text += "\nVerified responses to operations invoked during each fault:\n\n";
        table(&mut text, &operations, &self.answers);

        let checkers: Vec<&str> = ALL.iter().map(|checker| checker.name).collect();
        text += "\nItems checked in the runs that had each fault:\n\n";
        let mut rows = self.looked_at.values();
        let first = rows.next();
        if let Some(counts) = first.filter(|first| rows.all(|row| row == *first)) {
            // Every run had every fault, so one row is enough.
            let all = BTreeMap::from([("all of them".to_owned(), counts.clone())]);
            table(&mut text, &checkers, &all);
        } else {
            table(&mut text, &checkers, &self.looked_at);
        }
        text
    }
}

fn table(text: &mut String, columns: &[&str], rows: &BTreeMap<String, BTreeMap<String, u64>>) {
    let _ = writeln!(text, "| fault | {} |", columns.join(" | "));
    let _ = writeln!(text, "| --- |{}", " ---: |".repeat(columns.len()));
    for (fault, counts) in rows {
        let cells = columns
            .iter()
            .map(|column| counts.get(*column).copied().unwrap_or_default());
        let cells: Vec<String> = cells.map(|count| count.to_string()).collect();
        let _ = writeln!(text, "| {fault} | {} |", cells.join(" | "));
    }
}
