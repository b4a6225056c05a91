//! Compares all rows with the ledger before the first is added, so that an import which needs a
//! choice leaves nothing behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_ledger::escape::escaped;
use candor_records::Ambiguity;

use super::batch;
use super::check::{Checker, Conflict, Fate};
use super::input::Input;
use super::retry::Retries;
use super::summary::{Position, Summary};
use crate::common::output::{self, Count};

/// What the ledger says about the rows of one file.
#[derive(Default)]
struct Findings {
    has_new: bool,
    has_known: bool,
    conflicts: u64,
    first_conflict: Option<(Position, Conflict)>,
}

/// Adds to the summary what the user must settle.
pub(super) async fn run(
    inputs: &Arc<[Input]>,
    checker: &mut Checker,
    retries: &mut Retries,
    summary: &mut Summary,
) -> anyhow::Result<()> {
    let (mut batches, reader) = batch::start(inputs);
    let progress = output::progress_bar(summary.rows, "rows checked");
    let mut files = BTreeMap::<usize, Findings>::new();
    let none_added = BTreeMap::new();
    while let Some(mut batch) = batches.recv().await {
        summary.note(std::mem::take(&mut batch.tally.notes));
        let fates = loop {
            match checker.check(&batch, &none_added).await {
                Ok(fates) => break fates,
                Err(error) => retries.pause(error).await?,
            }
        };
        retries.note_progress();
        for (fate, origin) in fates.into_iter().zip(&batch.origins) {
            let findings = files.entry(origin.position.file).or_default();
            findings.add(fate, origin.position);
        }
        progress.inc(batch.tally.rows);
    }

    progress.finish_and_clear();
    reader.await??;
    for (file, input) in inputs.iter().enumerate() {
        let findings = files.remove(&file).unwrap_or_default();
        // A file that an earlier release has imported needs no answers.
        if findings.has_new || findings.conflicts > 0 || !findings.has_known {
            summary.ask(file, input.mapper.ambiguities());
        }
        summary.ask(
            file,
            Vec::from_iter(findings.conflict(summary, inputs.len())),
        );
    }
    checker.rewind();
    Ok(())
}

impl Findings {
    fn add(&mut self, fate: Fate, position: Position) {
        match fate {
            Fate::Add => self.has_new = true,
            Fate::Present(_) | Fate::Changed(_) => self.has_known = true,
            Fate::Conflict(conflict) => {
                self.conflicts += 1;
                self.first_conflict.get_or_insert((position, conflict));
            }
            Fate::Withheld => {}
        }
    }

    fn conflict(&self, summary: &Summary, files: usize) -> Option<Ambiguity> {
        let (position, conflict) = self.first_conflict.as_ref()?;
        let more = match self.conflicts - 1 {
            0 => String::new(),
            more => format!(" (and {} more)", Count(more)),
        };
        let problem = format!(
            "the id in {}{more} is in use: {}",
            summary.describe_line(*position),
            escaped(&conflict.problem)
        );

        // One prefix for both rows would not keep them apart.
        let apart = match (conflict.is_with_ledger, files) {
            (false, 1) => "--generate-ids --id-prefix PREFIX",
            (false, _) => "--id-prefix PREFIX, in an import of this file alone",
            (true, _) => "--id-prefix PREFIX",
        };
        let options = [apart, "--merge"].map(str::to_owned);
        Some(Ambiguity::new(problem, options.into()))
    }
}
