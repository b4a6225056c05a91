//! `candor dev`: a local cluster of real processes, with a demo.

use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;

use candor_gateway::Price;
use candor_local::dev::{Dev, Interrupted, Options, Reporter};
use clap::Args;

use crate::common::log::{log_file, standard_error, start_log_to};
use crate::common::output::{progress_bar, write_line};
use crate::common::{error, session};
use crate::gateway::Cache;

/// Exit status after Ctrl-C during the demo: 128 + SIGINT, as in shells.
const INTERRUPTED: u8 = 130;

/// Run a local cluster with a built-in demo.
///
/// Creates or reopens a directory with the nodes' data, keys, tokens, a trust policy and a client
/// configuration, and starts each node as a separate process on localhost. It also runs
/// `candor ops anchor` with its index, and a watcher that replays the ledger and cosigns its heads.
///
/// The demo records a decision and a conversation in the tenant `demo`, serves a repeat from the
/// cache, kills the leader, finds a violation, verifies a report offline, catches forgeries, and
/// erases the customer's data. The command fails if any step has an unexpected result.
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
    /// Number of nodes in a new cluster, from 3 to 7, or 1 with --no-demo. Default: 3.
    #[arg(long, value_parser = parse_node_count, value_name = "N")]
    nodes: Option<u16>,
    /// Base port of a new cluster. Each node uses three of the ports above it. Default: 7400.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    base_port: Option<u16>,
    /// Exit after the demo instead of serving.
    #[arg(long)]
    exit: bool,
    /// Also print the demo's measurements, and the auditor's commands and verdicts.
    #[arg(long, conflicts_with = "no_demo")]
    verbose: bool,
    /// Skip the demo and serve immediately. A new cluster then has an empty cache.
    #[arg(long, conflicts_with_all = ["exit", "price_in"])]
    no_demo: bool,
    /// Also run a gateway, in front of a mock model that replays recorded responses.
    #[arg(long, conflicts_with = "exit")]
    gateway: bool,
    /// Use this upstream instead of the mock model, such as `http://127.0.0.1:11434/v1`.
    #[arg(long, value_name = "URL", requires = "gateway")]
    upstream: Option<String>,
    /// Which calls the gateway may serve from the cache. Default: all for the mock model, and
    /// otherwise none.
    #[arg(long, value_enum, value_name = "MODE", requires = "gateway")]
    cache: Option<Cache>,
    /// The gateway stores requests and responses as encrypted, erasable contents, unless you pass
    /// `--store-content=false`.
    #[arg(long, requires = "gateway", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    store_content: Option<bool>,
    /// Also run `candor-console`, the web interface for browsing records and running SQL queries.
    #[arg(long, conflicts_with = "exit")]
    console: bool,
    /// Load the sample data: a synthetic year of a lender and a support assistant. This is the
    /// default with --console, unless --no-demo is given. Only a new cluster can have it.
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
    fn options(&self) -> Options {
        let mut options = Options::default();
        options.dir.clone_from(&self.dir);
        options.fresh = self.fresh;
        options.nodes = self.nodes;
        options.base_port = self.base_port;

        options.demo = !self.no_demo;
        options.verbose = self.verbose;
        options.prices = self.price_in.zip(self.price_out);
        options.sample_data =
            self.sample_data || (self.console && !self.no_demo && !self.no_sample_data);

        options.serve = !self.exit;
        options.anchor = !self.no_anchor;
        options.console = self.console;
        options.gateway = self.gateway;
        options.upstream.clone_from(&self.upstream);
        options.cache = self.cache.map(Into::into);
        options.store_content = self.store_content;
        options
    }
}

fn parse_node_count(text: &str) -> Result<u16, &'static str> {
    match text.parse() {
        Ok(count @ (1 | 3..=7)) => Ok(count),
        _ => Err("expected 1, or 3 to 7"),
    }
}

/// Runs `candor dev`.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    if cfg!(debug_assertions) {
        eprintln!("note: this is a debug build; a release build is several times faster");
    }

    let options = arguments.options();
    let dev = Dev::prepare(&options, &Terminal)?;
    match session::block_on(async { Box::pin(dev.run(candor_runtime::stop_signal()?)).await }) {
        Err(error) if error.is::<Interrupted>() => Ok(ExitCode::from(INTERRUPTED)),
        outcome => outcome.map(|()| ExitCode::SUCCESS),
    }
}

struct Terminal;

impl Reporter for Terminal {
    fn result(&self, text: &str) -> anyhow::Result<()> {
        write_line(text.as_bytes())
    }

    fn notice(&self, text: &str) {
        eprintln!("{text}");
    }

    fn problem(&self, error: &anyhow::Error) {
        error::print(error);
    }

    fn progress(&self, label: &'static str, total: u64) -> Box<dyn Fn() + Send + Sync> {
        let bar = progress_bar(total, label);
        Box::new(move || bar.inc(1))
    }

    fn start_log(&self, anchor: Option<File>) {
        // The gateway warns of what its operator must choose. More would disturb the demo.
        let mut destinations = vec![standard_error("candor_gateway::gateway=warn")];
        destinations.extend(anchor.map(|file| log_file(file, "candor_services=info")));
        start_log_to(destinations);
    }
}
