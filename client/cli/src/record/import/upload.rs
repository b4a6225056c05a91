//! Adds the records that are not in the ledger yet.
//!
//! A thread reads and maps rows. While one batch is being added, the next is checked for duplicates.

use std::cell::RefCell;
use std::ops::ControlFlow;

use anyhow::Context as _;
use candor_client::{ChangeOptions, Client, Deduplicator, NewRecord, WaitFor};
use candor_records::file::Row;
use candor_records::{MappedRecord, legacy};
use tokio::sync::mpsc;

use super::input::Input;
use super::lock::ImportLock;
use super::summary::{Position, Summary};
use crate::common::output;

/// A batch ends at whichever of these it reaches first. Up to four batches are in memory.
const BATCH_RECORDS: usize = 512;
const BATCH_BYTES: usize = 4 << 20;

/// Model events are held back and sorted by time, this many at once.
const MODEL_EVENTS_MAX: usize = 10_000;

#[derive(Default)]
struct Batch {
    records: Vec<NewRecord>,
    origins: Vec<Origin>,
    bytes: usize,
    rows: u64,
    skipped: u64,
    rejected: Vec<(Position, String)>,
    notes: Vec<String>,
}

struct Origin {
    position: Position,
    /// The row, if this is its own record and not its review or outcome.
    row: Option<Row>,
    separator: Option<u8>,
    /// The record that release 0.1.0 made of the row, if that was another.
    earlier: Option<NewRecord>,
}

pub(super) async fn run(client: &Client, inputs: Vec<Input>) -> anyhow::Result<Summary> {
    let lock = ImportLock::acquire(client).await?;
    let summary = RefCell::new(Summary::new(&inputs));
    let (sender, batches) = mpsc::channel(1);
    let reader = tokio::task::spawn_blocking(move || read(&inputs, &sender));
    let uploaded = tokio::select! {
        uploaded = upload(client, batches, &summary) => uploaded,
        lost = lock.keep() => match lost? {},
    };
    let released = lock.release().await;
    uploaded?;
    reader.await??;
    released.context("the records are committed, but not sealed yet")?;
    Ok(summary.into_inner())
}

fn read(inputs: &[Input], sender: &mpsc::Sender<Batch>) -> anyhow::Result<()> {
    let (mut batch, mut events) = (Batch::default(), Batch::default());
    for (file, input) in inputs.iter().enumerate() {
        input.each_row(|row, mapped| {
            let position = Position {
                file,
                line: row.line,
            };
            batch.rows += 1;
            let records = mapped.and_then(|mapped| {
                batch.skipped += u64::from(mapped.records.is_empty());
                batch.notes.extend(mapped.notes);
                let earlier = new_records(&mapped.earlier)?.into_iter().map(Some);
                let earlier = earlier.chain(std::iter::repeat(None));
                let records = new_records(&mapped.records)?.into_iter();
                Ok(records.zip(earlier).collect::<Vec<_>>())
            });
            let mut row = Some(row);
            for (record, earlier) in records
                .map_err(|error| batch.rejected.push((position, error)))
                .unwrap_or_default()
            {
                let origin = Origin {
                    position,
                    row: row.take(),
                    separator: input.layout.separator,
                    earlier,
                };
                if record.kind == "model" {
                    &mut events
                } else {
                    &mut batch
                }
                .push(record, origin);
            }
            if events.records.len() >= MODEL_EVENTS_MAX || events.bytes >= 8 * BATCH_BYTES {
                send(sender, std::mem::take(&mut events).sorted_by_time())?;
            }
            if batch.is_full() {
                send(sender, std::mem::take(&mut batch))?;
            }
            ControlFlow::Continue(())
        })?;
    }
    let _ = [batch, events.sorted_by_time()]
        .into_iter()
        .try_for_each(|batch| send(sender, batch));
    Ok(())
}

fn new_records(records: &[MappedRecord]) -> Result<Vec<NewRecord>, String> {
    records
        .iter()
        .map(|record| NewRecord::imported(record).map_err(|error| error.to_string()))
        .collect()
}

/// Breaks if the upload has failed.
fn send(sender: &mpsc::Sender<Batch>, batch: Batch) -> ControlFlow<()> {
    sender
        .blocking_send(batch)
        .map_or(ControlFlow::Break(()), ControlFlow::Continue)
}

