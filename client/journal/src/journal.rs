//! The write-ahead journal of calls that are not yet in the ledger.
//!
//! A call gets a sequence number on disk before it is forwarded, and its outcome is on disk before
//! the caller receives the end of the response. A number without an outcome therefore reveals a
//! call whose result is unknown.
//!
//! The file holds one JSON line per event. A single thread writes it, with one flush for all
//! pending writes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};

use tokio::sync::{Notify, oneshot};

use crate::file::{JournalLine, State, preserve_damaged};
use crate::locked;
use crate::record::{PendingBatch, PendingRecord};

const FILE: &str = "calls.jsonl";
/// The name under which a damaged journal is preserved for inspection.
const DAMAGED_FILE: &str = "calls.damaged";
const LOCK_FILE: &str = "lock";

/// The file is compacted once it exceeds this size and less than a quarter of it is live.
const COMPACTION_THRESHOLD: u64 = 64 << 20;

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

impl Backlog {
    fn of(state: &State) -> Self {
        Self {
            open: state.open.clone(),
            waiting: state.pending.len(),
        }
    }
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
            let copy = preserve_damaged(&folder.join(FILE), folder, DAMAGED_FILE)?;
            let (bytes, file) = (state.damaged, copy.display());
            tracing::warn!(bytes, %file, "the journal is damaged: some calls may have no outcome");
        }
        let name = name.unwrap_or_else(|| format!("gw-{:08x}", rand::random::<u32>()));
        state.compact(&folder.join(FILE), &name)?;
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
        Ok(Backlog::of(&state))
    }

    /// Returns the gateway's name, which records carry in `source`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the current backlog.
    pub fn backlog(&self) -> Backlog {
        Backlog::of(&locked(&self.state))
    }

    /// The former name of `read_backlog`.
    #[doc(hidden)]
    pub fn left_in(folder: &Path) -> io::Result<Backlog> {
        Self::read_backlog(folder)
    }

    /// The former name of `backlog`.
    #[doc(hidden)]
    pub fn left(&self) -> Backlog {
        self.backlog()
    }

    /// Counts the finished calls and ingested batches that are not yet in the ledger.
    pub fn pending_count(&self) -> usize {
        locked(&self.state).pending.len()
    }

    /// Durably assigns the next number to a call.
    pub async fn begin(&self, fields: String) -> io::Result<u64> {
        self.write(Operation::Begin(fields)).await
    }

    /// Durably stores the records of a finished call.
    pub async fn end(&self, call: u64, records: Vec<PendingRecord>) -> io::Result<()> {
        self.write(Operation::End(call, records)).await.map(drop)
    }

    /// Durably stores a batch of ingested records.
    pub async fn ingest(&self, records: Vec<PendingRecord>) -> io::Result<()> {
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
        locked(&self.state).pending_batches(max_batches, max_bytes)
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
            state.compact(&self.folder.join(FILE), &self.name)?;
        }
        Ok(numbers)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::file::{FIRST_INGEST_NUMBER, UNKNOWN};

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
            schema: None,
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
