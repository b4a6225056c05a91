//! Runs the SQL that people type in worker processes.
//!
//! The engine cannot keep its own limits: planning and some joins never yield, and some functions
//! allocate outside its memory pool. A process can be measured and killed whatever it does. A worker
//! gets no token and no key, only the rows that are in memory and the paths of checked files.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use datafusion::arrow::array::RecordBatch;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;
use tokio::task::block_in_place;

mod messages;
pub(crate) mod worker;

use super::segments::matching_files;
use super::session::{Bounds, TOO_LARGE};
use super::window::Part;
use super::{Limits, Tables};
use crate::replica::Snapshot;
use messages::{Files, Reply, Request, decode_rows, encode_rows};
pub(crate) use messages::{Query, Reader};

/// The most of a result that the web server takes into its own memory.
const PAGE_BYTES_MAX: usize = 8 << 20;
const DOWNLOAD_BYTES_MAX: usize = 128 << 20;

/// The number of queries that run at once. Others wait.
const RUNNING_MAX: usize = 12;

/// The number of workers that wait for the next query, and for how long.
const IDLE_MAX: usize = 2;
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

/// What the workers may use together beyond the engine's limit, for its own needs and for the rows
/// that are in memory. A worker that keeps more than this is not used again.
const OVERHEAD_BYTES: usize = 512 << 20;

const MEASURING_INTERVAL: Duration = Duration::from_millis(20);

/// The workers of one engine.
pub(super) struct Workers {
    permits: Semaphore,
    idle: Mutex<Vec<(Instant, Worker)>>,
    /// The memory of each busy worker, by its process ID.
    usage: Mutex<BTreeMap<u32, usize>>,
}

/// Dropping it kills its process.
struct Worker {
    process: Child,
    socket: UnixStream,
    /// The rows of the tail that it has.
    tail: Option<RecordBatch>,
    /// Where the engine spills. A process that is killed deletes nothing.
    _spill: TempDir,
}

/// A busy worker's entry in [`Workers::usage`].
struct Usage<'w> {
    workers: &'w Workers,
    id: u32,
}

impl Tables {
    /// Runs a statement that somebody has typed into a page.
    pub(super) async fn query_for_web(
        &self,
        sql: &str,
        part: Part,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let bytes_max = match part {
            Part::Matching(_) => DOWNLOAD_BYTES_MAX,
            Part::Window(_) | Part::Count(_) => PAGE_BYTES_MAX,
        };
        let query = Query {
            sql: sql.to_owned(),
            params: Vec::new(),
            part,
            reader: Reader::Web(bytes_max),
        };
        self.query_isolated(query).await
    }

    /// Runs a query in a worker, which ends with this future. Its tables have no scope.
    pub(crate) async fn query_isolated(&self, query: Query) -> anyhow::Result<Vec<RecordBatch>> {
        super::guard::check_complexity(&query.sql)?;
        let computed = self.computed_tables_for(&query.sql).await?;
        let request = Request {
            tenant: self.tenant.clone(),
            bounds: Bounds::of(&self.snapshot),
            retracted: self.snapshot.retracted.in_parts(0..u64::MAX),
            copies: self.snapshot.copies.in_parts(0..u64::MAX),
            computed: computed.keys().map(|name| (*name).to_owned()).collect(),
            memory_bytes: self.limits.memory_bytes,
            keeps_tail: false,
            query,
        };

        let computed = computed.into_values().collect::<Vec<_>>();
        let run = self
            .workers
            .run(request, computed, &self.snapshot, self.limits);
        tokio::time::timeout(self.limits.time, Box::pin(run))
            .await
            .map_err(|_| anyhow!("the query timed out after {:?}", self.limits.time))?
    }
}

impl Workers {
    pub(super) fn new() -> Self {
        Self {
            permits: Semaphore::new(RUNNING_MAX),
            idle: Mutex::default(),
            usage: Mutex::default(),
        }
    }

    async fn run(
        self: &Arc<Self>,
        request: Request,
        computed: Vec<Vec<RecordBatch>>,
        snapshot: &Snapshot,
        limits: Limits,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let _permit = self.permits.acquire().await?;
        let mut worker = self.take()?;
        let usage = Usage {
            workers: self,
            id: worker.process.id().unwrap_or_default(),
        };

        let result = tokio::select! {
            result = worker.run(request, computed, snapshot) => result?,
            () = usage.until_above(limits.memory_bytes + OVERHEAD_BYTES) => bail!(TOO_LARGE),
        };

        if private_bytes(usage.id) < OVERHEAD_BYTES / IDLE_MAX {
            drop(usage);
            self.put_back(worker);
        }
        result.map_err(anyhow::Error::msg)
    }

