//! What the tests of the command line share.

use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Output};
use std::sync::atomic::{AtomicU16, Ordering};

/// The program, in a folder, with no settings from outside.
pub fn candor(folder: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_candor"));
    command
        .current_dir(folder)
        .env_remove("CANDOR_CONFIG")
        .env("NO_COLOR", "1");
    command
}

/// The program alone in a folder, as `cargo install` leaves it.
pub struct Installed(tempfile::TempDir);

impl Installed {
    /// Copies `candor`.
    pub fn copy() -> Self {
        let candor = Path::new(env!("CARGO_BIN_EXE_candor"));
        let folder = tempfile::tempdir().unwrap();
        // Another process writes the copy. A child that another test starts would inherit our
        // open file for a moment, and a program that is open for writing cannot be run.
        let mut copy = Command::new("cp");
        let copied = copy.args([candor, folder.path()]).output().unwrap();
        assert!(copied.status.success(), "{}", said(&copied));
        Self(folder)
    }

    /// The program there, in a folder, with no settings from outside.
    pub fn candor(&self, folder: &Path) -> Command {
        let mut command = Command::new(self.0.path().join("candor"));
        command
            .current_dir(folder)
            .env_remove("CANDOR_CONFIG")
            .env("NO_COLOR", "1");
        command
    }

    /// `candor audit` there, in a folder.
    pub fn auditor(&self, folder: &Path) -> Command {
        let mut command = self.candor(folder);
        command.arg("audit");
        command
    }
}

/// A process that does not outlive the test, however that ends. Its nodes end with it.
pub struct Ended(pub Child);

impl Drop for Ended {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// What it wrote, both streams one after the other.
pub fn said(output: &Output) -> String {
    let text = [output.stdout.as_slice(), output.stderr.as_slice()].concat();
    String::from_utf8_lossy(&text).into_owned()
}

/// Runs a line as it would be typed.
pub fn shell(folder: &Path, line: &str) -> Output {
    Command::new("sh")
        .args(["-c", line])
        .current_dir(folder)
        .env_remove("CANDOR_CONFIG")
        .output()
        .unwrap()
}

/// A port with so many free ones after it. Somebody may take one in between: then a test fails and
/// says which.
pub fn free_ports(count: u16) -> u16 {
    /// Tests of one process ask at the same time.
    static ASKED: AtomicU16 = AtomicU16::new(0);
    let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let before = ASKED.fetch_add(100, Ordering::Relaxed);
    // All stay below 32,768, from where the system gives ports to outgoing connections.
    let start = 20_000 + before + u16::try_from(std::process::id() % 7_000).unwrap();
    (start..start + 5_000)
        .step_by(usize::from(count))
        .find(|base| (1..=count).all(|offset| free(base + offset)))
        .expect("a range of free ports")
}

/// Where a long-running child writes.
pub fn log(folder: &Path, name: &str) -> File {
    File::create(folder.join(name)).unwrap()
}
