//! The cluster of `candor dev`: real processes, a demo, and the programs beside them.
//!
//! The current executable must be `candor`: nodes and the watcher are started from it.

use std::fs::File;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_gateway::{CacheMode, Price};
use candor_macros::compiled_once;
use tokio::sync::oneshot;

use crate::Cluster;

mod anchoring;
mod auditor;
mod console;
mod demo;
mod directory;
mod gateway;
pub(crate) mod programs;
mod sample;
mod supervisor;

use anchoring::Anchoring;
use auditor::Auditor;
use directory::{DevDirectory, RequestedLayout};
use sample::Sample;
use supervisor::{supervise_all, with_log_tail};

/// Time for a node to shut down, which includes transferring leadership and writing its marker.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough clients to fill commit groups, and few enough for two cores.
const WORKERS: NonZeroUsize = NonZeroUsize::new(16).expect("invariant: 16 is not zero");
const DEMO_NEEDS_THREE_NODES: &str = "the demo kills a node, so it needs three: pass --no-demo";

/// The options of a local cluster.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each bool is an independent choice"
)]
pub struct Options {
    /// The directory for the cluster's files.
    pub dir: PathBuf,
    /// The number of nodes in a new cluster. Default: 3.
    pub nodes: Option<u16>,
    /// The port after which the ports of a new cluster follow. Default: 7400.
    pub base_port: Option<u16>,
    /// Deletes the directory first, if it holds such a cluster.
    pub fresh: bool,
    /// Runs the demo.
    pub demo: bool,
    /// Adds the demo's measurements and commands to its results.
    pub verbose: bool,
    /// The prices of prompt and output tokens, with which the demo reports the cost saved.
    pub prices: Option<(Price, Price)>,
    /// Loads the sample data.
    pub sample_data: bool,
    /// Serves until stopped, instead of ending after the demo and the sample data.
    pub serve: bool,
    /// Runs the anchor and a watcher while serving, and for the demo's report.
    pub anchor: bool,
    /// Runs a gateway while serving.
    pub gateway: bool,
    /// The gateway's upstream. Default: a mock model.
    pub upstream: Option<String>,
    /// The calls that the gateway serves from the cache. Default: all.
    pub cache: Option<CacheMode>,
    /// Makes the gateway store requests and responses.
    pub store_content: Option<bool>,
    /// Runs the console while serving.
    pub console: bool,
}

/// The receiver of everything that a local cluster reports.
pub trait Reporter: Sync {
    /// Takes one or more lines of the demo's results, without the last line feed.
    fn result(&self, text: &str) -> anyhow::Result<()>;

    /// Takes a line about what is running.
    fn notice(&self, text: &str);

    /// Takes an error that does not stop the cluster.
    fn problem(&self, error: &anyhow::Error);

    /// Returns the callback for each of `total` steps. It is dropped after the last.
    fn progress(&self, label: &'static str, total: u64) -> Box<dyn Fn() + Send + Sync>;

    /// Starts the log of the services that run in this process. The anchor's goes to a file.
    fn start_log(&self, anchor: Option<File>);
}

/// An error message with the output of another program that explains it.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct DetailedError {
    /// The message.
    pub message: String,
    /// The other program's output.
    pub lines: Vec<String>,
}

/// The cluster was stopped before it began to serve.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
#[non_exhaustive]
pub struct Interrupted;

/// A local cluster whose files and programs are ready.
pub struct Dev<'a> {
    options: &'a Options,
    reporter: &'a dyn Reporter,
    folder: DevDirectory,
    cluster: Cluster,
    auditor: Auditor,
    console: Option<PathBuf>,
    sample: Option<Sample>,
}

impl<'a> Dev<'a> {
    /// Creates or reopens the directory. In a source checkout, it builds the console if needed.
    pub fn prepare(options: &'a Options, reporter: &'a dyn Reporter) -> anyhow::Result<Self> {
        let auditor = Auditor::new()?;
        let console = if options.console {
            Some(console::find(reporter)?)
        } else {
            None
        };

        // Before `--fresh` deletes anything.
        ensure!(
            !options.demo || options.nodes != Some(1),
            DEMO_NEEDS_THREE_NODES
        );

        let requested = RequestedLayout {
            nodes: options.nodes,
            base_port: options.base_port,
        };
        let folder = DevDirectory::open(&options.dir, requested, options.fresh)?;
        let cluster = folder.cluster()?;
        ensure!(
            !options.demo || cluster.nodes().count() > 1,
            DEMO_NEEDS_THREE_NODES
        );

        anchoring::add_tokens(&folder)?;
        if options.console || options.sample_data {
            console::add_token(&folder, &cluster)?;
        }
        if options.demo {
            demo::add_tokens(&folder)?;
        }
        let mut sample = None;
        if options.sample_data {
            sample = Sample::prepare(&folder, &cluster, reporter)?;
        }

        Ok(Self {
            options,
            reporter,
            folder,
            cluster,
            auditor,
            console,
            sample,
        })
    }

