//! A buffer on disk for programs that cannot wait for the ledger, or even for `fsync`.
//!
//! Records are appended to short journal files, called segments. A segment is deleted as soon as
//! the ledger has its records, so no caller ever waits for a compaction.

mod background;
mod directory;
mod numbering;
mod queue;
mod survey;
mod turns;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use candor_client::Client;
use candor_client::internal::{ParsedRecord, Writer};
use candor_ledger::digest::sha3_256;
use candor_ledger::fingerprint::FieldError;
use candor_runtime::locked;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use self::background::{Progress, SpoolState};
use self::directory::Directory;
use self::numbering::Source;
use self::queue::{Queue, Segment};
pub use self::survey::{SpoolBacklog, SpoolSurvey};
use self::turns::TurnResolver;
use crate::file::{Event, FIRST_INGEST_NUMBER};
use crate::journaled::JournaledRecord;
use crate::record::SpoolRecord;
use crate::sender::Sender;

/// The length of the digest prefixes that name a destination and a source.
const NAME_DIGEST_BYTES: usize = 8;

/// Accepts records at the speed of a `write` call, and adds them to the ledger in the background.
///
/// An accepted record survives the death of the process: any spool on the same directory takes it
/// over. A power failure loses the records since the last flush to the disk, which starts every
/// half second.
///
/// Records are numbered in `source_seq`, for each `source`. One that is lost, or that the spool has
/// no room for, leaves a gap.
pub struct Spool {
    client: Client,
    max_bytes: u64,
    /// Tells apart the lines of the records that get no number from the source.
    next_unnumbered: AtomicU64,
    shared: Arc<SpoolState>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// An error of a [`Spool`]. The records of the failed call were not accepted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SpoolError {
    /// A record is invalid.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// The records would exceed the size limit.
    #[error(
        "the spool `{}` is full: {needed} more bytes would exceed its limit of {max_bytes}. \
         Wait for it to drain, or raise `max_bytes`{}",
        path.display(),
        cause.as_ref().map(|cause| format!(". Sending fails: {cause}")).unwrap_or_default()
    )]
    Full {
        /// The spool's directory.
        path: PathBuf,
        /// The stored size of the records.
        needed: u64,
        /// The limit.
        max_bytes: u64,
        /// The reason why the last attempt to send failed.
        cause: Option<String>,
    },
    /// The directory holds records for a different ledger or tenant.
    #[error(
        "`{}` holds records for a different ledger or tenant: use a separate spool directory for each",
        path.display()
    )]
    OtherDestination {
        /// The subdirectory with those records.
        path: PathBuf,
    },
    /// The spool was closed.
    #[error("the spool is closed")]
    Closed,
    /// A file operation failed.
    #[error("failed to use the spool `{}`: {error}", path.display())]
    Io {
        /// The spool's directory.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
}

/// A snapshot of a spool's progress.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpoolStatus {
    /// The stored size of the records that this spool has yet to send.
    pub pending_bytes: u64,
    /// The number of records that this spool stored as dead letters.
    pub dead_letters: u64,
    /// The reason why the last attempt to send failed, or `None` if it succeeded.
    pub error: Option<String>,
}

/// Identifies the records that a flush waits for.
#[derive(Clone, Copy, Debug)]
pub struct FlushTicket(u64);

