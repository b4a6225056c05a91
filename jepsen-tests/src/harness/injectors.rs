//! What breaks the world of one running process: `libfaketime` its wall clock, `strace` its disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

/// Where Debian's package `faketime` puts the library for programs with threads, below the folder of libraries.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";
const LIBRARIES: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu",
    "/usr/lib/aarch64-linux-gnu",
    "/usr/lib",
];
const SYNCS: &str = "fsync,fdatasync";
/// `strace` takes hold of a process in milliseconds.
const HELD_WITHIN: Duration = Duration::from_secs(5);

/// Wall clocks that a test moves, each by a file that its process reads.
#[derive(Clone, Debug)]
pub struct Clocks {
    folder: PathBuf,
    library: PathBuf,
}

/// Something that happens to the syncs of a process until it is dropped.
#[derive(Debug)]
pub struct Syncs(Child);

impl Clocks {
    /// Clocks whose files lie in this folder.
    ///
    /// # Errors
    /// When the library is not installed.
    pub fn make(folder: &Path) -> anyhow::Result<Self> {
        let mut places = LIBRARIES.iter().map(|place| Path::new(place).join(LIBRARY));
        let library = places.find(|path| path.exists());
        Ok(Self {
            folder: folder.to_owned(),
            library: library.context("libfaketime is not installed (Debian: `faketime`)")?,
        })
    }

    /// Moves the wall clock of a node, by milliseconds from the true one.
    ///
    /// # Errors
    /// The disk's word.
    pub fn set(&self, node: u64, off_ms: i64) -> anyhow::Result<()> {
        let sign = if off_ms < 0 { '-' } else { '+' };
        let off = Duration::from_millis(off_ms.unsigned_abs()).as_secs_f64();
        // Replaced whole: it is read at any moment.
        let (file, new) = (self.file(node), self.folder.join("clock.new"));
        fs::write(&new, format!("{sign}{off:.3}\n"))?;
        Ok(fs::rename(new, file)?)
    }

    /// Has a command's process read its node's clock. Only the wall clock: timers go by another.
    pub(super) fn give(&self, node: u64, command: &mut Command) -> anyhow::Result<()> {
        if !self.file(node).exists() {
            self.set(node, 0)?;
        }
        command
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", self.file(node))
            .env("FAKETIME_CACHE_DURATION", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .env("DONT_FAKE_MONOTONIC", "1")
            .env("NO_FAKE_STAT", "1");
        Ok(())
    }

    fn file(&self, node: u64) -> PathBuf {
        self.folder.join(format!("clock-{node}"))
    }
}

impl Syncs {
    /// Each sync of a running process takes so much longer, from when this returns.
    ///
    /// # Errors
    /// When `strace` cannot be run, or has no hold of the process.
    pub fn slow(pid: u32, by: Duration) -> anyhow::Result<Self> {
        let syncs = Self::inject(pid, &format!("delay_enter={}", by.as_micros()))?;
        let until = Instant::now() + HELD_WITHIN;
        while tracer_of(pid)? != Some(syncs.0.id()) {
            ensure!(
                Instant::now() < until,
                "`strace` has no hold of process {pid}"
            );
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(syncs)
    }

    /// The next sync of a running process fails, as one does whose device is gone.
    ///
    /// # Errors
    /// When `strace` cannot be run.
    pub fn fail(pid: u32) -> anyhow::Result<Self> {
        Self::inject(pid, "error=EIO")
    }

    fn inject(pid: u32, what: &str) -> anyhow::Result<Self> {
        let child = Command::new("strace")
            .args(["-f", "-qq", "-o", "/dev/null", "-e"])
            .arg(format!("trace={SYNCS}"))
            .arg("-e")
            .arg(format!("inject={SYNCS}:{what}"))
            .args(["-p", &pid.to_string()])
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("cannot run `strace`")?;
        Ok(Self(child))
    }

    /// Lets the process go, which runs on as before.
    ///
    /// # Errors
    /// The system's word.
    pub fn end(mut self) -> anyhow::Result<()> {
        if self.0.try_wait()?.is_none() {
            let asked = Command::new("kill").arg(self.0.id().to_string()).status()?;
            ensure!(asked.success(), "`kill` failed for `strace`");
        }
        self.0.wait()?;
        Ok(())
    }
}

impl Drop for Syncs {
    fn drop(&mut self) {
        // The kernel lets go of what a tracer held that is gone.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn tracer_of(pid: u32) -> anyhow::Result<Option<u32>> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let mut lines = status.lines();
    let tracer = lines.find_map(|line| line.strip_prefix("TracerPid:"));
    Ok(tracer.and_then(|tracer| tracer.trim().parse().ok()))
}
