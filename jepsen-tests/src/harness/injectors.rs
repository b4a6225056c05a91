//! Injects faults into one running process: clock skew with `libfaketime`, disk faults with
//! `strace`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use super::freeze::send_signal;

/// The multi-threaded library of Debian's `faketime` package, relative to the library directory.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";
const LIBRARIES: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu",
    "/usr/lib/aarch64-linux-gnu",
    "/usr/lib",
];
const SYNCS: &str = "fsync,fdatasync";
/// The timeout for `strace` to attach or detach, which normally takes milliseconds.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Adjustable wall clocks, each controlled by a file that its process reads.
#[derive(Clone, Debug)]
pub struct Clocks {
    folder: PathBuf,
    library: PathBuf,
}

/// A fault in a process's syncs, active until dropped.
#[derive(Debug)]
pub struct Syncs(Child);

impl Clocks {
    /// Creates clocks whose control files are in `folder`.
    ///
    /// # Errors
    /// Fails if libfaketime is not installed.
    pub fn make(folder: &Path) -> anyhow::Result<Self> {
        let mut candidates = LIBRARIES
            .iter()
            .map(|directory| Path::new(directory).join(LIBRARY));
        let library = candidates.find(|path| path.exists());
        Ok(Self {
            folder: folder.to_owned(),
            library: library.context("libfaketime is not installed (Debian: `faketime`)")?,
        })
    }

    /// Sets a node's wall clock offset in milliseconds.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn set(&self, node: u64, offset_ms: i64) -> anyhow::Result<()> {
        let sign = if offset_ms < 0 { '-' } else { '+' };
        let seconds = Duration::from_millis(offset_ms.unsigned_abs()).as_secs_f64();
        // Replace the file atomically, since it may be read at any moment.
        let file = self.file(node);
        let new = self.folder.join("clock.new");
        fs::write(&new, format!("{sign}{seconds:.3}\n"))?;
        Ok(fs::rename(new, file)?)
    }

    /// Makes a command use its node's wall clock. The monotonic clock, and thus timers, are
    /// unaffected.
    pub(super) fn apply_to(&self, node: u64, command: &mut Command) -> anyhow::Result<()> {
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
    /// Delays every sync of a running process by `by`. The fault is in effect when this returns.
    ///
    /// # Errors
    /// Fails if `strace` cannot be run or cannot attach.
    pub fn slow(pid: u32, by: Duration) -> anyhow::Result<Self> {
        let syncs = Self::inject(pid, &format!("delay_enter={}", by.as_micros()))?;
        let until = Instant::now() + ATTACH_TIMEOUT;
        while tracer_pid(pid)? != Some(syncs.0.id()) {
            ensure!(
                Instant::now() < until,
                "`strace` did not attach to process {pid}"
            );
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(syncs)
    }

    /// Makes the next sync of a running process fail with `EIO`.
    ///
    /// # Errors
    /// Fails if `strace` cannot be run.
    pub fn fail(pid: u32) -> anyhow::Result<Self> {
        Self::inject(pid, "error=EIO")
    }

    fn inject(pid: u32, fault: &str) -> anyhow::Result<Self> {
        let child = Command::new("strace")
            .args(["-f", "-qq", "-o", "/dev/null", "-e"])
            .arg(format!("trace={SYNCS}"))
            .arg("-e")
            .arg(format!("inject={SYNCS}:{fault}"))
            .args(["-p", &pid.to_string()])
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("cannot run `strace`")?;
        Ok(Self(child))
    }

    /// Detaches from the process, which continues normally.
    ///
    /// # Errors
    /// Fails if a system call or command fails.
    pub fn end(mut self) -> anyhow::Result<()> {
        if self.0.try_wait()?.is_none() {
            send_signal(self.0.id(), Signal::TERM)?;
        }

        // If the process is exiting just now, `strace` waits for ever for its main thread, which
        // cannot end before `strace` has collected the others. Dropping it frees both.
        let until = Instant::now() + ATTACH_TIMEOUT;
        while self.0.try_wait()?.is_none() && Instant::now() < until {
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

impl Drop for Syncs {
    fn drop(&mut self) {
        // The kernel detaches the tracee when its tracer dies.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn tracer_pid(pid: u32) -> anyhow::Result<Option<u32>> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let mut lines = status.lines();
    let tracer = lines.find_map(|line| line.strip_prefix("TracerPid:"));
    Ok(tracer.and_then(|tracer| tracer.trim().parse().ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_ends_even_if_its_tracer_is_stuck() -> anyhow::Result<()> {
        let tracer = Command::new("sleep").arg("600").spawn()?;
        let stat = format!("/proc/{}/stat", tracer.id());
        send_signal(tracer.id(), Signal::STOP)?;
        while !fs::read_to_string(&stat)?.contains(") T ") {
            std::thread::sleep(POLL_INTERVAL);
        }

        Syncs(tracer).end()?;
        assert!(!Path::new(&stat).exists());
        Ok(())
    }
}
