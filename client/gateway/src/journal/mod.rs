//! The write-ahead journal of calls that are not yet in the ledger.
//!
//! A call gets a sequence number on disk before it is forwarded, and its outcome is on disk before
//! the caller receives the end of the response. A number without an outcome therefore reveals a
//! call whose result is unknown.
//!
//! The file holds one JSON line per event. A single thread writes it, with one flush for all
//! pending writes.

pub(crate) mod recorder;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};

use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};

const FILE: &str = "calls.jsonl";
const COMPACTION_FILE: &str = "calls.new";
/// The name under which a damaged journal is preserved for inspection.
const DAMAGED_FILE: &str = "calls.damaged";
const LOCK_FILE: &str = "lock";

/// The first sequence number of ingested batches. Proxied calls are numbered separately, from 1 and
/// without gaps, so that a missing call is detectable.
const FIRST_INGEST_NUMBER: u64 = 1 << 62;

/// A lower bound on the length of a line that assigns a sequence number.
const MIN_LINE_LEN: u64 = 12;

/// The placeholder for the fields of a call whose line is unreadable.
const UNKNOWN: &str = "unknown: its line in the journal is damaged";

/// The file is compacted once it exceeds this size and less than a quarter of it is live.
const COMPACTION_THRESHOLD: u64 = 64 << 20;

/// One line of the journal. The serialized names are part of the stored format.
#[derive(Debug, Deserialize, Serialize)]
enum JournalLine {
    /// The first line of a file: the gateway's name and the next call number.
    #[serde(rename = "begins")]
    Header(String, u64),
    /// The start of a call, with its initial record fields as JSON.
    #[serde(rename = "began")]
    Started(u64, String),
    /// The outcome of a call.
    #[serde(rename = "ended")]
    Finished(u64, Vec<PendingRecord>),
    /// A batch of ingested records, which the sender may deliver again.
    #[serde(rename = "told")]
    Ingested(u64, Vec<PendingRecord>),
    /// The numbers whose records are now in the ledger.
    #[serde(rename = "recorded")]
    Recorded(Vec<u64>),
}

/// A record that is waiting to be added to the ledger.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct PendingRecord {
    /// A decision ID or a full subject.
    pub(crate) subject: String,
    pub(crate) kind: String,
    /// The record's fields, as a JSON object.
    pub(crate) record: String,
    /// The role, media type and base64 value of each content.
    pub(crate) contents: Vec<(String, String, String)>,
}

/// The records that are pending under one sequence number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingBatch {
    pub(crate) number: u64,
    /// True for ingested records, which may be duplicates.
    pub(crate) may_be_duplicate: bool,
    pub(crate) records: Vec<PendingRecord>,
}

/// A gateway's on-disk log of the calls that are not yet in the ledger.
pub struct Journal {
    name: String,
    jobs: mpsc::Sender<Job>,
    state: Arc<Mutex<State>>,
    /// Notified after each write, to wake the recorder.
    pub(crate) changed: Arc<Notify>,
    _lock: File,
}

/// The unfinished work in a journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The calls without an outcome: the initial record fields as JSON, by call number.
    pub open: BTreeMap<u64, String>,
    /// The number of finished calls and ingested batches that are not yet in the ledger.
    pub waiting: usize,
}

struct Job {
    operation: Operation,
    /// Receives the sequence number once the write is durable.
    done: oneshot::Sender<io::Result<u64>>,
}

/// A requested write. `Begin` and `Ingest` use up a number only if the write succeeds, which keeps
/// the numbering free of gaps.
enum Operation {
    Begin(String),
    Ingest(Vec<PendingRecord>),
    End(u64, Vec<PendingRecord>),
    Recorded(Vec<u64>),
}

struct State {
    /// The next call number.
    next: u64,
    /// The next number for an ingested batch.
    next_ingest: u64,
    open: BTreeMap<u64, String>,
    /// The offset and length of each pending line in the file.
    pending: BTreeMap<u64, (u64, usize)>,
    /// The total length of the pending lines.
    live_bytes: usize,
    file: Option<Arc<File>>,
    len: u64,
    /// The total length of the unreadable lines.
    damaged: u64,
}

