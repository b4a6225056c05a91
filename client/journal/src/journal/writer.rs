//! The thread that writes a journal, with one flush for all pending writes.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use candor_runtime::locked;
use candor_storage::file::sync_parent;
use tokio::sync::{Notify, oneshot};

use super::deferred::{DeferredWrite, SPLIT_AFTER, split};
use super::operation::Operation;
use super::replay::{Replay, segment_path};
use crate::disk::{self, Reserve, has_room};
use crate::file::{Event, FILE_MODE, Size, byte_count};
use crate::record::PendingRecord;

/// A segment is sealed once this much was appended to it, or it has this many batches. They bound
/// what is checked for duplicates after a crash.
const SEGMENT_BYTES: u64 = 4 << 20;
const SEGMENT_BATCHES: usize = 2_048;

/// The pause between attempts to write the deferred outcomes.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The size of the deferred outcomes at which new work is refused, to bound their memory.
const DEFERRED_BYTES_MAX: u64 = 64 << 20;

/// The state that the writer, the recorder and callers share. The lock is never held across I/O.
#[derive(Default)]
pub(super) struct State {
    /// The initial fields of the calls without an outcome, by call number.
    pub(super) open: BTreeMap<u64, String>,
    /// The number and size of each segment that is no longer written to, oldest first.
    pub(super) sealed: VecDeque<(u64, Size)>,
    pub(super) active: Size,
    /// The sum of all segments.
    pub(super) total: Size,
    /// The number of writes that wait in memory.
    pub(super) deferred: usize,
    /// The number of segments that have left the journal since it was opened.
    pub(super) removed: u64,
}

impl State {
    pub(super) fn push_sealed(&mut self, number: u64, size: Size) {
        self.sealed.push_back((number, size));
        self.add_to_total(size);
    }

    /// After a crash in the middle of this, the journal may have the segment already.
    pub(super) fn prepend_sealed(&mut self, number: u64, size: Size) {
        if self.sealed.iter().all(|(known, _)| *known != number) {
            self.sealed.push_front((number, size));
            self.add_to_total(size);
            self.removed = self.removed.saturating_sub(1);
        }
    }

    fn add_to_total(&mut self, size: Size) {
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
            self.add_to_total(rest);
        } else {
            self.removed += 1;
        }
    }
}

pub(super) struct Job {
    pub(super) operation: Operation,
    /// Receives the call's number, or else 0, once the write is durable.
    pub(super) done: oneshot::Sender<io::Result<u64>>,
}

pub(super) struct Writer {
    folder: PathBuf,
    name: String,
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
    /// The next call number.
    next: u64,
    segment: ActiveSegment,
    reserve: Reserve,
    /// Oldest first.
    deferred: Vec<DeferredWrite>,
}

struct ActiveSegment {
    number: u64,
    path: PathBuf,
    file: File,
    len: u64,
    /// The length of the header and of the open calls that follow it.
    start: u64,
    /// True if a failed write may have left bytes after the end, or the start of the next segment.
    has_partial_write: bool,
}

impl ActiveSegment {
    /// Durably creates a segment that repeats all that a replay needs from the earlier ones.
    fn create(
        folder: &Path,
        number: u64,
        header: &Event,
        state: &Mutex<State>,
        reserve: &mut Reserve,
    ) -> io::Result<Self> {
        let mut bytes = Vec::new();
        header.encode(&mut bytes);
        let open = locked(state).open.clone();
        for (call, fields) in open {
            Event::Started(call, fields).encode(&mut bytes);
        }

        let path = segment_path(folder, number);
        let len = byte_count(&bytes);

        // Records leave the journal only once their segment is sealed, which frees space.
        let created = reserve.spend_on(len, || {
            let file = OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(FILE_MODE)
                .open(&path)?;
            disk::write_at(&file, &path, &bytes, 0)?;
            disk::sync(&file, &path)?;
            sync_parent(&path)?;
            Ok(file)
        });
        let file = created.inspect_err(|_| {
            let _ = fs::remove_file(&path);
        })?;

        Ok(Self {
            number,
            path,
            file,
            len,
            start: len,
            has_partial_write: false,
        })
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.remove_partial_write()?;

        let written = disk::write_at(&self.file, &self.path, bytes, self.len);
        if let Err(error) = written.and_then(|()| disk::sync(&self.file, &self.path)) {
            // The write is reported as failed, so a later start must not read these lines.
            self.has_partial_write = true;
            let _ = self.remove_partial_write();
            return Err(error);
        }

        self.len += byte_count(bytes);
        Ok(())
    }

