//! The write-ahead log: numbered entries and a vote, made durable in submission order.
//!
//! It is independent of Raft: an entry is an index and bytes, and a vote is bytes. Appends are
//! queued in memory, where they are readable immediately. One thread writes everything queued as
//! one group, syncs it, and runs the callbacks in order (group commit). So a busy log pays one
//! fsync for many entries, and an idle log adds no delay.
//!
//! ```text
//! raft/<sequence of its first group, 16 digits>.wal     groups of records, see `frame`
//! raft/vote                                             two slots, see `vote`
//! ```
//!
//! No group is ever overwritten. Truncating the newest entries appends a record, and purging the
//! oldest deletes whole segments. Each group links to the previous one, and is written only after
//! that one is durable. So a torn last group, which was never acknowledged, is truncated at the
//! next start, while damage to acknowledged data is reported as [`WalError::Corrupt`] and changes
//! nothing. A node that finds such damage must neither vote nor truncate.
//!
//! The last segment may end in preallocated zeros, which the next groups overwrite.
//!
//! A failed write or fsync ends the process, because the contents of the disk are then unknown
//! until they are read again.

// Public for its fuzz target.
pub mod frame;
mod index;
mod latency;
mod recover;
mod shared;
mod skim;
#[cfg(test)]
mod tests;
mod verify;
mod vote;
mod writer;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::{Semaphore, oneshot};

use crate::env::{Disk, Env, Task};

use frame::{BODY_LEN_MAX, RECORD_HEADER_LEN};
use recover::{Recovery, recover};
use shared::SharedLog;
use writer::{Job, PendingGroup, WalWriter};

pub use frame::RECORD_LEN_MAX;
pub(crate) use latency::WriteTimes;
pub use recover::TornWrite;
pub(crate) use verify::VerifyCursor;
pub(crate) use vote::VOTE_LEN_MAX;

/// The callback that runs once an append is durable. Callbacks run in append order.
pub type AppendDone = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The process's exit code when the log cannot be written: `EX_IOERR` from sysexits.
pub const EXIT_DISK: i32 = 74;

/// The size and time limits of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum segment length. A group that is longer than this gets a segment of its own.
    pub segment_bytes: u64,
    /// The length at which a group is closed. It may exceed this by one record.
    pub group_bytes: usize,
    /// The bytes of written payloads that are cached in memory.
    pub cache_bytes: usize,
    /// The bytes of payloads that may be queued. An append that would exceed this waits, and one
    /// that is larger than the whole limit waits for an empty queue.
    pub queue_bytes: usize,
    /// The idle time after which the log writes an empty group, whose header proves that the last
    /// group was durable.
    pub idle: Duration,
}

impl Default for Limits {
    /// Returns the defaults. Segments of 64 MiB hold a few thousand groups and are read in well
    /// under a second. A group of 4 MiB takes 10 ms at 400 MB/s, so a vote never waits long. A
    /// cache of 32 MiB holds sixteen full appends for a lagging follower. A queue of 64 MiB holds
    /// three commands of the largest size, or 160 ms of writes on the same disk.
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            group_bytes: GROUP_BYTES_MAX,
            cache_bytes: 32 << 20,
            queue_bytes: 64 << 20,
            idle: Duration::from_millis(100),
        }
    }
}

impl Limits {
    /// Clamps the limits to what the formats can represent.
    fn clamped(self) -> Self {
        let segment_bytes = self.segment_bytes.min(SEGMENT_BYTES_MAX);
        Self {
            segment_bytes,
            group_bytes: self.group_bytes.min(GROUP_BYTES_MAX),
            ..self
        }
    }
}

/// The upper bound of [`Limits::group_bytes`].
const GROUP_BYTES_MAX: usize = 4 << 20;

/// The maximum segment length: in-memory offsets are 32 bits, and one group may exceed the limit.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// The maximum length of a group's prefix: a floor record and a commit hint, which has the same
/// limit as a vote.
const PREFIX_LEN_MAX: usize = 2 * RECORD_HEADER_LEN + VOTE_LEN_MAX;

const _: () = assert!(
    GROUP_BYTES_MAX + RECORD_HEADER_LEN + RECORD_LEN_MAX + PREFIX_LEN_MAX <= BODY_LEN_MAX,
    "a record of the largest size must fit in an almost full group"
);

