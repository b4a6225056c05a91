//! `candor serve`: one node, the anchor and the gateway in one process, with their files in one
//! directory.
//!
//! A server takes over its process: it changes the working directory, and keeps its locks until
//! the process ends. [`candor_client::LocalLedger`] is the clients' side.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use candor_client::{DirectoryLock, LedgerDirectory};
use candor_gateway::Settings;
use candor_runtime::stop_signal;
use candor_services::anchor::{self, Destination, DirectoryBackup};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

pub use self::handover::Handover;
use crate::dev::programs;

mod backup;
mod configs;
mod console;
mod credentials;
mod gateway;
mod handover;
mod layout;
mod locks;
mod node;

/// A start empties a log that has grown beyond this.
const LOG_LEN_MAX: u64 = 1 << 20;

/// The flags of `candor serve`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Options {
    pub directory: PathBuf,
    pub upstream: Option<String>,
    pub listen: Option<SocketAddr>,
    pub backup: Option<String>,
    pub as_administrator: bool,
}

/// The state of a server that has started.
#[derive(Debug)]
#[non_exhaustive]
pub struct Started {
    pub address: SocketAddr,
    pub gateway: Settings,
    pub has_console: bool,
    /// The location of `--backup`, from this start or an earlier one.
    pub backup: Option<String>,
}

/// Serves until SIGTERM or Ctrl-C, or until its terminal closes.
pub async fn run(options: &Options, on_start: impl FnOnce(Started)) -> anyhow::Result<()> {
    let routes = gateway::routes_for(options.upstream.as_deref())?;

    // These may be relative to the working directory, which is about to change.
    let directory = Arc::new(LedgerDirectory::open(&options.directory)?);
    let console = programs::find_installed("candor-console")?;
    let backup = options.backup.as_deref().map(backup::open).transpose()?;

    locks::take_over(&directory).await?;
    prepare(&directory)?;
    if options.as_administrator {
        credentials::let_administrator_sign_in()?;
    }

    let read_settings = || gateway::read_settings(&routes, options.listen);
    let gateway = read_settings()?;
    gateway::check_address(gateway.listen)?;
    gateway::list_for_doctor(&gateway)?;

    let services = async {
        let destination = backup::destination(backup)?;
        let backup = match &destination {
            Destination::Given(to) | Destination::Remembered(to) => Some(to.clone()),
            Destination::None | Destination::Unusable(_) => None,
        };
        let ready = locks::announce_ready(&directory).await?;

        // Dropping the set ends the console.
        let mut background = JoinSet::new();
        let console = console.map(|program| console::command(program, &gateway));
        let reload = || read_settings().map_err(|error| format!("{error:#}"));
        let serving =
            candor_gateway::serve_reloading(gateway.clone(), reload, stop_request()?, |address| {
                on_start(Started {
                    address,
                    gateway,
                    has_console: console.is_some(),
                    backup,
                });
                if let Some(command) = console {
                    background.spawn(console::run(command));
                }
            });
        let serving = async {
            serving.await?;
            // A client that comes during the last copy waits for the next server.
            Ok(ready.unlock()?)
        };
        let is_on_demand = false;
        with_anchor(destination, is_on_demand, serving).await
    };
    node::run_during(Box::pin(services)).await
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
    let services = async {
        let stop = stop_signal()?;
        let serving = async {
            let ready = locks::announce_ready(&directory).await?;
            tokio::select! {
                unneeded = locks::wait_until_unneeded(&directory, &ready) => unneeded,
                () = stop => Ok(()),
            }
        };
        let is_on_demand = true;
        with_anchor(backup::destination(None)?, is_on_demand, serving).await
    };

    // The client that reads standard error may be gone by now.
    node::run_during(Box::pin(services))
        .await
        .inspect_err(|error| tracing::error!("{error:#}"))
}

/// Enters the directory, and writes the files that it lacks.
fn prepare(directory: &Arc<LedgerDirectory>) -> anyhow::Result<()> {
    // Relative paths stay with this directory, even if another takes its name.
    std::env::set_current_dir(directory.path())?;
    locks::exit_when_moved(Arc::clone(directory));

    handover::refuse_if_moved()?;
    credentials::create_missing()?;
    configs::write()
}

/// Resolves on SIGTERM or Ctrl-C, or when the terminal closes. Any other SIGHUP is for the gateway.
fn stop_request() -> io::Result<impl Future<Output = ()>> {
    let has_terminal = || io::stdin().is_terminal() || io::stderr().is_terminal();
    let is_interactive = has_terminal();
    let mut hangup = signal(SignalKind::hangup())?;
    let terminal_closed = async move {
        loop {
            hangup.recv().await;
            if is_interactive && !has_terminal() {
                return;
            }
        }
    };

    let stop = stop_signal()?;
    Ok(async move {
        tokio::select! {
            () = stop => {}
            () = terminal_closed => {}
        }
    })
}

/// Runs the anchor during `serving`, and until the backup has what that recorded.
async fn with_anchor(
    destination: Destination,
    is_on_demand: bool,
    serving: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let backup = DirectoryBackup {
        destination,
        client: layout::OPERATOR_CLIENT.into(),
        problem_file: LedgerDirectory::BACKUP_PROBLEM.into(),
        is_on_demand,
    };

    // The anchor reads its configuration first, so that a client sees an error in it.
    let mut served = Ok(());
    let stop = Box::pin(async { served = serving.await });
    Box::pin(anchor::run_directory(
        Path::new(layout::ANCHOR_CONFIG),
        &backup,
        stop,
    ))
    .await?;
    served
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
