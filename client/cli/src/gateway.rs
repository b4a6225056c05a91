//! `candor gateway`: a proxy that records the calls of programs to AI models.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use candor_gateway::{CacheMode, Config, EXAMPLE, Journal};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::common::error::Usage;
use crate::common::output::{Lines, Output, write_data};
use crate::common::session::block_on;

/// Record the calls of programs to AI models, and answer repeated ones from the verified cache.
///
/// Change the `base_url` of your `OpenAI` or Anthropic client to `http://127.0.0.1:7480/v1`, and nothing else. Each call
/// has a number on disk before it is forwarded, and is in the ledger soon after it was answered. `candor record find
/// --kind inference` lists them.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Its configuration. Without one it has a single route, to `--upstream`.
    #[arg(long, value_name = "FILE", conflicts_with = "upstream")]
    config: Option<PathBuf>,
    /// Where calls go, such as `https://api.openai.com/v1`.
    #[arg(long, value_name = "URL")]
    upstream: Option<String>,
    /// Which calls may be answered from the cache.
    #[arg(long, value_enum, default_value_t = Cache::Off, requires = "upstream")]
    cache: Cache,
    /// Address and port, on this machine.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<std::net::SocketAddr>,
    /// Where calls lie that the ledger does not hold yet.
    #[arg(long, value_name = "FOLDER")]
    folder: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    /// Print a configuration with every key, its default and what it does.
    Example,
    /// Say which calls have no outcome, and how many wait for the ledger.
    Status {
        /// The gateway's folder.
        #[arg(default_value = "gateway")]
        folder: PathBuf,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum Cache {
    /// None.
    Off,
    /// Those with temperature 0 or a seed.
    Deterministic,
    /// All that depend on nothing beyond the request.
    All,
}

pub(crate) fn run(args: Arguments, output: Output) -> anyhow::Result<ExitCode> {
    match args.command {
        Some(Command::Example) => {
            write_data(EXAMPLE.as_bytes(), false)?;
            return Ok(ExitCode::SUCCESS);
        }
        Some(Command::Status { folder }) => return status(&folder, output),
        None => {}
    }
    let mut config = match (args.config, args.upstream) {
        (Some(file), _) => Config::read(&file)?,
        (None, Some(upstream)) => {
            let cache = match args.cache {
                Cache::Off => CacheMode::Off,
                Cache::Deterministic => CacheMode::Deterministic,
                Cache::All => CacheMode::All,
            };
            Config::of_upstream(upstream, cache)
        }
        (None, None) => {
            let want =
                "say where calls go: `--upstream https://api.openai.com/v1`, or `--config FILE`";
            return Err(Usage(want.to_owned()).into());
        }
    };
    config.listen = args.listen.unwrap_or(config.listen);
    config.folder = args.folder.unwrap_or(config.folder);
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr);
    log.init();
    block_on(async {
        let (mut term, mut int) = (
            signal(SignalKind::terminate())?,
            signal(SignalKind::interrupt())?,
        );
        let stop = async move {
            tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
        };
        let ready =
            |address| eprintln!("the gateway listens: set `base_url` to http://{address}/v1");
        Ok(candor_gateway::serve(config, stop, ready).await?)
    })?;
    Ok(ExitCode::SUCCESS)
}

fn status(folder: &Path, output: Output) -> anyhow::Result<ExitCode> {
    let left = Journal::left_in(folder).with_context(|| format!("`{}`", folder.display()))?;
    let open = left.open.iter().map(|(call, what)| {
        let what: serde_json::Value = serde_json::from_str(what).unwrap_or_default();
        (call, what)
    });
    let open: Vec<_> = open.collect();
    let listed: Vec<_> = open
        .iter()
        .map(|(call, what)| json!({ "call": call, "began": what }))
        .collect();
    let fields = json!({ "without_outcome": listed, "waiting_for_the_ledger": left.waiting });
    output.print(fields, || {
        let mut text = Lines::default();
        for (call, what) in &open {
            let said = |name: &str| {
                what.get(name)
                    .and_then(serde_json::Value::as_str)
                    .unwrap_or("?")
            };
            let (since, operation, model) = (said("occurred"), said("operation"), said("model"));
            text.push(format_args!(
                "call {call}, since {since}: {operation} of model {model}, no outcome"
            ));
        }
        text.push(format_args!(
            "{} calls without an outcome, {} wait for the ledger",
            open.len(),
            left.waiting
        ));
        text.into_text()
    })
}
