//! The environment: every interface between a node and the outside world.
//!
//! The node is generic over [`Env`]. [`real::RealEnv`] uses the operating system, and the `sim`
//! feature adds `sim::SimEnv`, which a test controls. Only this module may use the wall clock,
//! files, sockets, threads and task spawning. `tokio::time` is allowed everywhere, because a paused
//! runtime already simulates it. The simulator therefore runs the production code, and
//! `run_with_inspector` exposes its votes and log at any moment, so Raft's invariants are checked
//! on the real implementation.
//!
//! Certificates are the exception: `candor_proto::tls` reads them and checks their dates, for nodes
//! and clients alike. A simulated node has none.

#![expect(
    clippy::disallowed_methods,
    reason = "this module wraps the calls that .clippy.toml bans elsewhere"
)]

pub mod gate;
pub mod host;
mod objects;
pub mod offline;
pub(crate) mod probe;
pub(crate) mod process;
pub mod real;
#[cfg(feature = "archive")]
mod real_objects;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
pub mod simulated_clock;
mod task;
#[cfg(test)]
pub(crate) mod testing;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;

use futures::FutureExt as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::server::Connected;

use candor_ledger::time::Micros;

pub use objects::Objects;
pub use task::{Task, TaskEnd};

/// The resources available to a node: clocks, randomness, a disk, connections and tasks.
///
/// Clones share the same environment.
pub trait Env: Clone + Send + Sync + 'static {
    /// The node's data directory.
    type Disk: Disk;
    /// A connection to a peer or client.
    type Stream: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static;
    /// A socket that accepts connections.
    type Listener: Listener<Stream = Self::Stream>;

    /// Reads the wall clock, which may be wrong and may jump in either direction.
    fn wall(&self) -> Micros;

    /// Reads the wall clock that is checked for steps and against the peers' clocks. It differs
    /// from [`Env::wall`] only while a development ledger follows a simulated clock.
    fn system_wall(&self) -> Micros {
        self.wall()
    }

    /// Returns the gate, if the node belongs to the server of a ledger's directory.
    fn gate(&self) -> Option<&gate::WriteGate> {
        None
    }

    /// Reads the monotonic clock.
    fn monotonic(&self) -> tokio::time::Instant {
        tokio::time::Instant::now()
    }

    /// Returns the time since boot, including any time suspended, which [`Env::monotonic`] omits.
    /// Returns `None` if the system does not report it.
    fn uptime(&self) -> Option<std::time::Duration> {
        None
    }

    /// Returns the number of files and sockets that the process may have open, if that is limited.
    fn open_files_max(&self) -> Option<u64> {
        None
    }

    /// Returns the number of open files and sockets, and the resident memory in bytes, if the system
    /// reports them.
    fn process_usage(&self) -> Option<(u64, u64)> {
        None
    }

    /// Fills the buffer with cryptographically secure random bytes.
    fn fill_random(&self, buf: &mut [u8]);

    /// Returns the node's data directory.
    fn disk(&self) -> &Self::Disk;

    /// Opens an archive, given as a directory or as `s3://bucket/prefix`, without accessing it.
    fn archive(&self, _location: &str) -> io::Result<Arc<dyn Objects>> {
        let message = "this program was built without support for archives";
        Err(io::Error::new(io::ErrorKind::Unsupported, message))
    }

    /// Listens on an address. Port 0 picks a free port.
    fn listen(
        &self,
        addr: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::Listener>> + Send + '_;

    /// Resolves and connects to `host:port`, with Nagle's algorithm disabled.
    ///
    /// The caller must apply a timeout.
    fn connect(&self, addr: &str) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// Spawns a future on the current runtime.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    fn spawn(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) -> Task {
        // Boxed, so that the runtime's task is compiled once and not for each future.
        let (task, run) = Task::bind(name, future.boxed());
        drop(tokio::spawn(run));
        task
    }

    /// Runs a future on a lane, where it may block its thread, as the log writer's fsync and the
    /// sealer's signing do.
    ///
    /// In production, a lane is an operating system thread with its own current-thread runtime. In
    /// a simulator it is an ordinary task, hence the `Send` bound on the future. `make` runs on the
    /// lane.
    fn lane<F>(&self, name: &'static str, make: impl FnOnce() -> F + Send + 'static) -> Task
    where
        F: Future<Output = ()> + Send + 'static;

    /// Exits the process immediately, without unwinding. For conditions that only a restart can
    /// fix, such as a failed fsync.
    fn exit(&self, code: i32, why: &str) -> !;
}

/// A socket that accepts connections.
pub trait Listener: Send + 'static {
    /// The type of an accepted connection.
    type Stream: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static;

    /// Accepts the next connection and returns it with its remote address. Cancel-safe.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;

    /// Returns the bound address, including the chosen port.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A data directory with explicit durability for file contents and file names.
