//! `candor dev`: a local cluster of real processes, and four acts that show what it is for.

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
mod programs;
mod summary;
mod supervisor;
mod tamper;

use auditor::Auditor;
use directory::{DevFolder, Wanted};

use supervisor::{explained, keep_running};

/// Exit status after Ctrl-C in the middle of an act: 128 + SIGINT, as shells have it.
const INTERRUPTED: u8 = 130;
/// A node that was asked to stop may take this long: it hands leadership over and writes its marker.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough to keep groups full, few enough for two cores.
const WORKERS: NonZeroUsize = NonZeroUsize::new(16).expect("invariant: 16 is not zero");

/// Run a local cluster and see it work: cache, crash, tampering, verification.
///
/// Makes or reopens a folder with three nodes, keys, tokens, a trust policy and a client
/// configuration, and starts each node as a process of its own on loopback. Then four acts, every
/// timing of which is measured: a recorded trace of real inferences is replayed; the leader is
/// killed with SIGKILL under load; one byte of a copy of the ledger is changed and the auditor
/// names the entry; untouched evidence is verified with public keys alone. Afterwards the cluster
/// serves until Ctrl-C, and a node that dies is started again: try
/// `kill -9 $(cat .candor-dev/node-1.pid)`.
///
/// Ends with a failure when anything does not come out as it must.
#[derive(Args)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a flag that people type"
)]
pub(crate) struct Arguments {
    /// Where the cluster lies.
    #[arg(long, value_name = "FOLDER", default_value = ".candor-dev")]
    dir: PathBuf,
    /// Nodes of a new cluster; 3 if not given.
    #[arg(long, value_parser = clap::value_parser!(u16).range(3..=7))]
    nodes: Option<u16>,
    /// Ports of a new cluster follow this one, three for each node; 7400 if not given.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    base_port: Option<u16>,
    /// End after the acts instead of serving.
    #[arg(long)]
    exit: bool,
    /// Skip the demo and serve at once. A new cluster then has an empty cache.
    #[arg(long, conflicts_with_all = ["exit", "price_in"])]
    no_demo: bool,
    /// Also run a gateway, as `candor gateway` does, with a model that repeats recorded answers behind it.
    #[arg(long, conflicts_with = "exit")]
    gateway: bool,
    /// The model behind the gateway, such as `http://127.0.0.1:11434/v1`.
    #[arg(long, value_name = "URL", requires = "gateway")]
    upstream: Option<String>,
    /// Also run `candor-console`: pages about what the cluster records, and questions in SQL.
    #[arg(long, conflicts_with = "exit")]
    console: bool,
    /// Start over: delete the folder first, if `candor dev` made it, and nothing else ever.
    #[arg(long)]
    fresh: bool,
    /// Price of a million prompt tokens, in any currency; with --price-out act 1 counts money.
    #[arg(long, value_name = "PRICE", requires = "price_out")]
    price_in: Option<Price>,
    /// Price of a million output tokens.
    #[arg(long, value_name = "PRICE", requires = "price_in")]
    price_out: Option<Price>,
}

/// Runs the cluster and the acts.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    if cfg!(debug_assertions) {
        eprintln!("this is a debug build: a release build is several times faster");
    }
    let auditor = Auditor::new()?;
    let console = arguments.console.then(console::find).transpose()?;
    let wanted = Wanted {
        nodes: arguments.nodes,
        base_port: arguments.base_port,
    };
    let mut folder = DevFolder::open(&arguments.dir, wanted, arguments.fresh)?;
    let mut cluster = folder.cluster()?;
    session::block_on(async {
        let mut stop = Stop::listen()?;
        let outcome = phases(
            arguments,
            &mut folder,
            &mut cluster,
            (&auditor, console),
            &mut stop,
        )
        .await;
        if let Err(problem) = cluster.stop_all_within(STOP_TIMEOUT).await {
            error::say(&problem);
        }
        outcome
    })
}

/// The acts, then serving. To be stopped in the middle of an act is no success; while it serves it
/// is how it ends.
async fn phases(
    arguments: &Arguments,
    folder: &mut DevFolder,
    cluster: &mut Cluster,
    (auditor, console): (&Auditor, Option<PathBuf>),
    stop: &mut Stop,
) -> anyhow::Result<ExitCode> {
    tokio::select! {
        shown = show(arguments, folder, cluster, auditor) => shown?,
        () = stop.asked() => return Ok(ExitCode::from(INTERRUPTED)),
    }
    if arguments.exit {
        return Ok(ExitCode::SUCCESS);
    }
    let (stop_gateway, stopped) = oneshot::channel::<()>();
    let stopped = async move {
        // It is never told: its sender is dropped.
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
    let pages = async {
        match console {
            Some(program) => console::run(program, folder).await,
            None => std::future::pending().await,
        }
    };
    tokio::pin!(gateway);
    eprintln!(
        "serving; Ctrl-C ends it. Nodes that die are started again: kill -9 $(cat {})",
        folder.path("node-1.pid").display()
    );
    tokio::select! {
        problem = keep_running(cluster) => match problem? {},
        ended = &mut gateway => ended?,
        ended = pages => ended?,
        () = stop.asked() => {
            drop(stop_gateway);
            gateway.await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Ctrl-C and SIGTERM. What arrives while nobody waits is kept.
struct Stop {
    interrupt: Signal,
    terminate: Signal,
}

impl Stop {
    fn listen() -> anyhow::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    async fn asked(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

async fn show(
    arguments: &Arguments,
    folder: &mut DevFolder,
    cluster: &mut Cluster,
    auditor: &Auditor,
) -> anyhow::Result<()> {
    cluster.start_all().await.map_err(explained)?;
    if !folder.is_founded() {
        let id = cluster.found().await?;
        let nodes = cluster.nodes().count();
        eprintln!("founded cluster {id} with {nodes} nodes");
        folder.finish()?;
    }
    // A reopened cluster has to elect first.
    cluster.leader().await?;
    if arguments.no_demo {
        return Ok(());
    }
    let prices = arguments.price_in.zip(arguments.price_out);
    let mut stage = demo::Stage {
        folder,
        cluster,
        auditor,
    };
    let subject = stage.replay(prices).await.context("act 1")?;
    stage.kill_leader().await.context("act 2")?;
    stage.tamper(&subject).await.context("act 3")?;
    stage.verify(&subject).await.context("act 4")?;
    summary::print(folder, auditor, &subject, arguments.exit)
}
