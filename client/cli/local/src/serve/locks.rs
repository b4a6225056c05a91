//! The server's side of the locks in a ledger's directory: who may serve, and when to stop.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use candor_client::internal::{DirectoryLock, LedgerDirectory, LockFile};
use tokio::time::{Instant, sleep};

use crate::WAIT_TIMEOUT;

const RETRY_INTERVAL: Duration = Duration::from_millis(3);
/// Other processes occupy a lock for a moment when they test it.
pub(super) const BRIEFLY: Duration = Duration::from_millis(200);
const WATCH_INTERVAL: Duration = Duration::from_millis(50);

/// Takes a lock for the rest of this process's life, which includes the closing of the node's
/// files. Returns `false` if another process holds it throughout `timeout`.
pub(super) async fn hold_until_exit(
    directory: &LedgerDirectory,
    lock: DirectoryLock,
    timeout: Duration,
) -> anyhow::Result<bool> {
    let file = directory.lock_file(lock)?;
    if !acquire(&file, timeout).await? {
        return Ok(false);
    }

    std::mem::forget(file);
    Ok(true)
}

async fn acquire(file: &LockFile, timeout: Duration) -> anyhow::Result<bool> {
    let deadline = Instant::now() + timeout;
    while !file.try_lock()? {
        if Instant::now() >= deadline {
            return Ok(false);
        }
        sleep(RETRY_INTERVAL).await;
    }
    Ok(true)
}

/// Makes this process the server, in place of one that was started on demand.
pub(super) async fn take_over(directory: &LedgerDirectory) -> anyhow::Result<()> {
    ensure!(
        hold_until_exit(directory, DirectoryLock::Foreground, BRIEFLY).await?,
        "another `candor serve` is running there"
    );
    ensure!(
        hold_until_exit(directory, DirectoryLock::Server, WAIT_TIMEOUT).await?,
        "the server that a client started there does not stop"
    );
    Ok(())
}

/// Tells clients that the node accepts requests, until the returned lock is released.
pub(super) async fn announce_ready(directory: &LedgerDirectory) -> anyhow::Result<LockFile> {
    let ready = directory.lock_file(DirectoryLock::Ready)?;
    ensure!(
        acquire(&ready, WAIT_TIMEOUT).await?,
        "a suspended process blocks the start"
    );
    Ok(ready)
}

/// Resolves once the last client has gone, or a `candor serve` wants to take over.
pub(super) async fn wait_until_unneeded(
    directory: &LedgerDirectory,
    ready: &LockFile,
) -> anyhow::Result<()> {
    let clients = directory.lock_file(DirectoryLock::Clients)?;
    let foreground = directory.lock_file(DirectoryLock::Foreground)?;
    while !clients.try_lock()? && !foreground.is_held()? {
        sleep(WATCH_INTERVAL).await;
    }

    // New clients are locked out until this returns, so none takes this server for a ready one.
    Ok(ready.unlock()?)
}

/// Ends the process if the directory is moved or deleted.
///
/// An orderly stop would write to the old path, where another ledger may be by now. A sudden one
/// loses nothing that was acknowledged.
pub(super) fn exit_when_moved(directory: Arc<LedgerDirectory>) {
    std::thread::spawn(move || {
        loop {
            if let Err(error) = directory.check_in_place() {
                tracing::error!("stopped: {error}");
                std::process::exit(1);
            }
            std::thread::sleep(WATCH_INTERVAL);
        }
    });
}