/// A handle to an open write-ahead log. Clones share the same log.
#[derive(Clone)]
pub struct Wal<D: Disk> {
    dir: Arc<str>,
    shared: Arc<SharedLog<D>>,
    /// The job queue. Dropping the last handle closes it, which ends the writer thread.
    jobs: Jobs,
    thread: Arc<Mutex<Option<Task>>>,
}

type Jobs = Arc<Mutex<Option<UnboundedSender<Job>>>>;

/// The contents of a log when it was opened, all of which are durable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The last saved vote.
    pub vote: Option<Bytes>,
    /// A saved commit hint, not necessarily the last one.
    pub committed: Option<Bytes>,
    /// The index of the oldest entry. Purged entries may remain, because only whole segments are
    /// deleted.
    pub first: Option<u64>,
    /// The index of the newest entry.
    pub last: Option<u64>,
    /// The unacknowledged torn group that was truncated, if there was one.
    pub torn: Option<TornWrite>,
}

/// Statistics since the log was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Groups written.
    pub groups: u64,
    /// Entries written.
    pub entries: u64,
    /// Bytes written to segments, padding included.
    pub bytes: u64,
    /// Fsyncs of segments and of the vote.
    pub syncs: u64,
}

/// An error opening or verifying a log.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The disk lost or changed acknowledged data. Nothing was modified. The node must not vote,
    /// and must rejoin as a new node.
    #[error(
        "`{file}` is damaged at byte `{offset}`: {problem}; this node must not vote with a \
             damaged log: add a new node with an empty directory, and remove this one"
    )]
    Corrupt {
        /// The path, relative to the node's directory.
        file: String,
        /// The offset of the group or slot.
        offset: u64,
        /// The check that failed.
        problem: &'static str,
    },
    /// An I/O error. The condition of the log is unknown.
    #[error("the raft log cannot be read: {0}")]
    Io(#[from] io::Error),
    /// A newer version of Candor wrote the log.
    #[error(
        "`{file}` has unsupported version `{version}` at byte `{offset}`: run a newer \
             version of Candor"
    )]
    UnknownVersion {
        /// The path, relative to the node's directory.
        file: String,
        /// The offset of the group or slot.
        offset: u64,
        /// The version found.
        version: u16,
    },
}

impl<D: Disk> Wal<D> {
    /// Recovers the log in a directory, creating it if necessary, and starts the writer thread.
    ///
    /// Blocks while it reads the log. A torn last group is truncated. Everything returned is
    /// durable, even if the previous process died between a write and its fsync.
    ///
    /// # Errors
    /// [`WalError::Corrupt`] if acknowledged bytes are missing or changed.
    pub fn open<E: Env<Disk = D>>(
        env: &E,
        dir: &str,
        limits: Limits,
    ) -> Result<(Self, Recovered), WalError> {
        Self::open_after(env, dir, limits, None)
    }

    /// Like [`Wal::open`], for a node whose ledger is durable up to entry `applied`. Damage to the
    /// payloads up to there may be found only when they are read or scrubbed.
    pub(crate) fn open_after<E: Env<Disk = D>>(
        env: &E,
        dir: &str,
        limits: Limits,
        applied: Option<u64>,
    ) -> Result<(Self, Recovered), WalError> {
        let dir: Arc<str> = dir.into();
        let limits = limits.clamped();

        let recovery = recover(env.disk(), &dir, &limits, applied)?;
        let recovered = Recovered {
            vote: recovery.vote.as_ref().map(|vote| vote.payload.clone()),
            committed: recovery.committed.clone(),
            first: recovery.entries.first(),
            last: recovery.entries.last(),
            torn: recovery.torn.clone(),
        };

        let Recovery {
            vote_file,
            vote,
            committed,
            entries,
            files,
            end,
            ..
        } = recovery;
        let segment = files
            .last_key_value()
            .map(|(segment, file)| (*segment, Arc::clone(file)));
        let shared = Arc::new(SharedLog::new(entries, files, end.previous, &limits));
        let log_id = end.log_id.unwrap_or_else(|| {
            let mut id = [0; 16];
            env.fill_random(&mut id);
            id
        });

        let mut writer = WalWriter {
            env: env.clone(),
            dir: Arc::clone(&dir),
            limits,
            shared: Arc::clone(&shared),
            log_id,
            end,
            segment,
            preallocated: 0,
            vote_file,
            votes: vote.as_ref().map_or(0, |vote| vote.number),
            vote: vote.map(|vote| vote.payload),
            committed,
            force_roll: false,
            group: PendingGroup::default(),
        };
        writer.cover()?;

        let (sender, receiver) = unbounded_channel();
        let closer = QueueCloser(Arc::clone(&shared.space));
        let thread = env.lane("wal", move || async move {
            let _closer = closer;
            writer.run(receiver).await;
        });

        shared.state().vote.clone_from(&recovered.vote);
        let wal = Self {
            dir,
            shared,
            jobs: Arc::new(Mutex::new(Some(sender))),
            thread: Arc::new(Mutex::new(Some(thread))),
        };
        Ok((wal, recovered))
    }

