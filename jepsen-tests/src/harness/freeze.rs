//! Pauses node processes with SIGSTOP.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use candor_local::{Cluster, WAIT_TIMEOUT};
use rustix::process::{Pid, Signal, kill_process};

/// Pauses a node.
///
/// # Errors
/// Fails if it is not running.
pub fn pause(cluster: &Cluster, node: u64) -> anyhow::Result<()> {
    signal_node(cluster, node, Signal::STOP)
}

/// Resumes a paused node.
///
/// # Errors
/// Fails if it is not running.
pub fn resume(cluster: &Cluster, node: u64) -> anyhow::Result<()> {
    signal_node(cluster, node, Signal::CONT)
}

fn signal_node(cluster: &Cluster, node: u64, signal: Signal) -> anyhow::Result<()> {
    let pid = cluster
        .pid(node)
        .with_context(|| format!("node {node} is not running"))?;
    send_signal(pid, signal)
}

pub(super) fn send_signal(pid: u32, signal: Signal) -> anyhow::Result<()> {
    let process = Pid::from_raw(pid.try_into()?).context("0 is not a process ID")?;
    kill_process(process, signal)
        .with_context(|| format!("cannot send {signal:?} to process {pid}"))
}

/// Pauses all node processes at the same instant.
#[derive(Debug)]
pub struct Freezer {
    pids: Vec<u32>,
}

impl Freezer {
    /// Prepares to pause all currently running nodes.
    pub fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let pids = cluster
            .nodes()
            .filter_map(|node| cluster.pid(node))
            .collect();
        Ok(Self { pids })
    }

    /// Sends SIGSTOP to all nodes first, then waits until all their threads have stopped. After
    /// that, no node writes, syncs or responds.
    ///
    /// # Errors
    /// Fails if a system call or command fails.
    pub fn freeze(self) -> anyhow::Result<()> {
        for pid in &self.pids {
            send_signal(*pid, Signal::STOP)?;
        }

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
