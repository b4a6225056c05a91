//! The process that runs one query after the other. Its standard input is a socket to the console.

use std::io::{Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};

use anyhow::anyhow;
use datafusion::arrow::array::{ArrayRef, AsArray as _, RecordBatch, StringArray};
use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::datasource::MemTable;
use datafusion::execution::runtime_env::RuntimeEnv;
use parking_lot::Mutex;

use super::messages::{Files, Reader, Reply, Request, decode_rows, encode_rows};
use crate::replica::seq_set::SeqSet;
use crate::sql::segments::SegmentPredicate;
use crate::sql::session::{self, Entries};

/// The arguments with which this program is a worker.
#[cfg(not(test))]
pub(crate) const ARGUMENTS: [&str; 1] = ["--sql-worker"];
#[cfg(test)]
pub(crate) const ARGUMENTS: [&str; 3] = ["--ignored", "--exact", "sql::tests::worker"];

/// Pages come first.
const NICE_VALUE: i32 = 10;

struct Console {
    socket: UnixStream,
    frames: Receiver<Vec<u8>>,
}

/// What a worker keeps from one query to the next.
#[derive(Default)]
struct Kept {
    tail: Vec<RecordBatch>,
    runtime: Option<Arc<RuntimeEnv>>,
}

/// Makes this process the first to wait for a processor, and to be killed for memory. Threads inherit
/// that, so call it before any starts.
pub(crate) fn give_way() {
    let _ = rustix::process::setpriority_process(None, NICE_VALUE);
    drop(std::fs::write("/proc/self/oom_score_adj", "1000"));
}

pub(crate) async fn serve() -> anyhow::Result<()> {
    let console = Arc::new(Mutex::new(Console::connect()?));
    let mut kept = Kept::default();
    loop {
        let request = postcard::from_bytes(&console.lock().frames.recv()?)?;
        let rows = kept.run(request, &console).await;

        let mut console = console.lock();
        match rows.and_then(|rows| encode_rows(&rows)) {
            Ok(rows) => {
                console.reply(&Reply::Rows)?;
                console.send(&rows)?;
            }
            Err(error) => console.reply(&Reply::Failed(format!("{error:#}")))?,
        }
    }
}

impl Console {
    fn connect() -> anyhow::Result<Self> {
        let socket = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
        let mut input = socket.try_clone()?;
        let (sender, frames) = mpsc::channel();

        // The worker ends with the console, also in the middle of a query.
        std::thread::spawn(move || {
            while let Ok(frame) = read_frame(&mut input) {
                drop(sender.send(frame));
            }
            std::process::exit(0);
        });
        Ok(Self { socket, frames })
    }

    fn reply(&mut self, reply: &Reply) -> anyhow::Result<()> {
        self.send(&postcard::to_extend(reply, Vec::new())?)
    }

    fn send(&mut self, frame: &[u8]) -> anyhow::Result<()> {
        let length = u64::try_from(frame.len())?;
        self.socket.write_all(&length.to_be_bytes())?;
        Ok(self.socket.write_all(frame)?)
    }

    fn find_files(&mut self, predicate: SegmentPredicate) -> anyhow::Result<Vec<PathBuf>> {
        self.reply(&Reply::NeedsFiles(predicate))?;
        let files: Files = postcard::from_bytes(&self.frames.recv()?)?;
        files.map_err(|error| anyhow!(error))
    }
}

fn read_frame(input: &mut UnixStream) -> anyhow::Result<Vec<u8>> {
    let mut length = [0; 8];
    input.read_exact(&mut length)?;
    let mut frame = vec![0; u64::from_be_bytes(length).try_into()?];
    input.read_exact(&mut frame)?;
    Ok(frame)
}

impl Kept {
    async fn run(
        &mut self,
        request: Request,
        console: &Arc<Mutex<Console>>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let next_rows = || decode_rows(&console.lock().frames.recv()?);
        if !request.keeps_tail {
            self.tail.clear();
        }
        for rows in next_rows()?.iter().filter(|rows| rows.num_rows() > 0) {
            self.tail.push(session::with_views(rows)?);
        }
        let mut computed = Vec::new();
        for name in request.computed {
            computed.push((name, next_rows()?));
        }

        let runtime = match &self.runtime {
            Some(runtime) => runtime,
            None => self.runtime.insert(session::runtime(request.memory_bytes)?),
        };
        let console = Arc::clone(console);
        let entries = Entries {
            bounds: request.bounds,
            tail: self.tail.clone(),
            find_files: Arc::new(move |predicate| console.lock().find_files(predicate)),
            retracted: Arc::new(SeqSet::from_sorted(request.retracted)),
            copies: Arc::new(SeqSet::from_sorted(request.copies)),
        };
        let context = session::open(runtime, entries, request.tenant.as_deref(), None).await?;

        let query = request.query;
        session::register_views_for(&context, &query.sql, true).await?;
        for (name, rows) in computed {
            let schema = rows.first().map(RecordBatch::schema);
            let table =
                MemTable::try_new(schema.unwrap_or_else(|| Schema::empty().into()), vec![rows])?;
            context.register_table(name, Arc::new(table))?;
        }

        let statement = query
            .part
            .of(session::statement(&context, &query.sql, query.params));
        match query.reader {
            Reader::Web(bytes_max) => {
                session::collect(statement, bytes_max, with_plain_values).await
            }
            Reader::Command => session::collect(statement, request.memory_bytes, compact).await,
        }
    }
}

/// Drops the bytes of other rows, which a text column of the engine's shares.
fn compact(batch: &RecordBatch) -> anyhow::Result<RecordBatch> {
    let columns = batch
        .columns()
        .iter()
        .map(|column| match column.as_string_view_opt() {
            Some(texts) => Arc::new(texts.gc()),
            None => Arc::clone(column),
        });
    Ok(RecordBatch::try_new(batch.schema(), columns.collect())?)
}

/// Turns everything but numbers, times and flags into text. A list of a billion nulls takes no memory
/// until it is shown.
fn with_plain_values(batch: &RecordBatch) -> anyhow::Result<RecordBatch> {
    let mut fields = Vec::new();
    let mut columns = Vec::<ArrayRef>::new();
    for (field, column) in batch.schema().fields().iter().zip(batch.columns()) {
        let mut column = Arc::clone(column);
        if !column.data_type().is_primitive() && *column.data_type() != DataType::Boolean {
            let format = ArrayFormatter::try_new(&column, &FormatOptions::new())?;
            let text = |row| column.is_valid(row).then(|| format.value(row).to_string());
            let texts: StringArray = (0..column.len()).map(text).collect();
            drop(format);
            column = Arc::new(texts);
        }
        fields.push(Field::new(field.name(), column.data_type().clone(), true));
        columns.push(column);
    }
    Ok(RecordBatch::try_new(
        Arc::new(Schema::new(fields)),
        columns,
    )?)
}
