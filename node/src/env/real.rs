//! The production environment, backed by the operating system.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use rand::TryRng;
use rand::rngs::SysRng;
use tokio::net::{TcpListener, TcpStream};

use candor_ledger::time::Micros;

use super::gate::WriteGate;
use super::simulated_clock::SimulatedClock;
use super::{
    DirEntry, Disk, DiskFile, Env, Listener, OpenMode, Stat, SyncCounts, Task, parts, split,
    with_path,
};

/// The operating system, with one data directory for the node's files.
#[derive(Clone, Debug)]
pub struct RealEnv {
    disk: RealDisk,
    simulated_clock: Option<Arc<SimulatedClock>>,
    gate: Option<Arc<WriteGate>>,
}

impl RealEnv {
    /// Opens a data directory, creating it if needed.
    ///
    /// # Errors
    /// If the path cannot be created or is not a directory.
    pub fn open(root: impl Into<PathBuf>) -> io::Result<Self> {
        Ok(Self {
            disk: RealDisk::open(root)?,
            simulated_clock: None,
            gate: None,
        })
    }

    pub(crate) fn with_gate(mut self, gate: Option<WriteGate>) -> Self {
        self.gate = gate.map(Arc::new);
        self
    }

    pub(crate) fn with_simulated_clock(mut self, clock: Option<SimulatedClock>) -> Self {
        self.simulated_clock = clock.map(Arc::new);
        self
    }
}

impl Env for RealEnv {
    type Disk = RealDisk;
    type Stream = TcpStream;
    type Listener = RealListener;

    fn wall(&self) -> Micros {
        let lag = self.simulated_clock.as_ref().map_or(0, |clock| clock.lag());
        Micros(self.system_wall().0.saturating_sub(lag))
    }

    fn gate(&self) -> Option<&WriteGate> {
        self.gate.as_deref()
    }

    fn system_wall(&self) -> Micros {
        if let Some(host) = self.gate().and_then(WriteGate::host) {
            return host.now().min(Micros::MAX);
        }

        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        // A clock before 1970 reads as 1970; the skew check then keeps the node from leading.
        let micros = since.map_or(0, |since| {
            u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
        });
        Micros(micros).min(Micros::MAX)
    }

    fn uptime(&self) -> Option<Duration> {
        // Only Linux has this file.
        let text = fs::read_to_string("/proc/uptime").ok()?;
        let seconds = text.split_ascii_whitespace().next()?.parse().ok()?;
        Duration::try_from_secs_f64(seconds).ok()
    }

    fn open_files_max(&self) -> Option<u64> {
        use rustix::process::{Resource, getrlimit, setrlimit};

        // The soft limit is often 1,024, for the sake of programs that call `select`.
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        let _ = setrlimit(Resource::Nofile, limit);
        getrlimit(Resource::Nofile).current
    }

    fn process_usage(&self) -> Option<(u64, u64)> {
        // Only Linux has these files.
        let files = fs::read_dir("/proc/self/fd").ok()?.count();
        let status = fs::read_to_string("/proc/self/status").ok()?;
        let resident = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))?;
        let kibibytes: u64 = resident.split_ascii_whitespace().next()?.parse().ok()?;
        Some((files.try_into().ok()?, kibibytes << 10))
    }

    fn fill_random(&self, buf: &mut [u8]) {
        SysRng
            .try_fill_bytes(buf)
            .expect("invariant: a started system has random bytes");
    }

    fn disk(&self) -> &RealDisk {
        &self.disk
    }

    #[cfg(feature = "archive")]
    fn archive(&self, location: &str) -> io::Result<Arc<dyn super::Objects>> {
        let objects = super::real_objects::RealObjects::open(self, location)?;
        Ok(Arc::new(objects))
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<RealListener> {
        TcpListener::bind(addr).await.map(RealListener)
    }

    async fn connect(&self, addr: &str) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(addr)
            .await
            .map_err(|error| with_path(addr, &error))?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    fn lane<F>(&self, name: &'static str, make: impl FnOnce() -> F + Send + 'static) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (task, run) = Task::bind(name, async move { make().await });
        let lane = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime
                .expect("invariant: the process may open an event queue")
                .block_on(run);
        };

        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(lane);
        drop(thread.expect("invariant: the process may start a thread"));
        task
    }

    fn exit(&self, code: i32, why: &str) -> ! {
        tracing::error!(code, why, "exiting the process");
        std::process::exit(code)
    }
}