///
/// Paths are relative to that directory and `/`-separated, without `.`, `..` or empty components.
/// The empty path is the directory itself. Calls block, so they are made on lanes, at startup, or
/// where a page cache read is cheap enough. Nothing is durable until the matching `sync_data`
/// (contents and length) or `sync_dir` (names created, renamed or removed in that directory) has
/// returned.
pub trait Disk: Clone + Send + Sync + 'static {
    /// An open file.
    type File: DiskFile;
    /// An exclusive lock on the directory, released on drop.
    type Lock: Send + Sync + 'static;

    /// Opens a file.
    fn open(&self, path: &str, mode: OpenMode) -> io::Result<Self::File>;

    /// Creates a directory and any missing parents.
    fn create_dir_all(&self, path: &str) -> io::Result<()>;

    /// Renames a file or directory, atomically replacing an existing file.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Unlinks a file.
    fn remove_file(&self, path: &str) -> io::Result<()>;

    /// Removes a directory and its contents.
    fn remove_dir_all(&self, path: &str) -> io::Result<()>;

    /// Lists a directory, sorted by name.
    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>>;

    /// Makes a directory's entries durable, but not the contents of its files.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;

    /// Returns a path's metadata, or `None` if it does not exist.
    fn stat(&self, path: &str) -> io::Result<Option<Stat>>;

    /// Reads a whole file, or returns `None` if it does not exist.
    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>>;

    /// Atomically and durably creates or replaces a file: writes a temporary file, syncs it,
    /// renames it, and syncs the directory. After a crash, the path holds either the old or the new
    /// bytes.
    ///
    /// `mode` holds the Unix permission bits, such as `0o600` for keys. The temporary file has them
    /// from the start. Its name is the path plus `.tmp`, and one left over from a crash is
    /// overwritten.
    fn write_durable(&self, path: &str, bytes: &[u8], mode: u32) -> io::Result<()>;

    /// Takes an exclusive lock on a file, creating it if needed, so that two processes cannot open
    /// the same directory.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] while another process holds the lock. It is released when that
    /// process exits.
    fn lock(&self, path: &str) -> io::Result<Self::Lock>;

    /// Returns the operating system path, for a library that opens its own files. Returns `None` on
    /// a simulated disk.
    fn real_path(&self, path: &str) -> Option<PathBuf>;

    /// Returns the free space available to this process.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Returns the number of syncs since the directory was opened.
    fn syncs(&self) -> SyncCounts;
}

/// An open file with positional reads and writes. It may be shared between tasks.
#[expect(
    clippy::len_without_is_empty,
    reason = "reading the length is a system call that may fail"
)]
pub trait DiskFile: Send + Sync + 'static {
    /// Reads at an offset. Returns fewer bytes than requested only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Fills the buffer.
    ///
    /// # Errors
    /// [`io::ErrorKind::UnexpectedEof`] if the file is too short.
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        if self.read_at(buf, offset)? == buf.len() {
            Ok(())
        } else {
            Err(io::ErrorKind::UnexpectedEof.into())
        }
    }

    /// Writes all bytes at a position; a gap before them reads as zeros.
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;

    /// Writes zeros that small writes will later replace.
    fn write_zeros_at(&self, len: usize, offset: u64) -> io::Result<()> {
        self.write_all_at(&vec![0; len], offset)
    }

    /// Makes the contents and length durable. After an error, the file's state is unknown, so the
    /// caller must exit the process and never retry.
    fn sync_data(&self) -> io::Result<()>;

    /// Deallocates the blocks of a range that holds only zeros, if the file system supports it.
    fn release(&self, _offset: u64, _len: u64) {}

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
}

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Read and write. Creates the file if it does not exist.
    Create,
    /// Read and write. Fails if the file already exists.
    CreateNew,
    /// Read only. The file must exist.
    Read,
    /// Read and write. The file must exist.
    ReadWrite,
}

/// An entry in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// The last part of its path.
    pub name: String,
    /// Bytes; 0 for a directory.
    pub len: u64,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// The metadata of a file or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// Bytes; 0 for a directory.
    pub len: u64,
    /// Unix permission bits, `0o777` and below.
    pub mode: u32,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// The number of syncs in a data directory, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncCounts {
    /// `sync_data` of a file, those inside `write_durable` included.
    pub files: u64,
    /// `sync_dir`, those inside `write_durable` included.
    pub dirs: u64,
}

/// Yields the core to another thread that is waiting for it.
pub(crate) fn give_way() {
    std::thread::yield_now();
}

/// Blocks a lane briefly, while it waits for a library's thread that cannot notify it.
pub(crate) fn pause_thread() {
    std::thread::sleep(std::time::Duration::from_millis(10));
}

/// Runs CPU-bound work on one thread per core, including the caller's, and returns when all have
/// finished. Uses fewer threads if the system cannot create more.
pub(crate) fn on_each_core(work: impl Fn() + Sync) {
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    std::thread::scope(|scope| {
        for _ in 1..cores {
            let builder = std::thread::Builder::new().name("core".to_owned());
            drop(builder.spawn_scoped(scope, &work));
        }
        work();
    });
}

/// The permission bits of a file that is not secret.
pub const MODE_PUBLIC: u32 = 0o644;

/// The permission bits of a file that holds a secret.
pub const MODE_SECRET: u32 = 0o600;

/// Splits a path into its components. Rejects a path that could leave the data directory.
fn parts(path: &str) -> io::Result<Vec<&str>> {
    if path.is_empty() {
        return Ok(Vec::new());
    }

    let parts: Vec<&str> = path.split('/').collect();
    let has_invalid_char = path.contains('\0') || path.contains('\\');
    if has_invalid_char || parts.iter().any(|part| matches!(*part, "" | "." | "..")) {
        let message = format!("`{path}` is not a path inside the data directory");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    Ok(parts)
}

/// Splits a path into its directory and its file name.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// Adds the path to an error's message and keeps its kind. The empty path means the data directory.
fn with_path(path: &str, error: &io::Error) -> io::Error {
    let name = if path.is_empty() {
        "the data directory".to_owned()
    } else {
        format!("`{path}`")
    };
    io::Error::new(error.kind(), format!("{name}: {error}"))
}