impl Batch {
    fn push(&mut self, record: NewRecord, origin: Origin) {
        self.bytes += record
            .contents
            .iter()
            .map(|content| content.value.len())
            .sum::<usize>();
        self.bytes += origin
            .row
            .as_ref()
            .and_then(|row| row.json.as_ref())
            .map_or(0, String::len);
        self.records.push(record);
        self.origins.push(origin);
    }

    fn is_full(&self) -> bool {
        let rows = usize::try_from(self.rows).unwrap_or(usize::MAX);
        self.records.len().max(rows) >= BATCH_RECORDS || self.bytes >= BATCH_BYTES
    }

    fn sorted_by_time(mut self) -> Self {
        let mut pairs: Vec<_> = self.records.into_iter().zip(self.origins).collect();
        pairs.sort_by_cached_key(|(record, _)| {
            Some(record.record.get("occurred")?.as_str()?.to_owned())
        });
        (self.records, self.origins) = pairs.into_iter().unzip();
        self
    }
}

async fn upload(
    client: &Client,
    mut batches: mpsc::Receiver<Batch>,
    summary: &RefCell<Summary>,
) -> anyhow::Result<()> {
    let progress = output::progress_bar(summary.borrow().rows, "rows");
    let mut deduplicator = Deduplicator::new(client.clone());
    let mut pending = Vec::new();
    while let Some(batch) = batches.recv().await {
        progress.inc(batch.rows);
        if deduplicator.is_full() {
            // It is about to forget the pending records, so they must be in the ledger first.
            add(client, std::mem::take(&mut pending), summary).await?;
        }
        let new = without_duplicates(client, &mut deduplicator, batch, summary);
        ((), pending) = tokio::try_join!(add(client, pending, summary), new)?;
    }
    add(client, pending, summary).await?;
    progress.finish_and_clear();
    Ok(())
}

async fn without_duplicates(
    client: &Client,
    deduplicator: &mut Deduplicator,
    batch: Batch,
    summary: &RefCell<Summary>,
) -> anyhow::Result<Vec<(Position, NewRecord)>> {
    let earlier_forms = |at: usize| {
        let (origin, record) = batch.origins.get(at).zip(batch.records.get(at))?;
        Some(legacy::imported_fields(
            origin.row.as_ref()?,
            origin.separator,
            &record.kind,
        ))
    };
    let mut duplicates = deduplicator
        .find_imported(&batch.records, |at| earlier_forms(at).unwrap_or_default())
        .await?;
    let respelled = batch.origins.iter().zip(&duplicates).enumerate();
    let (places, earlier): (Vec<_>, Vec<_>) = respelled
        .filter(|(_, (_, is_duplicate))| !**is_duplicate)
        .filter_map(|(at, (origin, _))| Some((at, origin.earlier.clone()?)))
        .unzip();
    // A separate one, because these records are only looked for, and never added.
    let found = Deduplicator::new(client.clone())
        .find_imported(&earlier, |at| {
            let place = places.get(at).copied();
            place.and_then(earlier_forms).unwrap_or_default()
        })
        .await?;
    for (at, is_found) in places.into_iter().zip(found) {
        duplicates.splice(at..=at, [is_found]);
    }
    let mut summary = summary.borrow_mut();
    summary.note(batch.notes);
    summary.skipped += batch.skipped;
    for (position, error) in batch.rejected {
        summary.reject(position, error);
    }
    let mut new = Vec::new();
    for ((origin, record), is_duplicate) in
        batch.origins.into_iter().zip(batch.records).zip(duplicates)
    {
        if is_duplicate {
            summary.existing += 1;
        } else {
            new.push((origin.position, record));
        }
    }
    Ok(new)
}

async fn add(
    client: &Client,
    records: Vec<(Position, NewRecord)>,
    summary: &RefCell<Summary>,
) -> anyhow::Result<()> {
    let options = ChangeOptions {
        wait_for: Some(WaitFor::Committed),
        ..ChangeOptions::default()
    };
    let (positions, records): (Vec<_>, Vec<_>) = records.into_iter().unzip();
    let outcomes = client.add_records(records, options).await;
    let mut summary = summary.borrow_mut();
    for (position, outcome) in positions.into_iter().zip(outcomes) {
        match outcome {
            Ok(_) => summary.added += 1,
            Err(error) if matches!(error.code(), "INVALID_FIELD" | "TOO_LARGE") => {
                summary.reject(position, error.to_string());
            }
            Err(error) => {
                let context = format!(
                    "the import stopped at {}: run it again to resume",
                    summary.describe(position)
                );
                return Err(anyhow::Error::from(error).context(context));
            }
        }
    }
    Ok(())
}