    fn remove_partial_write(&mut self) -> io::Result<()> {
        if !self.has_partial_write {
            return Ok(());
        }

        self.file.set_len(self.len)?;
        disk::sync(&self.file, &self.path)?;

        // In a replay, the next segment would reopen the calls that end in this one from now on.
        let next = segment_path(candor_storage::file::parent(&self.path), self.number + 1);
        match fs::remove_file(&next) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => sync_parent(&next)?,
        }

        self.has_partial_write = false;
        Ok(())
    }
}

impl Writer {
    /// Creates the segment `number`, in which the next call is `next`.
    pub(super) fn create(
        folder: &Path,
        name: &str,
        number: u64,
        next: u64,
        state: Arc<Mutex<State>>,
        changed: Arc<Notify>,
    ) -> io::Result<Self> {
        let header = Event::Header(name.to_owned(), next);
        let mut reserve = Reserve::open(folder)?;
        let segment = ActiveSegment::create(folder, number, &header, &state, &mut reserve)?;

        // On a full disk the journal still opens, so that it can be sent. New work gets the error.
        let _ = reserve.refill();

        let writer = Self {
            folder: folder.to_owned(),
            name: name.to_owned(),
            state,
            changed,
            next,
            segment,
            reserve,
            deferred: Vec::new(),
        };
        writer.count_write(&mut locked(&writer.state), writer.segment.len, 0);
        Ok(writer)
    }

    pub(super) fn run(mut self, receiver: &mpsc::Receiver<Job>) {
        let mut last_retry = Instant::now();
        loop {
            match receiver.recv_timeout(RETRY_INTERVAL) {
                Ok(first) => self.run_jobs(std::iter::once(first).chain(receiver.try_iter())),
                Err(RecvTimeoutError::Timeout) if self.deferred.is_empty() => continue,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }

            if !self.deferred.is_empty() && last_retry.elapsed() >= RETRY_INTERVAL {
                self.write_deferred(SPLIT_AFTER);
                last_retry = Instant::now();
            }

            let is_long = self.segment.len - self.segment.start >= SEGMENT_BYTES
                || locked(&self.state).active.batches >= SEGMENT_BATCHES;
            if is_long && let Err(error) = self.seal() {
                tracing::warn!(problem = %error, "failed to start a new segment of the journal");
            }
            self.changed.notify_one();
        }

        self.write_deferred(Duration::ZERO);
        if !self.deferred.is_empty() {
            tracing::error!(
                calls = self.deferred.len(),
                "stopping with outcomes or contents that the disk did not take; they are lost"
            );
        }
    }

    fn run_jobs(&mut self, jobs: impl Iterator<Item = Job>) {
        let (writes, other_jobs): (Vec<_>, Vec<_>) = jobs.partition(|job| {
            job.operation.is_new_work() || matches!(job.operation, Operation::End(..))
        });
        self.write_group(writes);

        for Job { operation, done } in other_jobs {
            let result = match operation {
                Operation::Defer(call, line) => {
                    let operation = Operation::End(call, line);
                    let since = Instant::now();
                    self.deferred.push(DeferredWrite { operation, since });
                    locked(&self.state).deferred = self.deferred.len();
                    Ok(())
                }
                Operation::Repair => self.repair(),
                // Only `Seal` is left: the others were among `writes`.
                _ => self.seal(),
            };
            let _ = done.send(result.map(|()| 0));
        }
    }

    /// Writes the jobs with one flush. If that fails, each gets an attempt of its own, outcomes
    /// first, so that a large write cannot fail the others.
    fn write_group(&mut self, mut jobs: Vec<Job>) {
        let operations: Vec<_> = jobs.iter().map(|job| &job.operation).collect();
        if jobs.len() > 1
            && let Ok(numbers) = self.write(&operations)
        {
            for (job, number) in jobs.into_iter().zip(numbers) {
                // The requester may no longer be waiting.
                let _ = job.done.send(Ok(number));
            }
            return;
        }

        jobs.sort_by_key(|job| job.operation.is_new_work());
        for Job { operation, done } in jobs {
            let result = self.write(&[&operation]).map_err(|error| {
                let message = format!("failed to write the journal: {error}");
                io::Error::new(error.kind(), message)
            });
            let _ = done.send(result.map(|numbers| numbers.first().copied().unwrap_or(0)));
        }
    }

