//! Helpers shared by the command-line tests.

use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};

use candor_local::Setup;
use rustix::process::{Pid, Signal, kill_process};

/// Configures a cluster of one node, for tests to which replication adds nothing.
pub(crate) fn single_node() -> Setup {
    with_nodes(1)
}

/// Configures a cluster of any size.
pub(crate) fn with_nodes(nodes: u64) -> Setup {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor")).nodes(nodes);
    if nodes == 1 {
        setup.without_failover()
    } else {
        setup
    }
}

/// Returns a `candor` command that runs in `folder` without inherited configuration.
pub(crate) fn candor(folder: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_candor"));
    command
        .current_dir(folder)
        .env_remove("CANDOR_CONFIG")
        .env("NO_COLOR", "1");
    command
}

/// Returns a `candor audit` command that runs in `folder`.
pub(crate) fn auditor(folder: &Path) -> Command {
    let mut command = candor(folder);
    command.arg("audit");
    command
}

/// A copy of the executable in its own directory, as `cargo install` leaves it.
pub(crate) struct Installed(tempfile::TempDir);

impl Installed {
    /// Copies `candor`.
    pub(crate) fn copy() -> Self {
        let candor = Path::new(env!("CARGO_BIN_EXE_candor"));
        let folder = tempfile::tempdir().unwrap();
        // Copy in a separate process. Otherwise a child spawned by another test could briefly
        // inherit the open file, and an executable that is open for writing cannot be run.
        let mut copy = Command::new("cp");
        let copied = copy.args([candor, folder.path()]).output().unwrap();
        assert!(copied.status.success(), "{}", output_text(&copied));
        Self(folder)
    }

    /// Returns a command for the copy that runs in `folder` without inherited configuration.
    pub(crate) fn candor(&self, folder: &Path) -> Command {
        let mut command = Command::new(self.0.path().join("candor"));
        command
            .current_dir(folder)
            .env_remove("CANDOR_CONFIG")
            .env("NO_COLOR", "1");
        command
    }
}

/// A child process that is killed on drop. Its nodes exit with it.
pub(crate) struct KillOnDrop(pub(crate) Child);

impl KillOnDrop {
    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a process's standard output followed by its standard error.
pub(crate) fn output_text(output: &Output) -> String {
    let text = [output.stdout.as_slice(), output.stderr.as_slice()].concat();
    String::from_utf8_lossy(&text).into_owned()
}

/// Runs a command line in a shell.
pub(crate) fn shell(folder: &Path, line: &str) -> Output {
    Command::new("sh")
        .args(["-c", line])
        .current_dir(folder)
        .env_remove("CANDOR_CONFIG")
        .output()
        .unwrap()
}

/// Returns a port that is followed by `count` free ones. If another process takes one in the
/// meantime, the test fails and reports the port.
pub(crate) fn free_ports(count: u16) -> u16 {
    /// The ports lie below those that `candor_local` picks for its clusters.
    const FIRST: u32 = 8_100;
    const SPAN: u32 = 3_700;

    /// Separates the ranges of tests that run concurrently in one process.
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    (0..SPAN)
        .map(|_| TAKEN.fetch_add(u32::from(count) + 1, Ordering::Relaxed))
        .map(|taken| u16::try_from(FIRST + (std::process::id() + taken) % SPAN).unwrap())
        .find(|base| (1..=count).all(|offset| free(base + offset)))
        .expect("a range of free ports")
}

/// Creates a log file for a long-running child process.
pub(crate) fn log(folder: &Path, name: &str) -> File {
    File::create(folder.join(name)).unwrap()
}

/// Returns whether `CANDOR_CI_WAIVE` names a tool. `.ci/run` reports what was waived.
#[cfg(feature = "outside-programs")]
pub(crate) fn is_waived(tool: &str) -> bool {
    let waived = std::env::var("CANDOR_CI_WAIVE").unwrap_or_default();
    waived.split(',').any(|name| name == tool)
}
