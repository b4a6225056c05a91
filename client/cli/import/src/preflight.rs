//! Compares all rows with the ledger before the first is added, so that an import which needs a
//! choice leaves nothing behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_client::internal::{Disposition, Pass, Position, RowWriter};
use candor_client::{Client, NewRecord};
use candor_ledger::escape::escaped;
use candor_records::Ambiguity;
use candor_services::human::Count;

use crate::changed_cases::ChangedCases;
use crate::choices::{Choices, describe_conflict};
use crate::expired::ExpiredMonths;
use crate::input::Input;
use crate::legacy::LegacyForms;
use crate::retry::Retries;
use crate::spool::SpoolWriter;
use crate::summary::Summary;
use crate::{Reporter, batch};

/// What the ledger says about the rows of one file.
#[derive(Default)]
struct FileStatus {
    has_new: bool,
    has_known: bool,
    conflicts: u64,
    first_conflict: Option<(Position, Conflict)>,
    /// The first new row that may have expired, with the newest expired month of its model.
    first_expired: Option<(Position, String)>,
}

/// The use of a row's id for another decision.
struct Conflict {
    problem: String,
    /// Whether that decision is in the ledger. Otherwise it is an earlier row of the import.
    is_with_ledger: bool,
}

/// Adds to the summary what the user must settle, and returns what the upload goes on with.
pub(crate) async fn run(
    client: &Client,
    inputs: &Arc<[Input]>,
    choices: Choices,
    spool: &SpoolWriter,
    retries: &mut Retries,
    summary: &mut Summary,
    reporter: &dyn Reporter,
) -> anyhow::Result<(RowWriter, ChangedCases)> {
    let expired = if choices.allow_expired {
        ExpiredMonths::default()
    } else {
        loop {
            match Box::pin(ExpiredMonths::fetch(client)).await {
                Ok(expired) => break expired,
                Err(error) => retries.pause_or_give_up(error).await?,
            }
        }
    };

    let (mut batches, reader) = batch::start_reading(inputs);
    let progress = reporter.start_progress("rows checked", summary.rows);
    let mut files = BTreeMap::<usize, FileStatus>::new();
    let mut writer = RowWriter::new(client, choices.on_change, choices.merge);
    let mut changed = ChangedCases::default();
    let legacy = LegacyForms {
        inputs,
        trusts_preflight: false,
    };

    while let Some(mut batch) = batches.recv().await {
        summary.add_notes(std::mem::take(&mut batch.stats.notes));
        let (dispositions, warnings) = loop {
            let selection = writer.select(
                &mut batch.records,
                &mut batch.sources,
                &legacy,
                Pass::Preflight,
            );
            match selection.await {
                Ok(selected) => break selected,
                Err(error) => retries.pause_or_give_up(error).await?,
            }
        };
        retries.record_progress();
        summary.add_notes(warnings);

        let rows = batch.records.iter().zip(&mut batch.sources);
        for (disposition, (record, source)) in dispositions.into_iter().zip(rows) {
            source.kept.is_present = matches!(disposition, Disposition::Present(_));
            if !source.kept.is_present {
                changed.insert(&record.subject);
            }

            let status = files.entry(source.position.file).or_default();
            if status.first_expired.is_none()
                && matches!(disposition, Disposition::Add)
                && let Some(month) = expired.covering(record)
            {
                status.first_expired = Some((source.position, month.to_owned()));
            }
            status.add(disposition, record, source.position);
        }
        progress.advance(batch.stats.rows);
        spool.push(batch).await;
    }

    progress.finish();
    reader.await??;

    for (file, input) in inputs.iter().enumerate() {
        let status = files.remove(&file).unwrap_or_default();
        // A file that an earlier release has imported needs no answers.
        if status.has_new || status.conflicts > 0 || !status.has_known {
            summary.add_questions(file, input.mapper.ambiguities());
        }
        if let Some(question) = status.conflict_question(summary, inputs.len()) {
            summary.add_questions(file, vec![question]);
        }
        if let Some(question) = status.expiry_question(summary) {
            summary.add_questions(file, vec![question]);
        }
    }

    writer.rewind();
    Ok((writer, changed))
}

impl FileStatus {
    fn add(&mut self, disposition: Disposition, record: &NewRecord, position: Position) {
        match disposition {
            Disposition::Add | Disposition::Returned => self.has_new = true,
            Disposition::Present(_) | Disposition::Outdated | Disposition::Changed(_) => {
                self.has_known = true;
            }
            Disposition::Conflict(conflict) => {
                self.conflicts += 1;
                let conflict = Conflict {
                    problem: describe_conflict(record, &conflict),
                    is_with_ledger: conflict.entry.is_some(),
                };
                self.first_conflict.get_or_insert((position, conflict));
            }
            Disposition::Withheld => {}
        }
    }

    /// Returns the choice that the user must make if any of the file's cases may have expired.
    fn expiry_question(&self, summary: &Summary) -> Option<Ambiguity> {
        let (position, month) = self.first_expired.as_ref()?;
        let problem = format!(
            "{} may bring back an expired case: cases of its model have expired up to {}, and the \
             row has no later date",
            summary.describe_line(*position),
            escaped(month)
        );
        Some(Ambiguity::new(problem, vec!["--allow-expired".to_owned()]))
    }

    /// Returns the choice that the user must make if any of the file's ids are in use.
    fn conflict_question(&self, summary: &Summary, file_count: usize) -> Option<Ambiguity> {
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
        let separate_ids = match (conflict.is_with_ledger, file_count) {
            (false, 1) => "--generate-ids --id-prefix PREFIX",
            (false, _) => "--id-prefix PREFIX, in an import of this file alone",
            (true, _) => "--id-prefix PREFIX",
        };
        let options = vec![separate_ids.to_owned(), "--merge".to_owned()];
        Some(Ambiguity::new(problem, options))
    }
}
