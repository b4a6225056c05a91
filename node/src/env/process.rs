//! What a process is told from outside: files named on its command line, signals, standard input.

use std::convert::Infallible;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// Exit status of a process that a second signal ended: 128 + SIGINT, as shells have it.
const INTERRUPTED: i32 = 130;
/// A file that does not change for so long is whole.
const WRITTEN_AFTER: Duration = Duration::from_millis(100);

/// Files that may change while the process runs are looked at this often.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The text of a file, however an editor saved it.
pub(crate) fn text_of(path: &Path) -> io::Result<String> {
    candor_ledger::text::read(&fs::read(path)?).map_err(io::Error::other)
}

/// The text of a file that is secret, and must be so by its mode.
///
/// What root hands to a service may be read by the service's group: so are the credentials of systemd
/// and the Secrets of Kubernetes.
pub(crate) fn secret_text_of(path: &Path) -> io::Result<String> {
    candor_ledger::text::read(&secret_bytes_of(path)?).map_err(io::Error::other)
}

/// As [`secret_text_of`], of a file that need not be text.
pub(crate) fn secret_bytes_of(path: &Path) -> io::Result<Vec<u8>> {
    let found = fs::metadata(path)?;
    let forbidden = if found.uid() == 0 { 0o037 } else { 0o077 };
    if found.mode() & forbidden != 0 {
        let mode = found.mode() & 0o777;
        let problem = format!("others may read it: its mode is {mode:o}, and must be 600");
        return Err(io::Error::other(problem));
    }
    fs::read(path)
}

/// An environment variable that holds text.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Resolves at SIGTERM, at SIGINT and, where followed, at the end of standard input. A signal after
/// that ends the process at once.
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
    // A second signal: whoever sends it does not want to wait.
    tokio::spawn(async move {
        tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
        std::process::exit(INTERRUPTED);
    });
}

/// Calls back at each SIGHUP, which then ends nothing; never returns.
pub(crate) async fn at_each_hangup(mut act: impl FnMut()) -> Infallible {
    let Ok(mut hangup) = signal(SignalKind::hangup()) else {
        return std::future::pending().await;
    };
    while hangup.recv().await.is_some() {
        act();
    }
    std::future::pending().await
}

/// Calls back with the text of a file each time that it has changed; never returns.
pub(crate) async fn at_each_change(
    path: &Path,
    mut act: impl FnMut(io::Result<String>),
) -> Infallible {
    let state = || {
        let found = fs::metadata(path).ok()?;
        Some((found.modified().ok()?, found.len(), found.ino()))
    };
    let mut known = state();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let now = state();
        // A file that is gone for a moment is being replaced.
        if now.is_none() || now == known {
            continue;
        }
        // One that was changed just now may still be written, and be empty.
        tokio::time::sleep(WRITTEN_AFTER).await;
        if state() == now {
            known = now;
            act(text_of(path));
        }
    }
}

/// Resolves when standard input ends. A thread of its own: a read of it cannot be cancelled, and
/// must not hold up the end of the runtime.
async fn end_of_stdin() {
    let (sender, ended) = oneshot::channel();
    std::thread::spawn(move || {
        let mut byte = [0; 64];
        while matches!(io::stdin().read(&mut byte), Ok(1..)) {}
        let _ = sender.send(());
    });
    let _ = ended.await;
}
