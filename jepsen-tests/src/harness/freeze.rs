//! Pauses node processes with SIGSTOP.

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use candor_local::{Cluster, WAIT_TIMEOUT};

/// Pauses a node.
///
/// # Errors
/// Fails if it is not running.
pub fn pause(cluster: &Cluster, node: u64) -> anyhow::Result<()> {
    signal(cluster, node, "-STOP")
}

/// Resumes a paused node.
///
/// # Errors
/// Fails if it is not running.
pub fn resume(cluster: &Cluster, node: u64) -> anyhow::Result<()> {
    signal(cluster, node, "-CONT")
}

fn signal(cluster: &Cluster, node: u64, signal: &str) -> anyhow::Result<()> {
    let pid = cluster.pid(node);
    let pid = pid.with_context(|| format!("node {node} is not running"))?;
    let sent = Command::new("kill")
        .args([signal, &pid.to_string()])
        .status();
    ensure!(
        sent.context("cannot run `kill`")?.success(),
        "`kill {signal}` failed for node {node}"
    );
    Ok(())
}

/// Pauses all node processes at the same instant.
#[derive(Debug)]
pub struct Freezer {
    pids: Vec<u32>,
    shell: Child,
}

impl Freezer {
    /// Prepares to pause all currently running nodes.
    ///
    /// # Errors
    /// Fails if a system call or command fails.
    pub fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let running = cluster.nodes().filter_map(|node| cluster.pid(node));
        let pids: Vec<u32> = running.collect();
        // The shell waits for input, so no process has to be spawned at the critical moment.
        let shell = Command::new("sh")
            .args(["-c", "read word && kill -STOP \"$@\"", "freezer"])
            .args(pids.iter().map(u32::to_string))
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .context("cannot run `sh`")?;
        Ok(Self { pids, shell })
    }

    /// Sends SIGSTOP to all nodes first, then waits until all their threads have stopped. After
    /// that, no node writes, syncs or responds.
    ///
    /// # Errors
    /// Fails if a system call or command fails.
    pub fn freeze(mut self) -> anyhow::Result<()> {
        let mut stdin = self
            .shell
            .stdin
            .take()
            .context("the shell has no standard input")?;
        stdin.write_all(b"now\n")?;
        ensure!(self.shell.wait()?.success(), "`kill -STOP` failed");
        let deadline = Instant::now() + WAIT_TIMEOUT;
        for pid in &self.pids {
            while !is_frozen(*pid)? {
                ensure!(Instant::now() < deadline, "process {pid} did not stop");
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        Ok(())
    }
}

impl Drop for Freezer {
    fn drop(&mut self) {
        // The shell exits when its input closes, without pausing anything.
        drop(self.shell.stdin.take());
        let _ = self.shell.wait();
    }
}

/// Whether every thread of a process is stopped and none is still in a system call.
fn is_frozen(pid: u32) -> anyhow::Result<bool> {
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        // A thread may exit in the meantime.
        let Ok(stat) = std::fs::read_to_string(thread?.path().join("stat")) else {
            continue;
        };

        let state = stat
            .rsplit(") ")
            .next()
            .and_then(|rest| rest.chars().next());
        if !matches!(state, Some('T' | 't' | 'Z' | 'X')) {
            return Ok(false);
        }
    }
    Ok(true)
}
