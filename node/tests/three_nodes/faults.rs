//! The real environment with injected faults: a wall clock offset shared by all nodes of a test,
//! and a disk with adjustable free space and sync latency.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use candor_ledger::time::Micros;
use candor_node::env::real::{RealDisk, RealEnv, RealFile};
use candor_node::env::{DirEntry, Disk, DiskFile, Env, OpenMode, Stat, SyncCounts, Task};

/// How far the clocks of a test's nodes are ahead of this machine's.
#[derive(Clone, Default)]
pub(crate) struct ClockOffset {
    passed: Arc<AtomicU64>,
    stepped: Arc<AtomicU64>,
}

impl ClockOffset {
    pub(crate) fn advance(&self, by: Duration) {
        let by = u64::try_from(by.as_micros()).unwrap();
        self.passed.fetch_add(by, Ordering::SeqCst);
    }

    /// Sets the wall clocks this far ahead of the true time, as a bad time server does.
    pub(crate) fn step(&self, by: Duration) {
        let by = u64::try_from(by.as_micros()).unwrap();
        self.stepped.store(by, Ordering::SeqCst);
    }
}

/// The free space that a node's disk reports.
#[derive(Clone)]
pub(crate) struct FreeSpace(Arc<AtomicU64>);

impl Default for FreeSpace {
    fn default() -> Self {
        Self(Arc::new(AtomicU64::new(u64::MAX)))
    }
}

impl FreeSpace {
    pub(crate) fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::SeqCst);
    }
}

/// The sync latency of a node's disk.
#[derive(Clone, Default)]
pub(crate) struct SyncLatency(Arc<(Mutex<Sync>, Condvar)>);

#[derive(Clone, Copy, Default)]
enum Sync {
    #[default]
    Immediate,
    After(Duration),
    Never,
}

impl SyncLatency {
    pub(crate) fn reset(&self) {
        self.set(Sync::Immediate);
    }

    pub(crate) fn take(&self, time: Duration) {
        self.set(Sync::After(time));
    }

    /// Blocks all syncs until another latency is set.
    pub(crate) fn stall(&self) {
        self.set(Sync::Never);
    }

    fn set(&self, sync: Sync) {
        *self.0.0.lock().unwrap() = sync;
        self.0.1.notify_all();
    }

    fn wait(&self) {
        let (now, changed) = &*self.0;
        let stalled = |sync: &mut Sync| matches!(sync, Sync::Never);
        let sync = *changed.wait_while(now.lock().unwrap(), stalled).unwrap();
        if let Sync::After(time) = sync {
            std::thread::sleep(time);
        }
    }
}

/// [`RealEnv`] with an adjustable wall clock, free space and sync latency.
#[derive(Clone)]
pub(crate) struct FaultyEnv {
    real: RealEnv,
    disk: FaultyDisk,
    offset: ClockOffset,
}

/// [`RealDisk`] with adjustable free space and sync latency.
#[derive(Clone)]
pub(crate) struct FaultyDisk {
    real: RealDisk,
    free: FreeSpace,
    syncs: SyncLatency,
}

/// [`RealFile`] with adjustable sync latency.
pub(crate) struct FaultyFile {
    real: RealFile,
    syncs: SyncLatency,
}

impl FaultyEnv {
    pub(crate) fn open(
        folder: &Path,
        offset: &ClockOffset,
        free: &FreeSpace,
        syncs: &SyncLatency,
    ) -> io::Result<Self> {
        let real = RealEnv::open(folder)?;
        let disk = FaultyDisk {
            real: real.disk().clone(),
            free: free.clone(),
            syncs: syncs.clone(),
        };
        let offset = offset.clone();
        Ok(Self { real, disk, offset })
    }
}

impl Env for FaultyEnv {
    type Disk = FaultyDisk;
    type Stream = <RealEnv as Env>::Stream;
    type Listener = <RealEnv as Env>::Listener;

    fn wall(&self) -> Micros {
        let ClockOffset { passed, stepped } = &self.offset;
        Micros(self.real.wall().0 + passed.load(Ordering::SeqCst) + stepped.load(Ordering::SeqCst))
    }

    /// Advances with the clock, as after a suspend, so that the change does not count as a clock
    /// step.
    fn uptime(&self) -> Option<Duration> {
        Some(self.real.uptime()? + Duration::from_micros(self.offset.passed.load(Ordering::SeqCst)))
    }

    fn fill_random(&self, buf: &mut [u8]) {
        self.real.fill_random(buf);
    }

    fn disk(&self) -> &FaultyDisk {
        &self.disk
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<Self::Listener> {
        self.real.listen(addr).await
    }

    async fn connect(&self, addr: &str) -> io::Result<Self::Stream> {
        self.real.connect(addr).await
    }

    fn lane<F>(&self, name: &'static str, make: impl FnOnce() -> F + Send + 'static) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.real.lane(name, make)
    }

    /// Panics instead: all tests share this process, and an exit would hide which one failed.
    fn exit(&self, code: i32, why: &str) -> ! {
        panic!("the node exits with status {code}: {why}")
    }
}

impl Disk for FaultyDisk {
    type File = FaultyFile;
    type Lock = <RealDisk as Disk>::Lock;

    fn free_bytes(&self) -> io::Result<u64> {
        let free = self.free.0.load(Ordering::SeqCst);
        Ok(self.real.free_bytes()?.min(free))
    }

    fn open(&self, path: &str, mode: OpenMode) -> io::Result<Self::File> {
        let real = self.real.open(path, mode)?;
        let syncs = self.syncs.clone();
        Ok(FaultyFile { real, syncs })
    }

    fn create_dir_all(&self, path: &str) -> io::Result<()> {
        self.real.create_dir_all(path)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.real.rename(from, to)
    }

    fn remove_file(&self, path: &str) -> io::Result<()> {
        self.real.remove_file(path)
    }

    fn remove_dir_all(&self, path: &str) -> io::Result<()> {
        self.real.remove_dir_all(path)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>> {
        self.real.list(dir)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.real.sync_dir(dir)
    }

    fn stat(&self, path: &str) -> io::Result<Option<Stat>> {
        self.real.stat(path)
    }

    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        self.real.read(path)
    }

    fn write_durable(&self, path: &str, bytes: &[u8], mode: u32) -> io::Result<()> {
        self.real.write_durable(path, bytes, mode)
    }

    fn lock(&self, path: &str) -> io::Result<Self::Lock> {
        self.real.lock(path)
    }

    fn real_path(&self, path: &str) -> Option<PathBuf> {
        self.real.real_path(path)
    }

    fn syncs(&self) -> SyncCounts {
        self.real.syncs()
    }
}

impl DiskFile for FaultyFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.real.read_at(buf, offset)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.real.write_all_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.syncs.wait();
        self.real.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.real.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.real.len()
    }
}