impl Journal {
    /// Opens the journal in `folder`, creating it if necessary.
    ///
    /// # Errors
    /// Returns any I/O error, and `ResourceBusy` if another gateway holds the lock.
    pub fn open(folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        let lock = File::create(folder.join(LOCK_FILE))?;
        if lock.try_lock().is_err() {
            let error = format!("`{}` is in use by another gateway", folder.display());
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, error));
        }
        let (mut state, name) = State::read(&folder.join(FILE))?;
        if state.damaged > 0 {
            preserve_damaged(folder, state.damaged)?;
        }
        let name = name.unwrap_or_else(|| format!("gw-{:08x}", rand::random::<u32>()));
        state.compact(folder, &name)?;
        let state = Arc::new(Mutex::new(state));
        let (jobs, receiver) = mpsc::channel();
        let changed = Arc::new(Notify::new());
        let writer = Writer {
            folder: folder.to_owned(),
            name: name.clone(),
            state: Arc::clone(&state),
            changed: Arc::clone(&changed),
        };
        std::thread::Builder::new()
            .name("journal".to_owned())
            .spawn(move || writer.run(&receiver))?;
        Ok(Self {
            name,
            jobs,
            state,
            changed,
            _lock: lock,
        })
    }

    /// Reads the backlog of the journal in `folder`, whether or not its gateway is running.
    ///
    /// # Errors
    /// Returns any I/O error, and `NotFound` if the directory has no journal.
    pub fn read_backlog(folder: &Path) -> io::Result<Backlog> {
        let (state, name) = State::read(&folder.join(FILE))?;
        if name.is_none() {
            let error = "no gateway journal in this directory: pass the `folder` from the gateway's \
                 configuration";
            return Err(io::Error::new(io::ErrorKind::NotFound, error));
        }
        Ok(state.backlog())
    }

    /// Returns the gateway's name, which records carry in `source`.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the current backlog.
    pub fn backlog(&self) -> Backlog {
        locked(&self.state).backlog()
    }

    /// Counts the finished calls and ingested batches that are not yet in the ledger.
    pub(crate) fn pending_count(&self) -> usize {
        locked(&self.state).pending.len()
    }

    /// Durably assigns the next number to a call.
    pub(crate) async fn begin(&self, fields: String) -> io::Result<u64> {
        self.write(Operation::Begin(fields)).await
    }

    /// Durably stores the records of a finished call.
    pub(crate) async fn end(&self, call: u64, records: Vec<PendingRecord>) -> io::Result<()> {
        self.write(Operation::End(call, records)).await.map(drop)
    }

    /// Durably stores a batch of ingested records.
    pub(crate) async fn ingest(&self, records: Vec<PendingRecord>) -> io::Result<()> {
        self.write(Operation::Ingest(records)).await.map(drop)
    }

    /// Marks these numbers as recorded in the ledger.
    pub(crate) async fn recorded(&self, calls: Vec<u64>) -> io::Result<()> {
        self.write(Operation::Recorded(calls)).await.map(drop)
    }

    /// Reads the oldest pending batches, up to both limits. The first batch may exceed `max_bytes`.
    pub(crate) fn pending_batches(
        &self,
        max_batches: usize,
        max_bytes: usize,
    ) -> io::Result<Vec<PendingBatch>> {
        let state = locked(&self.state);
        let Some(file) = &state.file else {
            return Ok(Vec::new());
        };
        let (mut batches, mut bytes) = (Vec::new(), 0);
        for (number, (offset, len)) in state.pending.iter().take(max_batches) {
            bytes += len;
            if bytes > max_bytes && !batches.is_empty() {
                break;
            }
            let mut line = vec![0; *len];
            file.read_exact_at(&mut line, *offset)?;
            let (records, may_be_duplicate) = match serde_json::from_slice(&line)? {
                JournalLine::Finished(_, records) => (records, false),
                JournalLine::Ingested(_, records) => (records, true),
                _ => continue,
            };
            batches.push(PendingBatch {
                number: *number,
                may_be_duplicate,
                records,
            });
        }
        Ok(batches)
    }

    async fn write(&self, operation: Operation) -> io::Result<u64> {
        let (done, written) = oneshot::channel();
        let stopped = || io::Error::other("the journal's writer thread has stopped");
        self.jobs
            .send(Job { operation, done })
            .map_err(|_| stopped())?;
        written.await.map_err(|_| stopped())?
    }
}

/// The state of the writer thread.
struct Writer {
    folder: PathBuf,
    name: String,
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
}

impl Writer {
    fn run(self, receiver: &mpsc::Receiver<Job>) {
        while let Ok(first) = receiver.recv() {
            let jobs = std::iter::once(first).chain(receiver.try_iter());
            let (operations, done): (Vec<_>, Vec<_>) =
                jobs.map(|job| (job.operation, job.done)).unzip();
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
            self.changed.notify_one();
        }
    }

