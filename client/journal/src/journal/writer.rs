//! The thread that writes a journal, with one flush for all pending writes.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};

use serde_json::{Map, Value};
use tokio::sync::{Notify, oneshot};

use super::replay::{Replay, segment_path};
use crate::file::{Event, Size, create_private, len_of, sync_parent};
use crate::locked;
use crate::record::PendingRecord;

/// A segment is sealed once this much was appended to it, or it has this many batches. They bound
/// what is checked for duplicates after a crash.
const SEGMENT_BYTES: u64 = 4 << 20;
const SEGMENT_BATCHES: usize = 2_048;

/// What the writer, the recorder and callers share. The lock is never held across I/O.
#[derive(Default)]
pub(super) struct State {
    pub(super) open: BTreeMap<u64, String>,
    /// The number and size of each segment that is no longer written to, oldest first.
    pub(super) sealed: VecDeque<(u64, Size)>,
    pub(super) active: Size,
    /// The sum of all segments.
    pub(super) total: Size,
}

impl State {
    pub(super) fn push_sealed(&mut self, number: u64, size: Size) {
        self.sealed.push_back((number, size));
        self.count(size);
    }

    fn count(&mut self, size: Size) {
        self.total.bytes += size.bytes;
        self.total.batches += size.batches;
    }

    /// Removes the oldest segment, or gives it the size that it has after a compaction.
    pub(super) fn shrink_oldest(&mut self, rest: Option<Size>) {
        let Some((number, size)) = self.sealed.pop_front() else {
            return;
        };
        self.total.bytes -= size.bytes;
        self.total.batches -= size.batches;
        if let Some(rest) = rest {
            self.sealed.push_front((number, rest));
            self.count(rest);
        }
    }
}

pub(super) struct Job {
    pub(super) operation: Operation,
    /// Receives the call's number, or else 0, once the write is durable.
    pub(super) done: oneshot::Sender<io::Result<u64>>,
}

/// A requested write. Callers encode their own lines if they can, because this thread is serial.
pub(super) enum Operation {
    /// Uses up a number only if the write succeeds, which keeps the numbering free of gaps.
    Begin(String),
    End(u64, Vec<u8>),
    /// Lines, and their count.
    Ingest(Vec<u8>, usize),
    /// Starts a new segment.
    Seal,
    /// Ends the calls whose outcome is on a damaged line.
    Repair,
}

pub(super) struct Writer {
    folder: PathBuf,
    name: String,
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
    next: u64,
    segment: ActiveSegment,
    /// True if a failed write may have left bytes after the end of the segment.
    has_debris: bool,
}

struct ActiveSegment {
    number: u64,
    file: File,
    len: u64,
    /// The length of the header and of the open calls that follow it.
    start: u64,
}

impl ActiveSegment {
    /// Durably creates a segment that repeats all that a replay needs from the earlier ones.
    fn create(
        folder: &Path,
        number: u64,
        header: &Event,
        state: &Mutex<State>,
    ) -> io::Result<Self> {
        let mut bytes = Vec::new();
        header.encode(&mut bytes);
        let open = locked(state).open.clone();
        for (call, fields) in open {
            Event::Started(call, fields).encode(&mut bytes);
        }
        let path = segment_path(folder, number);
        let file = create_private(&path)?;
        let written = file
            .write_all_at(&bytes, 0)
            .and_then(|()| file.sync_data())
            .and_then(|()| sync_parent(&path));
        if let Err(error) = written {
            // Writing continues in the previous segment, which would outdate this one.
            let _ = fs::remove_file(&path);
            return Err(error);
        }
        let len = len_of(&bytes);
        Ok(Self {
            number,
            file,
            len,
            start: len,
        })
    }
}

impl Writer {
    /// Creates the segment `number`, in which the next call is `next`.
    pub(super) fn create(
        folder: &Path,
        name: &str,
        (number, next): (u64, u64),
        state: Arc<Mutex<State>>,
        changed: Arc<Notify>,
    ) -> io::Result<Self> {
        let header = Event::Header(name.to_owned(), next);
        let segment = ActiveSegment::create(folder, number, &header, &state)?;
        let writer = Self {
            folder: folder.to_owned(),
            name: name.to_owned(),
            state,
            changed,
            next,
            segment,
            has_debris: false,
        };
        writer.count(&mut locked(&writer.state), writer.segment.len, 0);
        Ok(writer)
    }

    pub(super) fn run(mut self, receiver: &mpsc::Receiver<Job>) {
        while let Ok(first) = receiver.recv() {
            let jobs = std::iter::once(first).chain(receiver.try_iter());
            let (chores, writes): (Vec<_>, Vec<_>) =
                jobs.partition(|job| matches!(job.operation, Operation::Seal | Operation::Repair));
            self.write_group(writes);
            for Job { operation, done } in chores {
                let result = match operation {
                    Operation::Repair => self.repair(),
                    _ => self.seal(),
                };
                let _ = done.send(result.map(|()| 0));
            }
            let is_long = self.segment.len - self.segment.start >= SEGMENT_BYTES
                || locked(&self.state).active.batches >= SEGMENT_BATCHES;
            if is_long && let Err(error) = self.seal() {
                tracing::warn!(problem = %error, "failed to start a new segment of the journal");
            }
            self.changed.notify_one();
        }
    }