impl Spool {
    /// Opens a spool in `path`, which is created if necessary. `max_bytes` limits the total size of
    /// all spools in it. `runtime` must be the multi-threaded runtime that `client` uses.
    pub fn open(
        path: &Path,
        max_bytes: u64,
        client: Client,
        runtime: Handle,
    ) -> Result<Self, SpoolError> {
        // Compile the schemas now. If a background thread did, a fork could interrupt it.
        candor_records::compile_schemas();

        let destination = sha3_256(format!("{}\n{}", client.origin(), client.tenant()).as_bytes());
        let destination = hex::encode(&destination[..NAME_DIGEST_BYTES]);
        let io_error = |error| SpoolError::Io {
            path: path.to_owned(),
            error,
        };
        let directory = Directory::create(path, &destination).map_err(io_error)?;

        let mut progress = Progress::default();
        let source = match directory.other_destination().map_err(io_error) {
            Ok(None) => take_over(&directory, &mut progress.queue).map_err(io_error),
            Ok(Some(path)) => Err(SpoolError::OtherDestination { path }),
            Err(error) => Err(error),
        };
        let source = source.inspect_err(|_| directory.release())?;

        let spool = Self {
            client,
            max_bytes,
            next_unnumbered: AtomicU64::new(FIRST_INGEST_NUMBER),
            shared: Arc::new(SpoolState {
                directory,
                source: Mutex::new(source),
                progress: Mutex::new(progress),
                changed: Condvar::new(),
                stop: Notify::new(),
                takeover: Mutex::default(),
            }),
            threads: Mutex::default(),
        };
        spool
            .start(runtime)
            .map_err(|error| spool.io_error(error))?;
        Ok(spool)
    }

    /// Validates the records and writes all of them, or none. Valid records use up their numbers
    /// even if there is no room for them.
    pub fn append(&self, records: Vec<SpoolRecord>) -> Result<(), SpoolError> {
        for record in &records {
            let journaled = JournaledRecord::from(record.record.clone());
            let parsed = journaled.parse(&record.schema, self.client.privacy_policy())?;
            record.validate(&parsed, &self.client)?;
        }
        self.append_valid(records)
    }

    /// Like [`Spool::append`], for a caller that has the result of each record's intake.
    pub fn append_parsed(
        &self,
        records: Vec<(SpoolRecord, &ParsedRecord)>,
    ) -> Result<(), SpoolError> {
        for (record, parsed) in &records {
            record.validate(parsed, &self.client)?;
        }
        self.append_valid(records.into_iter().map(|(record, _)| record).collect())
    }

    fn append_valid(&self, records: Vec<SpoolRecord>) -> Result<(), SpoolError> {
        let count = records.len();
        let mut lines = Vec::new();
        let mut numbers_used = 0;
        let mut source = locked(&self.shared.source);
        for mut record in records {
            let number = if record.deduplicate {
                self.next_unnumbered.fetch_add(1, Ordering::Relaxed)
            } else {
                let number = source.next() + numbers_used;
                record.record.assign_number(&source.name, number)?;
                numbers_used += 1;
                number
            };
            Event::Spooled(number, record).encode(&mut lines);
        }

        let written = self.write(&lines, count);
        if numbers_used > 0 && !matches!(written, Err(SpoolError::Closed)) {
            source.advance(numbers_used);
        }
        written
    }

    fn write(&self, lines: &[u8], count: usize) -> Result<(), SpoolError> {
        let needed = u64::try_from(lines.len()).unwrap_or(u64::MAX);
        let mut progress = locked(&self.shared.progress);
        if progress.is_closed {
            return Err(SpoolError::Closed);
        }
        if count == 0 {
            return Ok(());
        }

        let used_bytes = progress.queue.bytes + progress.bytes_of_others;
        if needed > self.max_bytes.saturating_sub(used_bytes) {
            return Err(SpoolError::Full {
                path: self.shared.directory.root.clone(),
                needed,
                max_bytes: self.max_bytes,
                cause: progress.error.clone(),
            });
        }

        // Wake the sending thread only if this write has closed a segment.
        let end = progress.queue.end();
        let written = progress.queue.append(&self.shared.directory, lines, count);
        if progress.queue.end() > end {
            self.shared.changed.notify_all();
        }
        written.map_err(|error| self.io_error(error))
    }

    /// Starts sending everything that this spool has accepted, and that dead processes have left.
    pub fn start_flush(&self) -> Result<FlushTicket, SpoolError> {
        self.shared.adopt().map_err(|error| self.io_error(error))?;
        let mut progress = locked(&self.shared.progress);
        progress.queue.close_segment();
        self.shared.changed.notify_all();
        Ok(FlushTicket(progress.queue.end()))
    }

