//! The inputs of a process: files named on its command line, signals and standard input.

use std::convert::Infallible;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// The exit status after a second signal: 128 + SIGINT, by shell convention.
const INTERRUPTED: i32 = 130;
/// A file that has not changed for this long is considered completely written.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// How often watched files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reads a text file, tolerating the encodings and line endings that editors produce.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    candor_ledger::text::read(&fs::read(path)?).map_err(io::Error::other)
}

/// Reads a file that is no secret.
pub(crate) fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path)
}

/// Reads a secret text file, after checking that its permissions keep it private.
///
/// A file owned by root may be group-readable, as systemd credentials and Kubernetes Secrets are.
pub(crate) fn read_secret_text(path: &Path) -> io::Result<String> {
    candor_ledger::text::read(&read_secret_bytes(path)?).map_err(io::Error::other)
}

/// Like [`read_secret_text`], for binary files.
pub(crate) fn read_secret_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
    if metadata.mode() & forbidden != 0 {
        let mode = metadata.mode() & 0o777;
        let message = format!("other users can access it: its mode is {mode:o}, but must be 600");
        return Err(io::Error::other(message));
    }

    fs::read(path)
}

/// Reads an environment variable, if it is set and is valid UTF-8.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Resolves on SIGTERM, on SIGINT and, with `follow_stdin`, at the end of standard input. A further
/// signal exits the process immediately.
pub(crate) async fn stopped(follow_stdin: bool) {
    let (Ok(mut term), Ok(mut int)) = (
        signal(SignalKind::terminate()),
        signal(SignalKind::interrupt()),
    ) else {
        return;
    };

    let stdin_ends = async {
        if follow_stdin {
            end_of_stdin().await;
        } else {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! { _ = term.recv() => {}, _ = int.recv() => {}, () = stdin_ends => {} }

    // A second signal means that the sender does not want to wait.
    tokio::spawn(async move {
        tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
        std::process::exit(INTERRUPTED);
    });
}

/// Calls `callback` on each SIGHUP, which then no longer terminates the process. Never returns.
pub(crate) async fn on_hangup(mut callback: impl FnMut()) -> Infallible {
    let Ok(mut hangup) = signal(SignalKind::hangup()) else {
        return std::future::pending().await;
    };
    while hangup.recv().await.is_some() {
        callback();
    }
    std::future::pending().await
}

/// Calls `callback` with a file's text each time the file changes. Never returns.
pub(crate) async fn on_file_change(
    path: &Path,
    mut callback: impl FnMut(io::Result<String>),
) -> Infallible {
    let file_version = || {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len(), metadata.ino()))
    };

    let mut last_version = file_version();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let version = file_version();
        // A file that is briefly missing is being replaced.
        if version.is_none() || version == last_version {
            continue;
        }

        // A file that has just changed may still be partly written, or empty.
        tokio::time::sleep(SETTLE_TIME).await;
        if file_version() == version {
            last_version = version;
            callback(read_text(path));
        }
    }
}

/// Resolves when standard input ends. It uses its own thread, because the read cannot be cancelled
/// and must not block the runtime's shutdown.
async fn end_of_stdin() {
    let (sender, ended) = oneshot::channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 64];
        while matches!(io::stdin().read(&mut buffer), Ok(1..)) {}
        let _ = sender.send(());
    });
    let _ = ended.await;
}
