//! The hidden server that a client starts, and that ends with the last one.

use std::fs::{self, File};
use std::io;
use std::os::fd::RawFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use candor_client::Client;
use candor_client::internal::{ClientExt as _, DirectoryLock, FlushProgress, LedgerDirectory};
use candor_gateway::{Backlog, Journal, Settings};
use candor_macros::compiled_once;
use candor_runtime::stop_signal;
use candor_services::anchor::Destination;

use super::node::{self, Node};
use super::writing::{self, Mode};
use super::{backup, layout, locks, original, prepare};

/// A start empties a log that has grown beyond this.
const LOG_LEN_MAX: u64 = 1 << 20;

/// Closes the sockets, pipes and locks of the program that started this process, which it may
/// outlive. Call it before anything opens a file or starts a thread.
pub fn close_inherited_descriptors() {
    let entries = fs::read_dir("/dev/fd").into_iter().flatten().flatten();
    let descriptors: Vec<RawFd> = entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect();
    for descriptor in descriptors.into_iter().filter(|descriptor| *descriptor > 2) {
        // That of the list itself is closed already.
        let _ = nix::unistd::close(descriptor);
    }
}

/// Runs the node and the anchor for as long as some client has the ledger open. Returns at once if
/// another process serves it. `log_to` gets the file for this process's log.
pub async fn run_on_demand(directory: &Path, log_to: impl FnOnce(File)) -> anyhow::Result<()> {
    // The client has created it. If it is gone again, nobody wants a new ledger there.
    if !LedgerDirectory::exists(directory) {
        return Ok(());
    }
    let directory = Arc::new(LedgerDirectory::open(directory)?);
    if !locks::hold_until_exit(&directory, DirectoryLock::Server, Duration::ZERO).await? {
        return Ok(());
    }

    prepare(&directory)?;
    log_to(open_log()?);
    let services = async |node: &Node| {
        let serving = Box::pin(serve(&directory, node));
        // A short run does not wait for a disk.
        let mut destination = backup::destination(None)?;
        if let Destination::Remembered(location) = &destination
            && let Some(problem) = backup::loss(location).await
        {
            destination = Destination::Unusable(problem);
        }
        writing::with_anchor(node, destination, Mode::OnDemand, serving).await
    };
    // The client that reads standard error may be gone by now.
    Box::pin(node::run_during(services))
        .await
        .inspect_err(|error| tracing::error!("{error:#}"))?;

    let is_temporary = directory
        .path()
        .to_string_lossy()
        .contains("/candor-read-only-");
    if is_temporary && Path::new(LedgerDirectory::READ_ONLY).exists() {
        delete(directory.path())?;
    }
    Ok(())
}

#[compiled_once]
async fn serve(directory: &LedgerDirectory, node: &Node) -> anyhow::Result<()> {
    let stop = stop_signal()?;
    if original::is_copy() {
        node.gate.mark_copy();
    }
    let is_writer = node.gate.is_open() || writing::has_unfinished_work();
    if is_writer {
        node.gate.wake();
        writing::decide(node).await?;
    }

    let first_write = async {
        if !is_writer {
            writing::decide(node).await?;
        }
        std::future::pending().await
    };
    if let Err(error) = name_stopped_gateway().await {
        tracing::warn!("cannot check the gateway's journal: {error:#}");
    }
    let ready = locks::announce_ready(directory).await?;
    tokio::select! {
        unneeded = locks::wait_until_unneeded(directory, &ready) => unneeded,
        failure = first_write => failure,
        () = stop => Ok(()),
    }
}

/// No gateway runs here, so the calls that a killed `candor serve` has left wait for its next start.
/// One poll in its place makes exports, holds and erasures say so.
async fn name_stopped_gateway() -> anyhow::Result<()> {
    let config = Path::new(layout::GATEWAY_CONFIG);
    if !config.exists() {
        return Ok(());
    }
    let backlog = Journal::read_backlog(&Settings::read(config)?.folder).unwrap_or_default();
    if backlog == Backlog::default() {
        return Ok(());
    }

    // A node does not keep a poll waiting that is behind.
    let progress = FlushProgress {
        gateway: "candor-serve".to_owned(),
        known: 1,
        ..FlushProgress::default()
    };
    let client = Client::from_config(Path::new(layout::GATEWAY_CLIENT))?;
    client.poll_flush(0, progress).await?;
    Ok(())
}

fn open_log() -> anyhow::Result<File> {
    let log = File::options()
        .create(true)
        .append(true)
        .open(layout::LOG)?;
    if log.metadata()?.len() > LOG_LEN_MAX {
        log.set_len(0)?;
    }
    Ok(log)
}

/// Deletes the hidden names last, because the process ends once its locks are gone.
fn delete(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        } else if !entry.file_name().to_string_lossy().starts_with('.') {
            fs::remove_dir_all(entry.path())?;
        }
    }
    fs::remove_dir_all(directory)
}