/// A TCP socket that accepts connections.
#[derive(Debug)]
pub struct RealListener(TcpListener);

impl Listener for RealListener {
    type Stream = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        stream.set_nodelay(true)?;
        Ok((stream, peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// A data directory in the real file system.
#[derive(Clone, Debug)]
pub struct RealDisk {
    pub(crate) root: Arc<Path>,
    counters: Arc<SyncCounters>,
}

#[derive(Debug, Default)]
struct SyncCounters {
    files: AtomicU64,
    dirs: AtomicU64,
}

impl RealDisk {
    /// Opens a data directory, creating it if needed.
    ///
    /// # Errors
    /// If the path cannot be created or is not a directory.
    pub fn open(root: impl Into<PathBuf>) -> io::Result<Self> {
        let root = root.into();
        let counters = Arc::<SyncCounters>::default();
        create_dir_durably(&root, &counters.dirs)
            .map_err(|error| with_path(&root.to_string_lossy(), &error))?;
        Ok(Self {
            root: root.into(),
            counters,
        })
    }

    fn resolve(&self, path: &str) -> io::Result<PathBuf> {
        let parts = parts(path)?;
        Ok(parts
            .into_iter()
            .fold(self.root.to_path_buf(), |ancestor, part| {
                ancestor.join(part)
            }))
    }

    fn open_with_options(&self, path: &str, options: &OpenOptions) -> io::Result<RealFile> {
        let file = options
            .open(self.resolve(path)?)
            .map_err(|error| with_path(path, &error))?;
        let counters = Arc::clone(&self.counters);
        Ok(RealFile {
            file,
            path: path.into(),
            counters,
        })
    }
}

/// Creates a directory and its parents, and syncs each new directory entry. Otherwise a power
/// failure could lose the directory with everything that was synced inside it.
fn create_dir_durably(directory: &Path, syncs: &AtomicU64) -> io::Result<()> {
    let is_named = |ancestor: &&Path| !ancestor.as_os_str().is_empty();
    let directories = directory.ancestors().take_while(is_named);
    let missing: Vec<_> = directories
        .take_while(|ancestor| !ancestor.is_dir())
        .collect();

    fs::create_dir_all(directory)?;
    for directory in missing {
        let parent = directory
            .parent()
            .filter(is_named)
            .unwrap_or(Path::new("."));
        File::open(parent)?.sync_all()?;
        syncs.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

impl Disk for RealDisk {
    type File = RealFile;
    type Lock = RealLock;

    fn open(&self, path: &str, mode: OpenMode) -> io::Result<RealFile> {
        let mut options = OpenOptions::new();
        options.read(true).write(mode != OpenMode::Read);
        options
            .create(mode == OpenMode::Create)
            .create_new(mode == OpenMode::CreateNew);
        self.open_with_options(path, &options)
    }

    fn create_dir_all(&self, path: &str) -> io::Result<()> {
        fs::create_dir_all(self.resolve(path)?).map_err(|error| with_path(path, &error))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.resolve(from)?, self.resolve(to)?).map_err(|error| with_path(from, &error))
    }

    fn remove_file(&self, path: &str) -> io::Result<()> {
        fs::remove_file(self.resolve(path)?).map_err(|error| with_path(path, &error))
    }

    fn remove_dir_all(&self, path: &str) -> io::Result<()> {
        fs::remove_dir_all(self.resolve(path)?).map_err(|error| with_path(path, &error))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>> {
        let listing = fs::read_dir(self.resolve(dir)?).map_err(|error| with_path(dir, &error))?;
        let mut entries = listing
            .map(|entry| dir_entry(&entry?))
            .collect::<io::Result<Vec<_>>>()?;
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.counters.dirs.fetch_add(1, Ordering::Relaxed);
        File::open(self.resolve(dir)?)
            .and_then(|handle| handle.sync_all())
            .map_err(|error| with_path(dir, &error))
    }

    fn stat(&self, path: &str) -> io::Result<Option<Stat>> {
        let Some(metadata) = absent_is_none(fs::metadata(self.resolve(path)?), path)? else {
            return Ok(None);
        };

        let is_dir = metadata.is_dir();
        let len = if is_dir { 0 } else { metadata.len() };
        Ok(Some(Stat {
            len,
            mode: metadata.permissions().mode() & 0o777,
            is_dir,
        }))
    }

    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        absent_is_none(fs::read(self.resolve(path)?), path)
    }

    fn write_durable(&self, path: &str, bytes: &[u8], mode: u32) -> io::Result<()> {
        let temporary = format!("{path}.tmp");
        // Always recreate the file, because one left over from a crash may have wider permissions.
        absent_is_none(fs::remove_file(self.resolve(&temporary)?), &temporary)?;

        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(mode);
        let file = self.open_with_options(&temporary, &options)?;
        file.write_all_at(bytes, 0)?;
        file.sync_data()?;

        self.rename(&temporary, path)?;
        self.sync_dir(split(path).0)
    }

    fn lock(&self, path: &str) -> io::Result<RealLock> {
        let file = self.open(path, OpenMode::Create)?.file;
        match file.try_lock() {
            Ok(()) => Ok(RealLock { _held: file }),
            Err(TryLockError::WouldBlock) => {
                let message = format!("`{path}`: another process is using this data directory");
                Err(io::Error::new(io::ErrorKind::WouldBlock, message))
            }
            Err(TryLockError::Error(error)) => Err(with_path(path, &error)),
        }
    }

    fn real_path(&self, path: &str) -> Option<PathBuf> {
        self.resolve(path).ok()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(&*self.root)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn syncs(&self) -> SyncCounts {
        let SyncCounters { files, dirs } = &*self.counters;
        SyncCounts {
            files: files.load(Ordering::Relaxed),
            dirs: dirs.load(Ordering::Relaxed),
        }
    }
}

/// An exclusive lock on a data directory, released on drop.
#[derive(Debug)]
pub struct RealLock {
    /// The kernel releases the lock when the last descriptor is closed.
    _held: File,
}

/// An open file of the operating system.
#[derive(Debug)]
pub struct RealFile {
    file: File,
    path: Box<str>,
    counters: Arc<SyncCounters>,
}

impl DiskFile for RealFile {
    #[cfg(target_os = "linux")]
    fn release(&self, offset: u64, len: u64) {
        use rustix::fs::{FallocateFlags, fallocate};

        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        // A file system without holes keeps the zeros.
        let _ = fallocate(&self.file, hole, offset, len);
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while let Some(rest) = buf.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            let from = offset.saturating_add(u64::try_from(filled).unwrap_or(u64::MAX));
            match self.file.read_at(rest, from) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(with_path(&self.path, &error)),
            }
        }
        Ok(filled)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.file
            .write_all_at(buf, offset)
            .map_err(|error| with_path(&self.path, &error))
    }

    /// Linux caches one large write in large folios, and each later write dirties a whole folio.
    fn write_zeros_at(&self, len: usize, offset: u64) -> io::Result<()> {
        const PAGE_BYTES: usize = 4_096;
        let zeros = vec![0; len];
        let offsets = (offset..).step_by(PAGE_BYTES);
        for (page, offset) in zeros.chunks(PAGE_BYTES).zip(offsets) {
            self.write_all_at(page, offset)?;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.counters.files.fetch_add(1, Ordering::Relaxed);
        self.file
            .sync_data()
            .map_err(|error| with_path(&self.path, &error))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file
            .set_len(len)
            .map_err(|error| with_path(&self.path, &error))
    }

    fn len(&self) -> io::Result<u64> {
        let metadata = self
            .file
            .metadata()
            .map_err(|error| with_path(&self.path, &error))?;
        Ok(metadata.len())
    }
}

fn dir_entry(entry: &fs::DirEntry) -> io::Result<DirEntry> {
    let metadata = entry.metadata()?;
    let is_dir = metadata.is_dir();
    let name = entry.file_name().into_string().map_err(|name| {
        let failure = format!("file name `{}` is not UTF-8", name.to_string_lossy());
        io::Error::new(io::ErrorKind::InvalidData, failure)
    })?;
    Ok(DirEntry {
        name,
        len: if is_dir { 0 } else { metadata.len() },
        is_dir,
    })
}

fn absent_is_none<T>(result: io::Result<T>, path: &str) -> io::Result<Option<T>> {
    match result {
        Ok(result) => Ok(Some(result)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(with_path(path, &error)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::env::{MODE_SECRET, TaskEnd};

    #[test]
    fn files_modes_and_names_are_preserved() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path().join("new/node")).unwrap();
        disk.create_dir_all("a/b").unwrap();
        disk.write_durable("a/b/key", b"old", MODE_SECRET).unwrap();
        disk.write_durable("a/b/key", b"new", MODE_SECRET).unwrap();
        assert_eq!(disk.read("a/b/key").unwrap().unwrap(), b"new");

        let key = Stat {
            len: 3,
            mode: MODE_SECRET,
            is_dir: false,
        };
        assert_eq!(disk.stat("a/b/key").unwrap(), Some(key));

        // Two directory syncs for the writes, and two for creating the data directory and its
        // parent.
        assert_eq!(disk.syncs(), SyncCounts { files: 2, dirs: 4 });

        assert!(disk.open("a/none", OpenMode::ReadWrite).is_err());
        let file = disk.open("a/file", OpenMode::CreateNew).unwrap();
        assert!(disk.open("a/file", OpenMode::CreateNew).is_err());
        file.write_all_at(b"xyz", 2).unwrap();
        let mut buf = [9; 8];
        assert_eq!(file.read_at(&mut buf, 0).unwrap(), 5);
        assert_eq!(&buf, b"\0\0xyz\x09\x09\x09");

        let short = file.read_exact_at(&mut buf, 0).unwrap_err();
        assert_eq!(short.kind(), io::ErrorKind::UnexpectedEof);

        disk.rename("a/file", "a/other").unwrap();
        let names: Vec<String> = disk
            .list("a")
            .unwrap()
            .into_iter()
            .map(|entry| entry.name)
            .collect();
        assert_eq!(names, ["b", "other"]);
        disk.remove_file("a/other").unwrap();
        disk.remove_dir_all("a").unwrap();
        assert_eq!(disk.stat("a").unwrap(), None);
    }

    #[test]
    fn no_path_escapes_the_data_directory() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        for path in [
            "/etc/passwd",
            "../x",
            "a/../../x",
            "a//b",
            "a/",
            ".",
            "a\\b",
        ] {
            let failure = disk.read(path).unwrap_err();
            assert_eq!(failure.kind(), io::ErrorKind::InvalidInput, "{path}");
        }
    }

    #[test]
    fn the_directory_lock_is_exclusive() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        let held = disk.lock("lock").unwrap();
        assert_eq!(
            disk.lock("lock").unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
        drop(held);
        disk.lock("lock").unwrap();
    }

    #[tokio::test]
    async fn connections_carry_bytes_and_tasks_report_how_they_ended() {
        let directory = tempfile::tempdir().unwrap();
        let env = RealEnv::open(directory.path()).unwrap();
        let mut listener = env.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let serve = env.lane("serve", move || async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.nodelay().unwrap());
            stream.write_all(b"hello").await.unwrap();
        });
        let mut stream = env.connect(&addr).await.unwrap();
        assert!(stream.nodelay().unwrap());

        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"hello");
        assert_eq!(serve.join().await, TaskEnd::Finished);

        let waiting = env.lane("waiting", std::future::pending::<()>);
        waiting.abort();
        assert_eq!(waiting.join().await, TaskEnd::Aborted);
        let task = env.spawn("fails", async { panic!("on purpose") });
        assert_eq!(task.join().await, TaskEnd::Lost);
    }
}