    /// Appends entries directly after the last one. An empty log may begin at any index.
    ///
    /// The entries are readable when this returns, and durable when `done` is called. Waits while
    /// the queue is full.
    ///
    /// # Errors
    /// `InvalidInput` for a gap or a payload above [`RECORD_LEN_MAX`], or `BrokenPipe` if the log
    /// is closed. Nothing was appended then, and `done` is dropped.
    pub async fn append(&self, records: Vec<(u64, Bytes)>, done: AppendDone) -> io::Result<()> {
        let bytes = validate_append(&records)?;
        let space = self.shared.reserve_space(bytes).await?;

        let mut state = self.shared.state();
        if let Some((first, _)) = records.first()
            && !state.entries.accepts(*first)
        {
            let last = state.entries.last();
            return Err(invalid(format!(
                "entry `{first}` does not follow entry `{last:?}`"
            )));
        }

        let jobs = self.jobs()?;
        for (index, payload) in &records {
            state.entries.push(*index, payload.clone());
        }
        jobs.send(Job::Append {
            records,
            done,
            space,
        })
        .map_err(|_| closed_error())
    }

    /// Returns the latencies of the latest writes, including the one in progress.
    pub(crate) fn write_times(&self) -> WriteTimes {
        self.shared.writes().clone()
    }

    /// Saves the vote, ordered with appends. On return the vote and all earlier appends are
    /// durable.
    ///
    /// # Errors
    /// `InvalidInput` above [`VOTE_LEN_MAX`] bytes, `BrokenPipe` when the log is closed.
    pub(crate) async fn save_vote(&self, payload: Bytes) -> io::Result<()> {
        if payload.len() > VOTE_LEN_MAX {
            return Err(invalid(format!(
                "the vote is longer than {VOTE_LEN_MAX} bytes"
            )));
        }

        let (done, saved) = oneshot::channel();
        let vote = payload.clone();
        self.send(Job::Vote { payload, done })?;
        saved.await.map_err(|_| closed_error())?;
        self.shared.state().vote = Some(vote);
        Ok(())
    }

    /// Returns the last saved vote, which is durable.
    pub fn vote(&self) -> Option<Bytes> {
        self.shared.state().vote.clone()
    }

    /// Returns the total length of all segments in bytes.
    ///
    /// # Errors
    /// An I/O error.
    pub fn size_bytes(&self) -> io::Result<u64> {
        let files: Vec<_> = self.shared.state().files.values().cloned().collect();
        files
            .iter()
            .map(|file| crate::env::DiskFile::len(&**file))
            .sum()
    }

    /// Sets the commit hint. It is written with a later group, and never causes an fsync of its
    /// own.
    ///
    /// # Errors
    /// `InvalidInput` above [`VOTE_LEN_MAX`] bytes.
    pub(crate) fn save_committed(&self, hint: Bytes) -> io::Result<()> {
        if hint.len() > VOTE_LEN_MAX {
            return Err(invalid(format!(
                "the commit hint is longer than {VOTE_LEN_MAX} bytes"
            )));
        }
        *self.shared.hint() = Some(hint);
        Ok(())
    }

