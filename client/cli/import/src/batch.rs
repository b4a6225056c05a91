//! Reads and maps the rows of all files, and groups their records into batches.

use std::borrow::Cow;
use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;

use candor_client::NewRecord;
use candor_client::internal::Position;
use candor_records::MappedRow;
use candor_records::import::file::{PackedRow, Row};
use candor_records::record::schema::{RecordKind, field};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::input::Input;

/// A batch ends at whichever of these it reaches first. The SDK then sends it in one call, so after
/// a failure no later record is added.
const BATCH_RECORDS: usize = 256;
const BATCH_BYTES: usize = 4 << 20;

/// Model events are held back and sorted by time, this many at once.
const MODEL_EVENTS_MAX: usize = 10_000;
const MODEL_EVENT_BYTES_MAX: usize = 8 * BATCH_BYTES;

/// The number of batches that the reader may be ahead.
pub(crate) const QUEUED_BATCHES_MAX: usize = 4;

/// A pass over all batches, and the thread that makes it.
pub(crate) type Batches = (mpsc::Receiver<Batch>, JoinHandle<anyhow::Result<()>>);

#[derive(Default)]
pub(crate) struct Batch {
    /// Its position among the batches.
    pub(crate) number: u64,
    pub(crate) records: Vec<NewRecord>,
    /// One for each record.
    pub(crate) sources: Vec<RowSource>,
    pub(crate) stats: RowStats,
    bytes: usize,
}

/// The rows that were read for a batch, and what became of those that have no record.
#[derive(Default)]
pub(crate) struct RowStats {
    pub(crate) rows: u64,
    pub(crate) skipped: u64,
    /// The records that the preflight has found in the ledger, and that are left out of the batch.
    pub(crate) existing: u64,
    pub(crate) rejected: Vec<(Position, String)>,
    pub(crate) notes: Vec<String>,
}

pub(crate) type RowSource = candor_client::internal::RowSource<Kept>;

/// What an import keeps beside each record.
pub(crate) struct Kept {
    /// The row, if this is its own record and not its review or outcome.
    pub(crate) row: Option<KeptRow>,
    /// Whether the preflight has looked in vain for the row as an earlier release read it.
    pub(crate) lacks_earlier_form: bool,
    /// Whether the preflight has found the record in the ledger.
    pub(crate) is_present: bool,
    /// Whether an attempt to add the record has an unknown outcome.
    pub(crate) may_have_been_added: bool,
}

/// A row, which is needed again only to look for its earlier forms.
pub(crate) enum KeptRow {
    Parsed(Row),
    Packed(PackedRow),
}

/// The records of one row, or why it has none.
struct RowRecords {
    records: Result<Vec<NewRecord>, String>,
    notes: Vec<String>,
}

/// Groups records into batches. Its methods return `Break` once the receiver is gone.
struct Batcher<'s> {
    sender: &'s mpsc::Sender<Batch>,
    batch: Batch,
    model_events: Batch,
}

/// Starts a pass over all files. The thread ends with the last batch, or when the receiver is dropped.
pub(crate) fn start_reading(inputs: &Arc<[Input]>) -> Batches {
    let (sender, batches) = mpsc::channel(QUEUED_BATCHES_MAX);
    let inputs = Arc::clone(inputs);
    let reader = tokio::task::spawn_blocking(move || read_into_batches(&inputs, &sender));
    (batches, reader)
}

/// Blocks while the channel is full, so only a few batches are in memory.
fn read_into_batches(inputs: &[Input], sender: &mpsc::Sender<Batch>) -> anyhow::Result<()> {
    let mut batcher = Batcher {
        sender,
        batch: Batch::default(),
        model_events: Batch::default(),
    };
    for (file, input) in inputs.iter().enumerate() {
        input.for_each_row(RowRecords::new, |row, records| {
            batcher.add_row(file, row, records)
        })?;
    }

    // Nothing is left to stop if the receiver is gone.
    let _ = batcher.flush_model_events();
    let _ = batcher.send();
    Ok(())
}