    /// Writes all operations or none, and returns the sequence number of each.
    fn write(&self, jobs: Vec<Operation>) -> io::Result<Vec<u64>> {
        let (file, start, mut next, mut next_ingest) = {
            let state = locked(&self.state);
            let file = state.file.clone();
            let file = file.ok_or_else(|| {
                io::Error::other("the file was closed after an earlier write error")
            })?;
            (file, state.len, state.next, state.next_ingest)
        };
        let (mut bytes, mut lines, mut numbers) = (Vec::new(), Vec::new(), Vec::new());
        let mut offset = start;
        for job in jobs {
            let assign = |next: &mut u64| {
                *next += 1;
                *next - 1
            };
            let (number, line) = match job {
                Operation::Begin(fields) => {
                    let number = assign(&mut next);
                    (number, JournalLine::Started(number, fields))
                }
                Operation::Ingest(records) => {
                    let number = assign(&mut next_ingest);
                    (number, JournalLine::Ingested(number, records))
                }
                Operation::End(number, records) => (number, JournalLine::Finished(number, records)),
                Operation::Recorded(calls) => (0, JournalLine::Recorded(calls)),
            };
            let text = serde_json::to_vec(&line)?;
            lines.push((line, (offset, text.len())));
            numbers.push(number);
            offset += u64::try_from(text.len()).unwrap_or(0) + 1;
            bytes.extend(text);
            bytes.push(b'\n');
        }
        let written = file
            .write_all_at(&bytes, start)
            .and_then(|()| file.sync_data());
        if let Err(error) = written {
            // The write is reported as failed, so a later start must not read these lines.
            if file.set_len(start).is_err() {
                locked(&self.state).file = None;
            }
            return Err(error);
        }
        let mut state = locked(&self.state);
        state.len = offset;
        for (line, location) in &lines {
            state.apply(line, *location);
        }
        let live_bytes = u64::try_from(state.live_bytes).unwrap_or(u64::MAX);
        if state.len > COMPACTION_THRESHOLD && live_bytes < state.len / 4 {
            state.compact(&self.folder, &self.name)?;
        }
        Ok(numbers)
    }
}

impl Default for State {
    fn default() -> Self {
        Self {
            next: 1,
            next_ingest: FIRST_INGEST_NUMBER,
            open: BTreeMap::new(),
            pending: BTreeMap::new(),
            live_bytes: 0,
            file: None,
            len: 0,
            damaged: 0,
        }
    }
}