    fn take(&self) -> anyhow::Result<Worker> {
        while let Some((_, mut worker)) = self.idle.lock().pop() {
            if matches!(worker.process.try_wait(), Ok(None)) {
                return Ok(worker);
            }
        }
        Worker::start().context("cannot start a process for the query")
    }

    fn put_back(self: &Arc<Self>, worker: Worker) {
        let mut idle = self.idle.lock();
        if idle.len() == IDLE_MAX {
            return;
        }
        idle.push((Instant::now(), worker));

        let workers = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            if let Some(workers) = workers.upgrade() {
                let mut idle = workers.idle.lock();
                idle.retain(|(since, _)| since.elapsed() < IDLE_TIMEOUT);
            }
        });
    }
}

impl Usage<'_> {
    /// Waits until the busy workers use more than this together, and this one the most.
    async fn until_above(&self, limit: usize) {
        loop {
            tokio::time::sleep(MEASURING_INTERVAL).await;
            let own = private_bytes(self.id);
            let mut usage = self.workers.usage.lock();
            usage.insert(self.id, own);
            if usage.values().sum::<usize>() > limit && usage.values().max() == Some(&own) {
                return;
            }
        }
    }
}

impl Drop for Usage<'_> {
    fn drop(&mut self) {
        self.workers.usage.lock().remove(&self.id);
    }
}

impl Worker {
    fn start() -> anyhow::Result<Self> {
        let (socket, other_end) = std::os::unix::net::UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let spill = tempfile::tempdir()?;

        // An upgrade may have replaced the file at this program's path.
        let program = if cfg!(target_os = "linux") {
            "/proc/self/exe".into()
        } else {
            std::env::current_exe()?
        };
        let process = Command::new(program)
            .args(worker::ARGUMENTS)
            .env("TMPDIR", spill.path())
            .stdin(OwnedFd::from(other_end))
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self {
            process,
            socket: UnixStream::from_std(socket)?,
            tail: None,
            _spill: spill,
        })
    }

    /// The inner error is the query's own, after which the worker can take another.
    async fn run(
        &mut self,
        mut request: Request,
        computed: Vec<Vec<RecordBatch>>,
        snapshot: &Snapshot,
    ) -> anyhow::Result<Result<Vec<RecordBatch>, String>> {
        let tail = snapshot.tail.all_rows()?;
        let known = block_in_place(|| self.known_rows(&tail));
        request.keeps_tail = known > 0;
        self.send(&postcard::to_extend(&request, Vec::new())?)
            .await?;

        let added = vec![tail.slice(known, tail.num_rows() - known)];
        self.tail = Some(tail);
        for rows in [added].into_iter().chain(computed) {
            self.send(&block_in_place(|| encode_rows(&rows))?).await?;
        }

        loop {
            match postcard::from_bytes(&self.receive().await?)? {
                Reply::Failed(error) => return Ok(Err(error)),
                Reply::Rows => {
                    let rows = self.receive().await?;
                    return Ok(Ok(block_in_place(|| decode_rows(&rows))?));
                }
                Reply::NeedsFiles(predicate) => {
                    let files = block_in_place(|| matching_files(&snapshot.segments, &predicate));
                    let files: Files = files.map_err(|error| format!("{error:#}"));
                    self.send(&postcard::to_extend(&files, Vec::new())?).await?;
                }
            }
        }
    }

    /// Returns how many of the tail's first rows the worker has. An expiry or a restore can change
    /// rows that it got.
    fn known_rows(&self, tail: &RecordBatch) -> usize {
        let is_start = |known: &&RecordBatch| {
            let mut columns = known.columns().iter().zip(tail.columns());
            known.num_rows() <= tail.num_rows()
                && columns
                    .all(|(old, new)| Arc::ptr_eq(old, new) || **old == *new.slice(0, old.len()))
        };
        let known = self.tail.as_ref().filter(is_start);
        known.map_or(0, RecordBatch::num_rows)
    }

    async fn send(&mut self, frame: &[u8]) -> anyhow::Result<()> {
        self.socket.write_u64(frame.len().try_into()?).await?;
        Ok(self.socket.write_all(frame).await?)
    }

    async fn receive(&mut self) -> anyhow::Result<Vec<u8>> {
        const ENDED: &str = "the query has ended its process";
        let length = self.socket.read_u64().await.map_err(|_| anyhow!(ENDED))?;
        let mut frame = vec![0; length.try_into()?];
        ensure!(self.socket.read_exact(&mut frame).await.is_ok(), ENDED);
        Ok(frame)
    }
}

/// Returns the memory that a process has for itself. Only Linux tells.
fn private_bytes(id: u32) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let kibibytes = |line: &str| {
        let (name, value) = line.strip_suffix(" kB")?.split_once(':')?;
        match name {
            "RssAnon" | "VmSwap" => value.trim().parse::<usize>().ok(),
            _ => None,
        }
    };
    status.lines().filter_map(kibibytes).sum::<usize>() << 10
}
