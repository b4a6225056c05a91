//! Adds the rows of a data frame with the safeguards of an import.

use candor_client::internal::{
    ExportSurvey, ImportCheckExt as _, Joining, Repetition, UnmatchedOutcomes, move_to_cases,
};
use candor_client::{ChangeOptions, Client, Error, ImportCheck, ImportedFile, NewRecord, Recorded};
use candor_records::record::schema::RecordKind;

use crate::draft::Draft;
use crate::errors::field_error;

/// The number of rows that are looked up at the same time.
const LOOKUPS_MAX: usize = 256;

/// The rows that one warning names.
const NAMED_MAX: usize = 5;

/// A record with the position of its row.
type Row = (usize, NewRecord);

/// Selects the rows of one frame that are to be added.
struct Selection {
    check: ImportCheck,
    survey: ExportSurvey,
    file: ImportedFile,
    merge: bool,
    accepted: Vec<Row>,
    unmatched: UnmatchedOutcomes,
    /// The number of accepted rows that lost contents to an earlier erasure.
    redacted: usize,
}

/// Adds the rows that are news. Returns the position and outcome of each, and the warnings.
///
/// Unless `merge` is set, it adds none if a row's ID is in use for something else.
pub(crate) async fn add(
    client: &Client,
    rows: Vec<Draft>,
    merge: bool,
) -> Result<(Vec<(usize, Result<Recorded, Error>)>, Vec<String>), Error> {
    let mut selection = Selection {
        check: ImportCheck::new(client.clone()),
        survey: ExportSurvey::default(),
        file: ImportedFile::new(0, None),
        merge,
        accepted: Vec::new(),
        unmatched: UnmatchedOutcomes::default(),
        redacted: 0,
    };

    let mut warnings = Vec::new();
    let mut replaced = Vec::new();
    let mut rows = rows.into_iter().enumerate().peekable();
    while rows.peek().is_some() {
        let mut positions = Vec::new();
        let mut records = Vec::new();
        for (position, row) in rows.by_ref().take(LOOKUPS_MAX) {
            positions.push(position);
            records.push(row.parsed?.record);
        }

        warnings.extend(move_to_cases(client, &mut records, Joining::REPEATED).await?);
        let batch = positions.into_iter().zip(records).collect();
        replaced.extend(selection.accept_new(batch).await?);
    }

    // Only the whole frame shows whether it is a later export.
    let mut outdated = Vec::new();
    for batch in replaced.chunks(LOOKUPS_MAX) {
        outdated.extend(selection.accept_returned(batch).await?);
    }

    warnings.truncate(NAMED_MAX);
    warnings.extend(describe_outdated(&outdated));
    warnings.extend(selection.unmatched.warning());
    if selection.redacted > 0 {
        warnings.push(format!(
            "rows recorded without contents, because an erasure covers them: {}",
            selection.redacted
        ));
    }

    selection.accepted.sort_by_key(|(position, _)| *position);
    let (positions, records): (Vec<_>, Vec<_>) = selection.accepted.into_iter().unzip();
    let prepared = client.prepare_records(records);
    let outcomes = client
        .add_prepared(&prepared, ChangeOptions::default())
        .await;
    Ok((positions.into_iter().zip(outcomes).collect(), warnings))
}

impl Selection {
    /// Accepts the rows that the ledger lacks. Returns those that it has, but has replaced since.
    async fn accept_new(&mut self, batch: Vec<Row>) -> Result<Vec<Row>, Error> {
        self.load(&batch).await?;

        let file = self.file;
        let mut new = Vec::new();
        let mut replaced = Vec::new();
        for (position, record) in batch {
            if let (true, _) = self.check.find(&record, file) {
                self.check.survey(&mut self.survey, &record, file, false);
                if self.check.repetition(&self.survey, &record, file) != Repetition::Current {
                    replaced.push((position, record));
                }
                continue;
            }
            if !self.merge
                && let Some(problem) = describe_conflict(&self.check, &record, file)
            {
                let problem = format!("has a row at position {position} {problem}. None was added");
                return Err(field_error("frame", problem));
            }

            self.check.accept(&record, file);
            self.check.survey(&mut self.survey, &record, file, true);
            self.unmatched.observe(&self.check, &record);
            new.push((position, record));
        }

        self.redact_and_keep(new).await?;
        Ok(replaced)
    }

    /// Accepts the rows whose values have returned, and returns those that are outdated.
    async fn accept_returned<'r>(&mut self, batch: &'r [Row]) -> Result<Vec<&'r Row>, Error> {
        self.load(batch).await?;

        let mut returned = Vec::new();
        let mut outdated = Vec::new();
        for row @ (_, record) in batch {
            match self.check.repetition(&self.survey, record, self.file) {
                Repetition::Current => {}
                Repetition::Returned if self.merge || record.kind != RecordKind::Decision => {
                    self.check.accept(record, self.file);
                    returned.push(row.clone());
                }
                _ => outdated.push(row),
            }
        }

        self.redact_and_keep(returned).await?;
        Ok(outdated)
    }

    async fn load(&mut self, batch: &[Row]) -> Result<(), Error> {
        let records: Vec<_> = batch.iter().map(|(_, record)| record).collect();
        self.check.load(&records).await
    }

    async fn redact_and_keep(&mut self, rows: Vec<Row>) -> Result<(), Error> {
        let (positions, mut records): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
        let losses = self.check.redact(&mut records).await?;
        self.redacted += losses.into_iter().filter(|has_lost| *has_lost).count();
        self.accepted.extend(positions.into_iter().zip(records));
        Ok(())
    }
}

fn describe_outdated(rows: &[&Row]) -> Option<String> {
    if rows.is_empty() {
        return None;
    }

    let named: Vec<_> = rows
        .iter()
        .take(NAMED_MAX)
        .map(|(position, record)| format!("position {position} (`{}`)", record.subject))
        .collect();
    Some(format!(
        "values that a later record has replaced are not added again: {}, {} in all; if they hold \
         again, give them a time in `occurred`; a decision needs `merge=True`",
        named.join(", "),
        rows.len()
    ))
}

fn describe_conflict(
    check: &ImportCheck,
    record: &NewRecord,
    file: ImportedFile,
) -> Option<String> {
    if let Some(conflict) = check.conflict(record, file) {
        let other = if conflict.model.is_some() {
            "model"
        } else {
            "person"
        };
        return Some(format!(
            "whose ID is in use for another {other}: pass `id_prefix` to keep the cases apart, or \
             `merge=True` if they are one"
        ));
    }

    let fields = check.change(record, file)?.fields;
    let differences = if fields.is_empty() {
        "contents".to_owned()
    } else {
        fields.join(", ")
    };
    Some(format!(
        "that differs from the recorded one in {differences}: drop it, pass `merge=True` to record it too, \
         or pass `id_prefix` if it is another case"
    ))
}
