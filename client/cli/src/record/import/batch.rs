//! Reads and maps the rows of all files, and groups their records into batches.

use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;

use candor_client::NewRecord;
use candor_records::file::Row;
use candor_records::{MappedRecord, MappedRow};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::input::Input;
use super::summary::Position;

/// A batch ends at whichever of these it reaches first. The SDK then sends it in one call, so after
/// a failure no later record is added.
const BATCH_RECORDS: usize = 256;
const BATCH_BYTES: usize = 4 << 20;

/// Model events are held back and sorted by time, this many at once.
const MODEL_EVENTS_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Batch {
    /// Its position among the batches.
    pub(super) number: u64,
    pub(super) records: Vec<NewRecord>,
    /// One for each record.
    pub(super) origins: Vec<Origin>,
    pub(super) tally: Tally,
    bytes: usize,
}

/// The rows that were read for a batch, and what became of those that have no record.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) rows: u64,
    pub(super) skipped: u64,
    pub(super) rejected: Vec<(Position, String)>,
    pub(super) notes: Vec<String>,
}

pub(super) struct Origin {
    pub(super) position: Position,
    /// The row, if this is its own record and not its review or outcome.
    pub(super) row: Option<Row>,
    /// Whether the record has lost contents that were erased.
    pub(super) is_redacted: bool,
    /// Whether an attempt to add the record has an unknown outcome.
    pub(super) may_be_added: bool,
}

/// Its methods break if the upload has ended.
struct Batcher<'s> {
    sender: &'s mpsc::Sender<Batch>,
    batch: Batch,
    events: Batch,
}

/// Starts a pass over all files. The thread ends with the last batch, or when the receiver is dropped.
pub(super) fn start(
    inputs: &Arc<[Input]>,
) -> (mpsc::Receiver<Batch>, JoinHandle<anyhow::Result<()>>) {
    let ((sender, batches), inputs) = (mpsc::channel(2), Arc::clone(inputs));
    let reader = tokio::task::spawn_blocking(move || read(&inputs, &sender));
    (batches, reader)
}

/// Blocks while the channel is full, so only a few batches are in memory.
fn read(inputs: &[Input], sender: &mpsc::Sender<Batch>) -> anyhow::Result<()> {
    let mut batcher = Batcher {
        sender,
        batch: Batch::default(),
        events: Batch::default(),
    };
    for (file, input) in inputs.iter().enumerate() {
        input.each_row(|row, mapped| batcher.add_row(file, row, mapped))?;
    }

    let _ = batcher.add_events();
    let _ = batcher.send();
    Ok(())
}

impl Batcher<'_> {
    fn add_row(
        &mut self,
        file: usize,
        row: Row,
        mapped: Result<MappedRow, String>,
    ) -> ControlFlow<()> {
        let line = row.line;
        let position = Position { file, line };
        let mut row = Some(row);
        for record in self.batch.tally.count(position, mapped) {
            let origin = Origin {
                position,
                row: row.take(),
                is_redacted: false,
                may_be_added: false,
            };
            if record.kind == "model" {
                self.events.push(record, origin);
            } else {
                self.add(record, origin)?;
            }
        }

        if self.events.records.len() >= MODEL_EVENTS_MAX || self.events.bytes >= 8 * BATCH_BYTES {
            self.add_events()?;
        }
        if usize::try_from(self.batch.tally.rows).is_ok_and(|rows| rows < BATCH_RECORDS) {
            return ControlFlow::Continue(());
        }
        self.send()
    }

    fn add(&mut self, record: NewRecord, origin: Origin) -> ControlFlow<()> {
        let bytes = self.batch.bytes + size_of_row(&record, &origin);
        if self.batch.records.len() >= BATCH_RECORDS || bytes > BATCH_BYTES {
            self.send()?;
        }
        self.batch.push(record, origin);
        ControlFlow::Continue(())
    }

    fn add_events(&mut self) -> ControlFlow<()> {
        let events = mem::take(&mut self.events);
        let mut events: Vec<_> = events.records.into_iter().zip(events.origins).collect();
        events.sort_by_cached_key(|(record, _)| {
            Some(record.record.get("occurred")?.as_str()?.to_owned())
        });
        events
            .into_iter()
            .try_for_each(|(record, origin)| self.add(record, origin))
    }

    fn send(&mut self) -> ControlFlow<()> {
        let next = Batch::numbered(self.batch.number + 1);
        self.sender
            .blocking_send(mem::replace(&mut self.batch, next))
            .map_or(ControlFlow::Break(()), ControlFlow::Continue)
    }
}

impl Tally {
    /// Counts a row, and returns its records.
    fn count(&mut self, position: Position, mapped: Result<MappedRow, String>) -> Vec<NewRecord> {
        self.rows += 1;
        let records = mapped.and_then(|mapped| {
            self.skipped += u64::from(mapped.records.is_empty());
            self.notes.extend(mapped.notes);
            new_records(&mapped.records)
        });
        records
            .map_err(|error| self.rejected.push((position, error)))
            .unwrap_or_default()
    }
}

impl Batch {
    pub(super) fn numbered(number: u64) -> Self {
        Self {
            number,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, record: NewRecord, origin: Origin) {
        self.bytes += size_of_row(&record, &origin);
        self.records.push(record);
        self.origins.push(origin);
    }
}

fn size_of_row(record: &NewRecord, origin: &Origin) -> usize {
    let contents = record.contents.iter().map(|content| content.value.len());
    let json = origin.row.as_ref().and_then(|row| row.json.as_ref());
    contents.sum::<usize>() + json.map_or(0, String::len)
}

fn new_records(records: &[MappedRecord]) -> Result<Vec<NewRecord>, String> {
    records
        .iter()
        .map(|record| NewRecord::imported(record).map_err(|error| error.to_string()))
        .collect()
}
