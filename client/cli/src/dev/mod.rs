//! `candor dev`: a local cluster of real processes, with a five-step demo.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use candor_gateway::Price;
use candor_local::Cluster;
use clap::Args;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use crate::common::error;
use crate::common::session;

mod auditor;
mod console;
mod demo;
mod directory;
mod gateway;
mod load;
mod outside;
mod programs;
mod rewrite;
mod sample;
mod summary;
mod supervisor;
mod tamper;

use auditor::Auditor;
use directory::{DevDirectory, RequestedLayout};
use outside::Outside;
use supervisor::{supervise_all, with_log_tail};

/// Exit status after Ctrl-C during the demo: 128 + SIGINT, as in shells.
const INTERRUPTED: u8 = 130;
/// Time for a node to shut down, which includes transferring leadership and writing its marker.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough clients to fill commit groups, and few enough for two cores.
const WORKERS: NonZeroUsize = NonZeroUsize::new(16).expect("invariant: 16 is not zero");

/// Run a local cluster with a built-in demo.
///
/// Creates or reopens a directory with the nodes' data, keys, tokens, a trust policy and a client
/// configuration, and starts each node as a separate process on localhost. It also runs
/// `candor anchor` with its index, and a watcher that replays the ledger and cosigns its heads.
///
/// The demo has five steps, with measured timings: (1) replay a trace of real inferences through
/// the cache; (2) kill the leader with SIGKILL under load; (3) change one byte in a copy of the
/// ledger, which the auditor detects; (4) verify the original evidence using only public keys; (5)
/// rewrite a record and sign the ledger again with the cluster's keys, which a watcher detects. The
/// command fails if any step has an unexpected result.
///
/// The cluster then serves until Ctrl-C and restarts any node that exits. To try that, run `kill -9
/// $(cat .candor-dev/node-1.pid)`.
#[derive(Args)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each bool is a command-line flag"
)]
#[command(after_help = "\
Examples:
  candor dev --exit
  candor dev --console
  candor dev --no-demo --gateway --console")]
pub(crate) struct Arguments {
    /// Directory for the cluster's files.
    #[arg(long, value_name = "DIR", default_value = ".candor-dev")]
    dir: PathBuf,
    /// Number of nodes in a new cluster, from 3 to 7. Default: 3.
    #[arg(long, value_parser = clap::value_parser!(u16).range(3..=7), value_name = "N")]
    nodes: Option<u16>,
    /// Base port of a new cluster. Each node uses three of the ports above it. Default: 7400.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    base_port: Option<u16>,
    /// Exit after the demo instead of serving.
    #[arg(long)]
    exit: bool,
    /// Skip the demo and serve immediately. A new cluster then has an empty cache.
    #[arg(long, conflicts_with_all = ["exit", "price_in"])]
    no_demo: bool,
    /// Also run a gateway, in front of a mock model that replays recorded responses.
    #[arg(long, conflicts_with = "exit")]
    gateway: bool,
    /// Use this upstream instead of the mock model, such as `http://127.0.0.1:11434/v1`.
    #[arg(long, value_name = "URL", requires = "gateway")]
    upstream: Option<String>,
    /// Also run `candor-console`, the web interface for browsing records and running SQL queries.
    #[arg(long, conflicts_with = "exit")]
    console: bool,
    /// Load the sample data: a synthetic year of a lender and a support assistant. This is the
    /// default with --console, unless --no-demo is given. It is loaded once, and never into a
    /// cluster that has data of your own.
    #[arg(long)]
    sample_data: bool,
    /// Do not load the sample data.
    #[arg(long, conflicts_with = "sample_data")]
    no_sample_data: bool,
    /// Run neither the anchor nor the watcher, so that no heads or index runs are recorded.
    #[arg(long)]
    no_anchor: bool,
    /// Delete the directory first and start over. Only a directory that `candor dev` created is
    /// ever deleted.
    #[arg(long)]
    fresh: bool,
    /// Price per million prompt tokens, in any currency. With --price-out, the demo reports the
    /// cost saved.
    #[arg(long, value_name = "PRICE", requires = "price_out")]
    price_in: Option<Price>,
    /// Price per million output tokens.
    #[arg(long, value_name = "PRICE", requires = "price_in")]
    price_out: Option<Price>,
}

impl Arguments {
    fn wants_sample(&self) -> bool {
        self.sample_data || (self.console && !self.no_demo && !self.no_sample_data)
    }
}

