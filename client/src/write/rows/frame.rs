//! Adds the rows of a data frame, which are all in memory, or none of them.

use std::collections::BTreeMap;

use candor_ledger::entry::Subject;
use candor_macros::compiled_once;

use super::{Disposition, EarlierForms, OnChange, Pass, Position, RowSource, RowWriter};
use crate::client::Client;
use crate::error::Error;
use crate::record::search::SEARCHES_MAX;
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;

/// What has become of a frame's rows, each of which is named by its position.
#[derive(Default)]
pub struct AddedFrame {
    /// The first row that has changed or is in conflict. If there is one, nothing was added.
    pub refused: Option<(u64, Disposition)>,
    /// The rows that were sent.
    pub outcomes: Vec<(u64, Result<Recorded, Error>)>,
    /// The rows whose values a later record has replaced.
    pub outdated: Vec<(u64, Subject)>,
    /// The number of rows that lost contents to an earlier erasure.
    pub redacted: usize,
    /// Names the IDs that lead to several chats.
    pub ambiguous_ids: Vec<String>,
    /// Names the outcomes that have no decision.
    pub unmatched: Option<String>,
}

/// Every release has given a frame's row the same `source_id`.
struct NoEarlierForms;

impl EarlierForms<()> for NoEarlierForms {}

/// Adds the rows that are news. With `merges`, those that have changed or are in conflict are news too.
///
/// # Errors
/// See [`RowWriter::select`].
#[compiled_once]
pub async fn add_frame(
    client: &Client,
    records: Vec<NewRecord>,
    merges: bool,
) -> Result<AddedFrame, Error> {
    let on_change = if merges {
        OnChange::Add
    } else {
        OnChange::Reject
    };
    let mut writer = RowWriter::new(client, on_change, merges);
    let mut frame = AddedFrame::default();

    let to_row = |(record, line): (NewRecord, u64)| {
        (record, RowSource::new(Position { file: 0, line }, true, ()))
    };
    let mut undecided: Vec<_> = records.into_iter().zip(0..).map(to_row).collect();
    let mut accepted = Vec::new();

    // Only the whole frame shows whether it is a later export, whose old values have returned.
    for pass in [Pass::Single, Pass::Upload(&BTreeMap::new())] {
        let mut unread = std::mem::take(&mut undecided).into_iter().peekable();
        while unread.peek().is_some() {
            let (mut records, mut rows): (Vec<_>, Vec<_>) =
                unread.by_ref().take(SEARCHES_MAX).unzip();
            let selection = writer.select(&mut records, &mut rows, &NoEarlierForms, pass);
            let (dispositions, warnings) = selection.await?;
            frame.ambiguous_ids.extend(warnings);

            for ((record, row), disposition) in records.into_iter().zip(rows).zip(dispositions) {
                match disposition {
                    Disposition::Add | Disposition::Returned => accepted.push((record, row)),
                    Disposition::Outdated => undecided.push((record, row)),
                    Disposition::Present(_) | Disposition::Withheld => {}
                    Disposition::Changed(_) | Disposition::Conflict(_) => {
                        frame.refused = Some((row.position.line, disposition));
                        return Ok(frame);
                    }
                }
            }
        }
    }

    accepted.sort_by_key(|(_, row)| row.position);
    let (records, rows): (Vec<_>, Vec<_>) = accepted.into_iter().unzip();
    let prepared = writer.prepare(records, &rows);
    let outcomes = client.add_prepared(&prepared, ChangeOptions::default());

    let lines = rows.iter().map(|row| row.position.line);
    frame.outcomes = lines.zip(outcomes.await).collect();
    frame.redacted = rows.iter().filter(|row| row.is_redacted).count();
    frame.unmatched = writer.unmatched_warning();
    for (record, row) in undecided {
        frame.outdated.push((row.position.line, record.subject));
    }
    Ok(frame)
}
