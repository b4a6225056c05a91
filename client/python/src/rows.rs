//! Adds the rows of a data frame with the safeguards of an import.

use candor_client::{ChangeOptions, Client, Error, ImportCheck, ImportedFile, NewRecord, Recorded};
use candor_ledger::digest::{TaggedDigest, sha3_256};

use crate::errors::field_error;
use crate::records::{RawRecord, to_new_record};

/// The number of rows that are looked up at the same time.
const LOOKUPS_MAX: usize = 256;

/// Adds the rows that the ledger does not have. Returns the position and outcome of each, and the
/// number of those that lost contents to an earlier erasure.
///
/// Unless `merge` is set, it adds none if a row's ID is in use for something else.
pub(crate) async fn add(
    client: &Client,
    rows: Vec<RawRecord>,
    merge: bool,
) -> Result<(Vec<(usize, Result<Recorded, Error>)>, usize), Error> {
    let mut check = ImportCheck::new(client.clone());
    let file = ImportedFile::new(0, None);
    let mut positions = Vec::new();
    let mut new = Vec::new();
    let mut redacted = 0;

    let mut rows = rows.into_iter().enumerate().peekable();
    while rows.peek().is_some() {
        let mut batch = Vec::new();
        for (position, row) in rows.by_ref().take(LOOKUPS_MAX) {
            batch.push((position, with_source_id(row)?));
        }

        let records: Vec<_> = batch.iter().map(|(_, record)| record).collect();
        check.load(&records).await?;

        let mut accepted = Vec::new();
        for (position, record) in batch {
            let (is_recorded, _) = check.find(&record, file);
            if is_recorded {
                continue;
            }
            if !merge && let Some(problem) = describe_conflict(&check, &record, file) {
                let problem = format!("has a row at position {position} {problem}. None was added");
                return Err(field_error("frame", problem));
            }

            check.accept(&record, file);
            positions.push(position);
            accepted.push(record);
        }

        let losses = check.redact(&mut accepted).await?;
        redacted += losses.into_iter().filter(|has_lost| *has_lost).count();
        new.append(&mut accepted);
    }

    let outcomes = client.add_records(new, ChangeOptions::default()).await;
    Ok((positions.into_iter().zip(outcomes).collect(), redacted))
}

/// Gives a row the `source_id` by which it is recognised later.
fn with_source_id(row: RawRecord) -> Result<NewRecord, Error> {
    let (subject, kind, _, fields, contents) = &row;
    let mut bytes = format!("{subject}\n{kind}\n{fields}\n").into_bytes();
    for (_, _, value) in contents {
        bytes.extend(sha3_256(value));
    }
    let id = TaggedDigest::sha3(sha3_256(&bytes)).to_string();

    let mut record = to_new_record(row)?;
    record.record.insert("source_id".to_owned(), id.into());
    Ok(record)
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