impl State {
    /// Replays the file, if it exists, and returns the state and the gateway's name.
    fn read(path: &Path) -> io::Result<(Self, Option<String>)> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok((Self::default(), None));
            }
            Err(error) => return Err(error),
        };
        let (mut state, mut name) = (Self::default(), None);
        let mut reader = BufReader::new(&file);
        let mut line = Vec::new();
        let mut trailing_damaged = 0;
        while reader.read_until(b'\n', &mut line)? > 0 {
            let len = line.len();
            // Ignore a last line without a newline: that write was never acknowledged.
            if let Some(text) = line.strip_suffix(b"\n") {
                if let Ok(parsed) = serde_json::from_slice::<JournalLine>(text) {
                    if !matches!(parsed, JournalLine::Recorded(_)) {
                        trailing_damaged = 0;
                    }
                    state.open_skipped_calls(&parsed);
                    state.apply(&parsed, (state.len, text.len()));
                    if let JournalLine::Header(gateway_name, _) = parsed {
                        name = Some(gateway_name);
                    }
                } else {
                    trailing_damaged += 1;
                    state.damaged += u64::try_from(len).unwrap_or(0);
                }
            }
            state.len += u64::try_from(len).unwrap_or(0);
            line.clear();
        }
        // Damaged lines at the end may have assigned numbers, which must not be reused.
        for _ in 0..trailing_damaged {
            state.open.insert(state.next, UNKNOWN.to_owned());
            state.next += 1;
        }
        state.file = Some(Arc::new(file));
        Ok((state, name))
    }

    /// Opens a placeholder call for each number that `line` skips. Numbers are assigned in order,
    /// so a skipped number was on a damaged line.
    fn open_skipped_calls(&mut self, line: &JournalLine) {
        let max_skipped = self.damaged / MIN_LINE_LEN;
        if let JournalLine::Started(call, _) | JournalLine::Finished(call, _) = line
            && (1..=max_skipped).contains(&call.saturating_sub(self.next))
        {
            let skipped = self.next..*call;
            self.open
                .extend(skipped.map(|number| (number, UNKNOWN.to_owned())));
        }
    }

    fn apply(&mut self, line: &JournalLine, location: (u64, usize)) {
        match line {
            JournalLine::Header(_, next) => self.next = self.next.max(*next),
            JournalLine::Started(call, fields) => {
                self.next = self.next.max(call + 1);
                self.open.insert(*call, fields.clone());
            }
            JournalLine::Finished(call, _) | JournalLine::Ingested(call, _) => {
                let next = if *call < FIRST_INGEST_NUMBER {
                    &mut self.next
                } else {
                    &mut self.next_ingest
                };
                *next = (*next).max(call + 1);
                self.open.remove(call);
                self.live_bytes += location.1;
                let before = self.pending.insert(*call, location);
                self.live_bytes -= before.map_or(0, |(_, len)| len);
            }
            JournalLine::Recorded(calls) => {
                for call in calls {
                    self.open.remove(call);
                    self.live_bytes -= self.pending.remove(call).map_or(0, |(_, len)| len);
                }
            }
        }
    }

    /// Atomically replaces the file with one that holds only the live lines.
    fn compact(&mut self, folder: &Path, name: &str) -> io::Result<()> {
        let path = folder.join(COMPACTION_FILE);
        let mut options = OpenOptions::new();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(&path)?;
        let (mut out, mut compacted) = (io::BufWriter::new(&file), Self::default());
        let mut append = |line: &[u8], parsed: &JournalLine| {
            let location = (compacted.len, line.len());
            compacted.len += u64::try_from(line.len()).unwrap_or(0) + 1;
            compacted.apply(parsed, location);
            out.write_all(line).and_then(|()| out.write_all(b"\n"))
        };
        let header = JournalLine::Header(name.to_owned(), self.next);
        append(&serde_json::to_vec(&header)?, &header)?;
        for (call, fields) in &self.open {
            let started = JournalLine::Started(*call, fields.clone());
            append(&serde_json::to_vec(&started)?, &started)?;
        }
        for (offset, len) in self.pending.values() {
            let mut line = vec![0; *len];
            if let Some(old) = &self.file {
                old.read_exact_at(&mut line, *offset)?;
            }
            append(&line, &serde_json::from_slice(&line)?)?;
        }
        out.flush()?;
        drop(out);
        file.sync_all()?;
        fs::rename(&path, folder.join(FILE))?;
        File::open(folder)?.sync_all()?;
        compacted.file = Some(Arc::new(file));
        *self = compacted;
        Ok(())
    }

    fn backlog(&self) -> Backlog {
        Backlog {
            open: self.open.clone(),
            waiting: self.pending.len(),
        }
    }
}

/// Copies a damaged journal aside before compaction drops its unreadable lines.
fn preserve_damaged(folder: &Path, bytes: u64) -> io::Result<()> {
    // Never overwrite an earlier copy.
    let candidate = |number: u32| match number {
        1 => folder.join(DAMAGED_FILE),
        _ => folder.join(format!("{DAMAGED_FILE}-{number}")),
    };
    let unused = (1..=u32::MAX)
        .map(candidate)
        .find(|candidate| !candidate.exists());
    let destination = unused.expect("invariant: there are fewer than 2^32 copies");
    // A crash or a full disk leaves at most one partial copy, which the next start replaces.
    let copy = folder.join(format!("{DAMAGED_FILE}.tmp"));
    fs::copy(folder.join(FILE), &copy)?;
    // The copy must be durable before the original is replaced.
    File::open(&copy)?.sync_all()?;
    fs::rename(&copy, &destination)?;
    File::open(folder)?.sync_all()?;
    let file = destination.display();
    tracing::warn!(bytes, %file, "the journal is damaged: some calls may have no outcome");
    Ok(())
}