    /// Writes all operations or none, and returns the call number of each. Outcomes alone may use
    /// the reserve.
    fn write(&mut self, operations: &[&Operation]) -> io::Result<Vec<u64>> {
        let mut bytes = Vec::new();
        let mut batches = 0;
        let mut next = self.next;
        let mut numbers = Vec::new();
        let mut started = Vec::new();
        let mut ended = Vec::new();
        for operation in operations {
            let number = match operation {
                Operation::Begin(fields) => {
                    let call = next;
                    next += 1;
                    Event::Started(call, fields.clone()).encode(&mut bytes);
                    started.push((call, fields.clone()));
                    call
                }
                Operation::End(call, line) => {
                    bytes.extend_from_slice(line);
                    batches += 1;
                    ended.push(*call);
                    *call
                }
                Operation::Ingest(lines, count) => {
                    bytes.extend_from_slice(lines);
                    batches += count;
                    0
                }
                Operation::IngestNumbered(records) => {
                    let number = next;
                    next += 1;

                    let mut records = records.clone();
                    for record in &mut records {
                        let numbered = record.assign_number(&self.name, number);
                        numbered.map_err(io::Error::other)?;
                    }
                    Event::Ingested(number, records).encode(&mut bytes);
                    batches += 1;
                    number
                }
                Operation::Defer(..) | Operation::Seal | Operation::Repair => 0,
            };
            numbers.push(number);
        }

        if operations.iter().any(|operation| operation.is_new_work()) {
            self.admit()?;
            self.segment.append(&bytes)?;
        } else {
            let append = || self.segment.append(&bytes);
            self.reserve.spend_on(byte_count(&bytes), append)?;
        }

        self.next = next;
        let mut state = locked(&self.state);
        state.open.extend(started);
        for call in ended {
            state.open.remove(&call);
        }
        self.count_write(&mut state, byte_count(&bytes), batches);
        Ok(numbers)
    }

    /// Checks that there is room for the outcomes of further calls.
    fn admit(&mut self) -> io::Result<()> {
        let sizes = self
            .deferred
            .iter()
            .map(|write| write.operation.encoded_len());
        if sizes.sum::<u64>() >= DEFERRED_BYTES_MAX {
            let error = "the outcomes of earlier calls are waiting for room on the disk";
            return Err(io::Error::new(io::ErrorKind::StorageFull, error));
        }
        self.reserve.refill()
    }

    /// Tries each deferred write again. An outcome that has waited for `split_after` is written
    /// without its contents if necessary, and only they wait on.
    fn write_deferred(&mut self, split_after: Duration) {
        let mut waiting = Vec::new();
        // Taken out, so that they do not count against their own admission.
        for DeferredWrite { operation, since } in std::mem::take(&mut self.deferred) {
            let may_fit = match &operation {
                // The caller has repeated `end` with success.
                Operation::End(call, _) if !locked(&self.state).open.contains_key(call) => continue,
                Operation::End(..) => true,
                contents => has_room(&self.folder, contents.encoded_len()),
            };
            if may_fit && self.write(&[&operation]).is_ok() {
                continue;
            }

            let operation = if since.elapsed() >= split_after
                && let Some((outcome, contents)) = split(&operation)
                && self.write(&[&outcome]).is_ok()
            {
                contents
            } else {
                operation
            };
            waiting.push(DeferredWrite { operation, since });
        }

        self.deferred = waiting;
        locked(&self.state).deferred = self.deferred.len();
    }

    /// Accounts for a write to the active segment.
    fn count_write(&self, state: &mut State, bytes: u64, batches: usize) {
        state.active.bytes = self.segment.len;
        state.active.batches += batches;
        state.add_to_total(Size { bytes, batches });
    }

    /// Closes the active segment, so that it can be sent, and starts the next.
    fn seal(&mut self) -> io::Result<()> {
        self.segment.remove_partial_write()?;

        let sealed = self.segment.number;
        let header = Event::Header(self.name.clone(), self.next);
        let next = ActiveSegment::create(
            &self.folder,
            sealed + 1,
            &header,
            &self.state,
            &mut self.reserve,
        );
        self.segment = next.inspect_err(|_| self.segment.has_partial_write = true)?;

        let mut state = locked(&self.state);
        let size = std::mem::take(&mut state.active);
        state.sealed.push_back((sealed, size));
        self.count_write(&mut state, self.segment.len, 0);
        Ok(())
    }

    /// Writes an "incomplete" record for each call whose outcome is on a damaged line.
    fn repair(&mut self) -> io::Result<()> {
        // A call that is open on disk, but no longer in memory, has lost the line of its outcome.
        let mut lost = Replay::scan(&self.folder)?.open;
        let in_flight = locked(&self.state).open.clone();
        lost.retain(|call, _| *call < self.next && !in_flight.contains_key(call));

        let end = |(call, fields): (u64, String)| {
            let record = PendingRecord::incomplete(&self.name, call, &fields, "journal-damaged");
            let mut line = Vec::new();
            Event::Finished(call, vec![record]).encode(&mut line);
            Operation::End(call, line)
        };
        let ends: Vec<_> = lost.into_iter().map(end).collect();
        self.write(&ends.iter().collect::<Vec<_>>()).map(drop)
    }
}
