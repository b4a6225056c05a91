//! Nodes that stand still where they are.

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use candor_local::{Cluster, PATIENCE};

/// Has a node stand still where it is.
///
/// # Errors
/// When it does not run.
pub fn pause(cluster: &Cluster, node: u64) -> anyhow::Result<()> {
    signal(cluster, node, "-STOP")
}

/// Has a node go on that stands still.
///
/// # Errors
/// When it does not run.
pub fn resume(cluster: &Cluster, node: u64) -> anyhow::Result<()> {
    signal(cluster, node, "-CONT")
}

fn signal(cluster: &Cluster, node: u64, signal: &str) -> anyhow::Result<()> {
    let pid = cluster.pid(node);
    let pid = pid.with_context(|| format!("node {node} does not run"))?;
    let sent = Command::new("kill")
        .args([signal, &pid.to_string()])
        .status();
    ensure!(
        sent.context("cannot run `kill`")?.success(),
        "`kill {signal}` failed for node {node}"
    );
    Ok(())
}

/// Stops node processes where they are, all at one moment.
#[derive(Debug)]
pub struct Freezer {
    pids: Vec<u32>,
    shell: Child,
}

impl Freezer {
    /// Ready to stop all nodes that run now.
    ///
    /// # Errors
    /// The system's word.
    pub fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let running = cluster.nodes().filter_map(|node| cluster.pid(node));
        let pids: Vec<u32> = running.collect();
        // Waits for a word, so that no program has to be started at the moment itself.
        let shell = Command::new("sh")
            .args(["-c", "read word && kill -STOP \"$@\"", "freezer"])
            .args(pids.iter().map(u32::to_string))
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .context("cannot run `sh`")?;
        Ok(Self { pids, shell })
    }

    /// SIGSTOP to all, and only then the wait until all of their threads have stopped: from then on
    /// none writes, syncs or answers.
    ///
    /// # Errors
    /// The system's word.
    pub fn freeze(mut self) -> anyhow::Result<()> {
        let mut stdin = self.shell.stdin.take().context("a shell listens")?;
        stdin.write_all(b"now\n")?;
        ensure!(self.shell.wait()?.success(), "`kill -STOP` failed");
        let deadline = Instant::now() + PATIENCE;
        for pid in &self.pids {
            while !is_frozen(*pid)? {
                ensure!(Instant::now() < deadline, "process {pid} does not stop");
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        Ok(())
    }
}

impl Drop for Freezer {
    fn drop(&mut self) {
        // It ends with its input, and stops nothing.
        drop(self.shell.stdin.take());
        let _ = self.shell.wait();
    }
}

/// Whether each thread of a process is stopped, and none still in a call to the kernel.
fn is_frozen(pid: u32) -> anyhow::Result<bool> {
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        // A thread may end meanwhile.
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