fn locked(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    fn records_for(decision: &str) -> Vec<PendingRecord> {
        vec![PendingRecord {
            subject: decision.to_owned(),
            kind: "inference".to_owned(),
            record: "{}".to_owned(),
            contents: Vec::new(),
        }]
    }

    #[tokio::test]
    async fn the_journal_recovers_from_a_crash_and_never_reuses_a_number() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path()).unwrap();
        let busy = Journal::open(folder.path()).err().unwrap();
        assert!(busy.to_string().contains("in use"), "{busy}");
        for call in 1..=4 {
            assert_eq!(journal.begin(format!("call {call}")).await.unwrap(), call);
        }
        for call in [1, 2, 3] {
            journal
                .end(call, records_for(&call.to_string()))
                .await
                .unwrap();
        }
        journal.ingest(records_for("ingested")).await.unwrap();
        journal.recorded(vec![1]).await.unwrap();
        drop(journal);
        // Simulate a crash in the middle of a line.
        let path = folder.path().join(FILE);
        let mut bytes = fs::read(&path).unwrap();
        bytes.extend(br#"{"ended":[4,[{"subj"#);
        fs::write(&path, bytes).unwrap();

        let journal = Journal::open(folder.path()).unwrap();
        let waiting = journal.pending_batches(10, usize::MAX).unwrap();
        let expected = [
            (2, "2", false),
            (3, "3", false),
            (FIRST_INGEST_NUMBER, "ingested", true),
        ];
        let expected = expected.map(|(number, decision, may_be_duplicate)| PendingBatch {
            number,
            may_be_duplicate,
            records: records_for(decision),
        });
        assert_eq!(waiting, expected);
        assert_eq!(journal.pending_batches(10, 0).unwrap().len(), 1);
        let backlog = Backlog {
            open: BTreeMap::from([(4, "call 4".to_owned())]),
            waiting: 3,
        };
        assert_eq!(journal.backlog(), backlog);
        assert_eq!(journal.begin("next".to_owned()).await.unwrap(), 5);

        // Once everything is recorded, compaction keeps only the next number.
        journal.end(4, records_for("4")).await.unwrap();
        journal.end(5, records_for("5")).await.unwrap();
        journal
            .recorded(vec![2, 3, 4, 5, FIRST_INGEST_NUMBER])
            .await
            .unwrap();
        drop(journal);
        drop(Journal::open(folder.path()).unwrap());
        let journal = Journal::open(folder.path()).unwrap();
        assert_eq!(journal.begin("next".to_owned()).await.unwrap(), 6);
    }

    #[tokio::test]
    async fn the_stored_format_is_that_of_the_first_release() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        let header = concat!(r#"{"begins":["gw-1",7]}"#, "\n");
        fs::write(&path, header).unwrap();
        let journal = Journal::open(folder.path()).unwrap();
        let call = journal.begin("{}".to_owned()).await.unwrap();
        journal.end(call, records_for("a")).await.unwrap();
        journal.ingest(records_for("b")).await.unwrap();
        journal.recorded(vec![call]).await.unwrap();
        let expected = r#"{"begins":["gw-1",7]}
{"began":[7,"{}"]}
{"ended":[7,[{"subject":"a","kind":"inference","record":"{}","contents":[]}]]}
{"told":[4611686018427387904,[{"subject":"b","kind":"inference","record":"{}","contents":[]}]]}
{"recorded":[7]}
"#;
        assert_eq!(fs::read_to_string(&path).unwrap(), expected);
    }

    #[tokio::test]
    async fn a_call_on_a_damaged_line_is_still_reported() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path()).unwrap();
        for call in ["first", "second", "third", "last"] {
            journal.begin(call.to_owned()).await.unwrap();
        }
        drop(journal);
        let path = folder.path().join(FILE);
        let damaged = fs::read_to_string(&path).unwrap();
        let damaged = damaged.replace("\"second\"", "\"sec\0nd");
        let damaged = damaged.replace("\"last\"", "\"l\0st");
        fs::write(&path, &damaged).unwrap();

        let journal = Journal::open(folder.path()).unwrap();
        let open: Vec<_> = journal.backlog().open.into_iter().collect();
        let expected = [(1, "first"), (2, UNKNOWN), (3, "third"), (4, UNKNOWN)];
        assert_eq!(
            open,
            expected.map(|(call, fields)| (call, fields.to_owned()))
        );
        drop(journal);

        let again = fs::read_to_string(&path)
            .unwrap()
            .replace("\"third\"", "\"th\0rd");
        fs::write(&path, &again).unwrap();
        drop(Journal::open(folder.path()).unwrap());
        for (name, expected) in [("calls.damaged", damaged), ("calls.damaged-2", again)] {
            assert_eq!(
                fs::read_to_string(folder.path().join(name)).unwrap(),
                expected
            );
        }
    }
}