/// Runs `candor dev`.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    if cfg!(debug_assertions) {
        eprintln!("note: this is a debug build; a release build is several times faster");
    }
    let auditor = Auditor::new()?;
    let console = arguments.console.then(console::find).transpose()?;
    let requested = RequestedLayout {
        nodes: arguments.nodes,
        base_port: arguments.base_port,
    };
    let mut folder = DevDirectory::open(&arguments.dir, requested, arguments.fresh)?;
    let mut cluster = folder.cluster()?;
    outside::add_tokens(&folder)?;
    if arguments.wants_sample() {
        sample::add_tokens(&folder, &cluster)?;
    }
    session::block_on(async {
        let mut shutdown = ShutdownSignal::listen()?;
        let outcome = demo_and_serve(
            arguments,
            &mut folder,
            &mut cluster,
            (&auditor, console),
            &mut shutdown,
        )
        .await;
        if let Err(error) = cluster.stop_all_within(STOP_TIMEOUT).await {
            error::print(&error);
        }
        outcome
    })
}

/// Runs the demo and then serves. A signal during the demo is a failure; a signal while serving is
/// the normal way to exit.
async fn demo_and_serve(
    arguments: &Arguments,
    folder: &mut DevDirectory,
    cluster: &mut Cluster,
    (auditor, console): (&Auditor, Option<PathBuf>),
    shutdown: &mut ShutdownSignal,
) -> anyhow::Result<ExitCode> {
    tokio::select! {
        result = start_and_demo(arguments, folder, cluster, auditor) => result?,
        () = shutdown.received() => return Ok(ExitCode::from(INTERRUPTED)),
    }
    if arguments.exit {
        return Ok(ExitCode::SUCCESS);
    }
    let outside = if arguments.no_anchor {
        None
    } else {
        let outside = Outside::prepare(folder, cluster, auditor).await?;
        eprintln!("{}", outside.describe());
        Some(outside)
    };
    let outside = async {
        match outside {
            Some(outside) => outside.run().await,
            None => std::future::pending().await,
        }
    };
    let (stop_gateway, stopped) = oneshot::channel::<()>();
    let stopped = async move {
        // Nothing is ever sent: dropping the sender is the signal.
        let _ = stopped.await;
    };
    let gateway = async {
        if arguments.gateway {
            gateway::run(folder, arguments.upstream.as_deref(), stopped).await
        } else {
            stopped.await;
            Ok(())
        }
    };
    let console_task = async {
        match console {
            Some(program) => console::run(program, folder).await,
            None => std::future::pending().await,
        }
    };
    tokio::pin!(gateway);
    eprintln!(
        "serving; press Ctrl-C to stop. Nodes that exit are restarted; try: kill -9 $(cat \
             {})",
        folder.path("node-1.pid").display()
    );
    tokio::select! {
        error = supervise_all(cluster) => match error? {},
        error = outside => match error? {},
        result = &mut gateway => result?,
        result = console_task => result?,
        () = shutdown.received() => {
            drop(stop_gateway);
            gateway.await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A listener for Ctrl-C and SIGTERM. A signal that arrives between waits is not lost.
struct ShutdownSignal {
    interrupt: Signal,
    terminate: Signal,
}

impl ShutdownSignal {
    fn listen() -> anyhow::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    async fn received(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

async fn start_and_demo(
    arguments: &Arguments,
    folder: &mut DevDirectory,
    cluster: &mut Cluster,
    auditor: &Auditor,
) -> anyhow::Result<()> {
    cluster.start_all().await.map_err(with_log_tail)?;
    if !folder.is_initialized() {
        let id = cluster.bootstrap().await?;
        let nodes = cluster.nodes().count();
        eprintln!("initialized cluster {id} with {nodes} nodes");
        folder.add_privacy_settings()?;
        folder.mark_initialized()?;
    }
    // A reopened cluster must elect a leader first.
    cluster.leader().await?;
    if !arguments.no_demo {
        run_demo(arguments, folder, cluster, auditor).await?;
    }
    if arguments.wants_sample() {
        let loaded = sample::load(folder, cluster).await;
        loaded.context("cannot load the sample data: run the command again to resume")?;
    }
    Ok(())
}

async fn run_demo(
    arguments: &Arguments,
    folder: &DevDirectory,
    cluster: &mut Cluster,
    auditor: &Auditor,
) -> anyhow::Result<()> {
    let prices = arguments.price_in.zip(arguments.price_out);
    let mut demo = demo::Demo {
        folder,
        cluster,
        auditor,
    };
    let subject = demo.replay(prices).await.context("demo step 1")?;
    demo.kill_leader().await.context("demo step 2")?;
    demo.tamper(&subject).await.context("demo step 3")?;
    demo.verify(&subject).await.context("demo step 4")?;
    demo.rewrite().await.context("demo step 5")?;
    summary::print(folder, auditor, &subject, arguments.exit)
}