    fn write_group(&mut self, jobs: Vec<Job>) {
        if jobs.is_empty() {
            return;
        }
        let (operations, done): (Vec<_>, Vec<_>) = jobs
            .into_iter()
            .map(|job| (job.operation, job.done))
            .unzip();
        let written = self.write(operations);
        for (index, done) in done.into_iter().enumerate() {
            let result = match &written {
                Ok(numbers) => Ok(numbers.get(index).copied().unwrap_or_default()),
                Err(error) => Err(io::Error::new(
                    error.kind(),
                    format!("failed to write the journal: {error}"),
                )),
            };
            // The requester may no longer be waiting.
            let _ = done.send(result);
        }
    }

    /// Writes all operations or none, and returns the call number of each.
    fn write(&mut self, operations: Vec<Operation>) -> io::Result<Vec<u64>> {
        let (mut bytes, mut batches, mut next) = (Vec::new(), 0, self.next);
        let (mut numbers, mut started, mut ended) = (Vec::new(), Vec::new(), Vec::new());
        for operation in operations {
            numbers.push(match operation {
                Operation::Begin(fields) => {
                    Event::Started(next, fields.clone()).encode(&mut bytes);
                    started.push((next, fields));
                    next += 1;
                    next - 1
                }
                Operation::End(call, line) => {
                    bytes.extend(line);
                    batches += 1;
                    ended.push(call);
                    call
                }
                Operation::Ingest(lines, count) => {
                    bytes.extend(lines);
                    batches += count;
                    0
                }
                Operation::Seal | Operation::Repair => 0,
            });
        }
        self.append(&bytes)?;
        self.next = next;
        let mut state = locked(&self.state);
        state.open.extend(started);
        for call in ended {
            state.open.remove(&call);
        }
        self.count(&mut state, len_of(&bytes), batches);
        Ok(numbers)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.remove_debris()?;
        let ActiveSegment { file, len, .. } = &self.segment;
        if let Err(error) = file
            .write_all_at(bytes, *len)
            .and_then(|()| file.sync_data())
        {
            // The write is reported as failed, so a later start must not read these lines.
            self.has_debris = true;
            let _ = self.remove_debris();
            return Err(error);
        }
        self.segment.len += len_of(bytes);
        Ok(())
    }

    fn remove_debris(&mut self) -> io::Result<()> {
        if self.has_debris {
            self.segment.file.set_len(self.segment.len)?;
            self.segment.file.sync_data()?;
            self.has_debris = false;
        }
        Ok(())
    }

    /// Accounts for a write to the active segment.
    fn count(&self, state: &mut State, bytes: u64, batches: usize) {
        state.active.bytes = self.segment.len;
        state.active.batches += batches;
        state.count(Size { bytes, batches });
    }

    fn seal(&mut self) -> io::Result<()> {
        self.remove_debris()?;
        let (sealed, header) = (
            self.segment.number,
            Event::Header(self.name.clone(), self.next),
        );
        self.segment = ActiveSegment::create(&self.folder, sealed + 1, &header, &self.state)?;
        let mut state = locked(&self.state);
        let size = std::mem::take(&mut state.active);
        state.sealed.push_back((sealed, size));
        self.count(&mut state, self.segment.len, 0);
        Ok(())
    }

    fn repair(&mut self) -> io::Result<()> {
        let mut lost = Replay::of(&self.folder)?.open;
        let in_flight = locked(&self.state).open.clone();
        lost.retain(|call, _| *call < self.next && !in_flight.contains_key(call));
        let ends = lost.into_iter().map(|(call, fields)| {
            let mut line = Vec::new();
            Event::Finished(call, vec![self.lost_call(call, &fields)]).encode(&mut line);
            Operation::End(call, line)
        });
        self.write(ends.collect()).map(drop)
    }

    /// Builds the record of a call whose outcome is unreadable.
    fn lost_call(&self, call: u64, initial_fields: &str) -> PendingRecord {
        let mut fields: Map<String, Value> =
            serde_json::from_str(initial_fields).unwrap_or_default();
        let decision = fields.remove("decision");
        let decision = decision.as_ref().and_then(Value::as_str);
        for (name, value) in [("model", "unknown"), ("source", &self.name)] {
            fields.entry(name).or_insert_with(|| value.into());
        }
        fields.insert("source_seq".to_owned(), call.into());
        fields.insert("status".to_owned(), "incomplete".into());
        fields.insert("error_type".to_owned(), "journal-damaged".into());
        PendingRecord {
            subject: decision.unwrap_or("unknown").to_owned(),
            kind: "inference".to_owned(),
            record: Value::Object(fields).to_string(),
            contents: Vec::new(),
        }
    }
}