impl Batcher<'_> {
    fn add_row(&mut self, file: usize, row: Row, records: RowRecords) -> ControlFlow<()> {
        let position = Position {
            file,
            line: row.line,
        };

        // Only the first record gets the row: the others are its review and its outcome.
        let mut row = Some(KeptRow::Parsed(row));
        for record in self.batch.stats.count(position, records) {
            let source = RowSource::new(position, row.is_some(), Kept::new(row.take()));
            if record.kind == RecordKind::Model {
                self.model_events.push(record, source);
            } else {
                self.add_record(record, source)?;
            }
        }

        if self.model_events.records.len() >= MODEL_EVENTS_MAX
            || self.model_events.bytes >= MODEL_EVENT_BYTES_MAX
        {
            self.flush_model_events()?;
        }

        // Rows without a record also fill a batch, since their counts and errors travel with it.
        if usize::try_from(self.batch.stats.rows).is_ok_and(|rows| rows < BATCH_RECORDS) {
            return ControlFlow::Continue(());
        }
        self.send()
    }

    fn add_record(&mut self, record: NewRecord, source: RowSource) -> ControlFlow<()> {
        let bytes = self.batch.bytes + row_bytes(&record, &source);
        if self.batch.records.len() >= BATCH_RECORDS || bytes > BATCH_BYTES {
            self.send()?;
        }
        self.batch.push(record, source);
        ControlFlow::Continue(())
    }

    /// Batches the model events that were held back, in the order in which they occurred.
    fn flush_model_events(&mut self) -> ControlFlow<()> {
        let events = mem::take(&mut self.model_events);
        let mut events: Vec<_> = events.records.into_iter().zip(events.sources).collect();
        events.sort_by_cached_key(|(record, _)| field::OCCURRED.read(&record.record));

        events
            .into_iter()
            .try_for_each(|(record, source)| self.add_record(record, source))
    }

    fn send(&mut self) -> ControlFlow<()> {
        let next = Batch::numbered(self.batch.number + 1);
        let full = mem::replace(&mut self.batch, next);
        match self.sender.blocking_send(full) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    }
}

impl Kept {
    pub(crate) fn new(row: Option<KeptRow>) -> Self {
        Self {
            row,
            lacks_earlier_form: false,
            is_present: false,
            may_have_been_added: false,
        }
    }

    pub(crate) fn parsed_row(&self) -> Option<Cow<'_, Row>> {
        match self.row.as_ref()? {
            KeptRow::Parsed(row) => Some(Cow::Borrowed(row)),
            KeptRow::Packed(row) => row.unpack().map(Cow::Owned),
        }
    }
}

impl RowRecords {
    fn new(mapped: Result<MappedRow, String>) -> Self {
        let mut notes = Vec::new();
        let records = mapped.and_then(|mapped| {
            notes = mapped.notes;
            let records: Result<_, _> = mapped.records.iter().map(NewRecord::imported).collect();
            records.map_err(|error| error.to_string())
        });
        Self { records, notes }
    }
}

impl RowStats {
    /// Counts a row, and returns its records.
    fn count(&mut self, position: Position, row: RowRecords) -> Vec<NewRecord> {
        self.rows += 1;
        self.notes.extend(row.notes);
        match row.records {
            Ok(records) => {
                self.skipped += u64::from(records.is_empty());
                records
            }
            Err(error) => {
                self.rejected.push((position, error));
                Vec::new()
            }
        }
    }
}

impl Batch {
    pub(crate) fn numbered(number: u64) -> Self {
        Self {
            number,
            ..Self::default()
        }
    }

    pub(crate) fn push(&mut self, record: NewRecord, source: RowSource) {
        self.bytes += row_bytes(&record, &source);
        self.records.push(record);
        self.sources.push(source);
    }
}

/// Estimates a record's size from its contents and its row's JSON.
fn row_bytes(record: &NewRecord, source: &RowSource) -> usize {
    let contents = record.contents.iter().map(|content| content.value.len());
    let row = match &source.kept.row {
        Some(KeptRow::Parsed(row)) => row.json.as_ref().map_or(0, String::len),
        Some(KeptRow::Packed(row)) => row.0.len(),
        None => 0,
    };
    contents.sum::<usize>() + row
}