    /// Removes every entry after `last`, or all entries for `None`. Readers see this immediately,
    /// and it is durable on return.
    ///
    /// # Errors
    /// `BrokenPipe` when the log is closed.
    pub(crate) async fn truncate_after(&self, last: Option<u64>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.saturating_add(1));
        let (done, truncated) = oneshot::channel();
        {
            let mut state = self.shared.state();
            let has_entries = state.entries.last().is_some_and(|last| last >= from);
            // If an earlier truncation is still queued, this call must wait until that one is
            // durable too.
            if !has_entries && state.truncations.is_empty() {
                return Ok(());
            }

            let jobs = self.jobs()?;
            state.entries.truncate(from);
            state.durable = state.durable.min(from.checked_sub(1));
            state.truncations.push_back(from);
            jobs.send(Job::Truncate { from, done })
                .map_err(|_| closed_error())?;
        }

        truncated.await.map_err(|_| closed_error())
    }

    /// Deletes the segments whose entries are all at or below `upto`, or truncated.
    ///
    /// Entries that share a segment with later ones remain, and may reappear after a restart.
    ///
    /// # Errors
    /// `BrokenPipe` when the log is closed.
    pub async fn purge(&self, upto: u64) -> io::Result<()> {
        let (done, purged) = oneshot::channel();
        self.send(Job::Purge { upto, done })?;
        purged.await.map_err(|_| closed_error())
    }

    /// Reads the existing entries of `range` from its start, up to `bytes_max` bytes of payloads,
    /// and at least one if there is any.
    ///
    /// Recent entries come from memory, and older ones from the page cache.
    ///
    /// # Errors
    /// An I/O error, or `InvalidData` if a record is damaged.
    pub fn read(&self, range: Range<u64>, bytes_max: u64) -> io::Result<Vec<(u64, Bytes)>> {
        self.shared
            .find(range, bytes_max)
            .into_iter()
            .map(|(index, source)| Ok((index, source.payload(index)?)))
            .collect()
    }

    /// Returns the index of the oldest entry.
    pub fn first_index(&self) -> Option<u64> {
        self.shared.state().entries.first()
    }

    /// Returns the index of the newest entry, durable or not.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.shared.state().entries.last()
    }

    /// Returns the durable watermark: the highest index up to which all entries are durable.
    pub(crate) fn durable_index(&self) -> Option<u64> {
        self.shared.state().durable
    }

    /// Returns statistics since the log was opened.
    pub fn counters(&self) -> Counters {
        self.shared.state().counters
    }

    /// Writes the queued jobs and a covering group, and ends the writer thread. Later calls on any
    /// handle fail.
    pub async fn close(&self) {
        drop(self.jobs.lock().take());
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            thread.join().await;
        }
    }

    /// Returns the job sender, if the writer thread is still running.
    fn jobs(&self) -> io::Result<UnboundedSender<Job>> {
        let jobs = self.jobs.lock();
        jobs.as_ref()
            .filter(|jobs| !jobs.is_closed())
            .cloned()
            .ok_or_else(closed_error)
    }

    fn send(&self, job: Job) -> io::Result<()> {
        self.jobs()?.send(job).map_err(|_| closed_error())
    }
}

/// Validates the entries of an append, and returns the queue space that they take.
fn validate_append(records: &[(u64, Bytes)]) -> io::Result<usize> {
    let mut expected = records.first().map(|(index, _)| *index);
    let mut bytes = 0;
    for (index, payload) in records {
        if payload.len() > RECORD_LEN_MAX {
            return Err(invalid(format!(
                "entry `{index}` is longer than {RECORD_LEN_MAX} bytes"
            )));
        }
        if expected != Some(*index) || *index == u64::MAX {
            return Err(invalid(format!("entry `{index}` leaves a gap")));
        }

        expected = index.checked_add(1);
        bytes += RECORD_HEADER_LEN + payload.len();
    }
    Ok(bytes)
}

/// Closes the queue's semaphore when the writer thread ends, so that no append waits forever.
struct QueueCloser(Arc<Semaphore>);

impl Drop for QueueCloser {
    fn drop(&mut self) {
        self.0.close();
    }
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}

fn closed_error() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the raft log is closed")
}