    /// Blocks until the records of a flush are in the ledger. Returns `false` on a timeout.
    pub fn wait(&self, ticket: FlushTicket, timeout: Duration) -> Result<bool, SpoolError> {
        let is_done = |progress: &Progress| progress.queue.finished >= ticket.0;
        let progress = self.shared.wait(timeout, is_done);
        if progress.is_closed && !is_done(&progress) {
            return Err(SpoolError::Closed);
        }
        Ok(is_done(&progress))
    }

    /// Returns the current progress.
    pub fn status(&self) -> SpoolStatus {
        let progress = locked(&self.shared.progress);
        SpoolStatus {
            pending_bytes: progress.queue.bytes,
            dead_letters: progress.dead_letters,
            error: progress.error.clone(),
        }
    }

    /// Describes the records that are not yet in the ledger, and why.
    pub fn describe_backlog(&self) -> String {
        let status = self.status();
        let root = self.shared.directory.root.display();
        let bytes = status.pending_bytes;
        let cause = match status.error {
            Some(error) => format!(": {error}"),
            None => String::new(),
        };
        format!("{bytes} bytes in `{root}` are not yet in the ledger{cause}")
    }

    /// Returns the newest problem that the background threads met since the last call.
    pub fn take_warning(&self) -> Option<String> {
        locked(&self.shared.progress).warning.take()
    }

    /// Stops sending without waiting for the cluster, flushes the remaining records to the disk,
    /// and leaves them for another spool to take over.
    pub fn close(&self) -> Result<(), SpoolError> {
        let mut threads = locked(&self.threads);
        locked(&self.shared.progress).is_closed = true;
        self.shared.changed.notify_all();
        self.shared.stop.notify_one();
        for thread in threads.drain(..) {
            // A panic was already printed, and the records are still on disk.
            let _ = thread.join();
        }

        let _takeover = locked(&self.shared.takeover);
        let synced = self.shared.sync();
        let released = locked(&self.shared.source).release();
        self.shared.directory.release();
        synced.and(released).map_err(|error| self.io_error(error))
    }

    /// Lets other processes take over after this spool's process dies, even if a child outlives it.
    ///
    /// Call it in the child after a fork. The child must not otherwise use or drop this spool.
    pub fn close_inherited_lock(&self) {
        self.shared.directory.close_inherited_lock();
        // If the parent held the mutex, its source stays out of use for as long as this child lives.
        if let Ok(mut source) = self.shared.source.try_lock() {
            source.close_inherited_lock();
        }
    }

    fn start(&self, runtime: Handle) -> io::Result<()> {
        let bytes = self.shared.directory.bytes_of_others()?;
        locked(&self.shared.progress).bytes_of_others = bytes;

        let builder = |name: &str| thread::Builder::new().name(name.to_owned());
        let mut threads = locked(&self.threads);
        let shared = Arc::clone(&self.shared);
        threads.push(builder("spool-disk").spawn(move || shared.run_maintenance())?);

        let shared = Arc::clone(&self.shared);
        let mut sender = Sender::new(self.client.clone(), Writer::new(&self.client));
        let resolver = TurnResolver(self.client.clone());
        sender.resolvers.push(Box::new(resolver));
        threads.push(builder("spool-sender").spawn(move || shared.run_sender(sender, &runtime))?);
        Ok(())
    }

    fn io_error(&self, error: io::Error) -> SpoolError {
        let path = self.shared.directory.root.clone();
        SpoolError::Io { path, error }
    }
}

/// Takes over what dead processes left, which frees their sources, and then takes a source.
fn take_over(directory: &Directory, queue: &mut Queue) -> io::Result<Source> {
    // The background thread meets the same error, and reports it.
    let _ = directory.adopt(|path, len| {
        queue.push(Segment {
            path,
            len,
            has_partial_write: false,
        });
    });
    directory.claim_source()
}

impl Drop for Spool {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            tracing::warn!(problem = %error, "failed to close the spool");
        }
    }
}