    /// Starts the nodes, runs the demo, serves until `stop` completes, and stops the nodes.
    ///
    /// # Errors
    /// Fails with [`Interrupted`] if `stop` completes before the cluster serves.
    pub async fn run(mut self, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
        let mut stop = pin!(stop);
        let mut outcome = tokio::select! {
            started = self.start() => started,
            () = &mut stop => Err(Interrupted.into()),
        };
        if outcome.is_ok() && self.options.serve {
            outcome = self.serve(stop).await;
        }

        if let Err(error) = self.cluster.stop_all_within(STOP_TIMEOUT).await {
            self.reporter.problem(&error);
        }
        outcome
    }

    /// Starts the nodes, initializes a new cluster, and loads the sample and runs the demo if
    /// requested.
    #[compiled_once]
    async fn start(&mut self) -> anyhow::Result<()> {
        self.cluster.start_all().await.map_err(with_log_tail)?;
        if !self.folder.is_initialized() {
            let id = self.cluster.bootstrap().await?;
            let nodes = self.cluster.nodes().count();
            let plural = if nodes == 1 { "" } else { "s" };
            self.reporter.notice(&format!(
                "initialized cluster {id} with {nodes} node{plural}"
            ));
            self.folder.add_tenant_key()?;
            if let Some(sample) = self.sample.take() {
                let loaded =
                    Box::pin(sample.load(&self.folder, &self.cluster, self.reporter)).await;
                loaded.context("cannot load the sample data")?;
            }
            self.folder.register_key().await?;
            self.folder.mark_initialized()?;
        }

        let anchor_log = self
            .options
            .anchor
            .then(|| anchoring::open_log(&self.folder));
        self.reporter.start_log(anchor_log.transpose()?);

        // A reopened cluster must elect a leader first.
        self.cluster.leader().await?;
        if self.options.demo {
            self.run_demo().await?;
        }
        Ok(())
    }

    async fn run_demo(&mut self) -> anyhow::Result<()> {
        let mut demo = demo::Demo {
            options: self.options,
            folder: &self.folder,
            cluster: &mut self.cluster,
            auditor: &self.auditor,
            reporter: self.reporter,
        };
        Box::pin(demo.run()).await
    }

    /// Runs the requested services beside the nodes, until `stop` completes or one of them ends.
    async fn serve(&mut self, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
        let options = self.options;
        let folder = &self.folder;
        let reporter = self.reporter;

        let mut anchoring = None;
        if options.anchor {
            let prepared = Anchoring::prepare(folder, &self.cluster, &self.auditor).await?;
            reporter.notice(&prepared.describe());
            anchoring = Some(prepared);
        }
        let anchoring = async {
            match anchoring {
                Some(anchoring) => anchoring.run(reporter).await,
                None => std::future::pending().await,
            }
        };

        let (stop_gateway, stopped) = oneshot::channel::<()>();
        let stopped = async move {
            // Nothing is ever sent: dropping the sender is the signal.
            let _ = stopped.await;
        };
        let mut gateway = pin!(async {
            if options.gateway {
                gateway::run(folder, options, stopped, reporter).await
            } else {
                stopped.await;
                Ok(())
            }
        });

        let console = async {
            match &self.console {
                Some(program) => console::run(program, folder, reporter).await,
                None => std::future::pending().await,
            }
        };

        reporter.notice(&format!(
            "serving; press Ctrl-C to stop. Nodes that exit are restarted; try: kill -9 $(cat {})",
            folder.path("node-1.pid").display()
        ));
        // The first two end only with an error, so their `match` has no arms.
        tokio::select! {
            error = supervise_all(&mut self.cluster, reporter) => match error? {},
            error = anchoring => match error? {},
            result = &mut gateway => result,
            result = console => result,
            () = stop => {
                drop(stop_gateway);
                gateway.await
            }
        }
    }
}
