//! `candor gateway`: a proxy that records calls to AI models.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use candor_gateway::{CacheMode, EXAMPLE, Journal, Settings};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;

use crate::common::error::Usage;
use crate::common::log::start_log;
use crate::common::output::{Lines, Output, write_data};
use crate::common::session::block_on;

/// Run a proxy that records model calls and serves repeats from the verified cache.
///
/// Set the `base_url` of your provider's client to `http://127.0.0.1:7480/v1`; no other
/// change is needed. Each call is numbered and journaled to disk before it is forwarded, and
/// reaches the ledger shortly after its response. List the calls with `candor record find --kind
/// inference`. SIGHUP reloads the configuration and its key files.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "\
Example:
  candor gateway --upstream https://api.openai.com/v1 --cache deterministic")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Gateway configuration file. Without one, the gateway has a single route to --upstream.
    #[arg(long, value_name = "FILE", conflicts_with = "upstream")]
    config: Option<PathBuf>,
    /// Base URL of the provider, such as `https://api.openai.com/v1`.
    #[arg(long, value_name = "URL")]
    upstream: Option<String>,
    /// Which calls may be served from the cache.
    #[arg(long, value_enum, default_value_t = Cache::Off, requires = "upstream", value_name = "MODE")]
    cache: Cache,
    /// Whether every route stores requests and responses, as encrypted, erasable contents.
    /// `--store-content=false` also covers MCP servers and telemetry. Default: as configured, or
    /// else true.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    store_content: Option<bool>,
    /// Address and port to listen on. Any address but loopback needs `[tls]` and `[auth]` in --config.
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<std::net::SocketAddr>,
    /// Directory for the journal of calls that are not in the ledger yet.
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    #[command(subcommand)]
    DeadLetters(crate::dead_letters::Command),
    /// Print an example configuration that documents every key and its default.
    Example,
    /// List calls without an outcome, and count those waiting to be written to the ledger.
    Status {
        /// Journal directory of the gateway.
        #[arg(default_value = "gateway", value_name = "DIR")]
        folder: PathBuf,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Cache {
    /// No calls.
    Off,
    /// Calls with temperature 0 or a seed, and embeddings.
    Deterministic,
    /// All calls that depend only on the request.
    All,
}

impl From<Cache> for CacheMode {
    fn from(cache: Cache) -> Self {
        match cache {
            Cache::Off => Self::Off,
            Cache::Deterministic => Self::Deterministic,
            Cache::All => Self::All,
        }
    }
}

pub(crate) fn run(args: Arguments, output: Output) -> anyhow::Result<ExitCode> {
    match args.command {
        Some(Command::DeadLetters(command)) => return crate::dead_letters::run(&command, output),
        Some(Command::Example) => {
            write_data(EXAMPLE.as_bytes())?;
            return Ok(ExitCode::SUCCESS);
        }
        Some(Command::Status { folder }) => return print_status(&folder, output),
        None => {}
    }

    let config = read_settings(&args)?;
    // The gateway reports a missing configuration itself.
    if let Ok(file) = candor_client::find_config(config.client.as_deref()) {
        // This refuses where two ledgers may be meant.
        candor_client::internal::owner::find_config(config.client.as_deref())?;
        crate::common::local_ledger::open_beside(&file)?;
    }

    let scheme = if config.tls.is_some() {
        "https"
    } else {
        "http"
    };

    start_log();
    block_on(async {
        let stop = candor_runtime::stop_signal()?;
        let on_ready =
            |address| eprintln!("gateway listening: set `base_url` to {scheme}://{address}/v1");
        let reload = || read_settings(&args).map_err(|error| format!("{error:#}"));
        Ok(candor_gateway::serve_reloading(config, reload, stop, on_ready).await?)
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Reads the configuration, and applies the options to it.
fn read_settings(args: &Arguments) -> anyhow::Result<Settings> {
    let mut config = match (&args.config, &args.upstream) {
        (Some(file), _) => Settings::read(file)?,
        (None, Some(upstream)) => Settings::for_upstream(upstream, args.cache.into()),
        (None, None) => {
            let message =
                "no upstream given: pass `--upstream https://api.openai.com/v1` or `--config FILE`";
            return Err(Usage(message.to_owned()).into());
        }
    };

    config.listen = args.listen.unwrap_or(config.listen);
    config.folder = args.folder.clone().unwrap_or(config.folder);
    if let Some(are_stored) = args.store_content {
        config.override_contents(are_stored);
    }
    Ok(config)
}

fn print_status(folder: &Path, output: Output) -> anyhow::Result<ExitCode> {
    let backlog =
        Journal::read_backlog(folder).with_context(|| format!("`{}`", folder.display()))?;
    let open_calls: Vec<_> = backlog
        .open
        .iter()
        .map(|(call, start)| {
            let start: serde_json::Value = serde_json::from_str(start).unwrap_or_default();
            (call, start)
        })
        .collect();

    let listed: Vec<_> = open_calls
        .iter()
        .map(|(call, start)| json!({ "call": call, "began": start }))
        .collect();
    let kept = Journal::kept_files(folder);
    let fields = json!({
        "without_outcome": listed,
        "waiting_for_the_ledger": backlog.waiting,
        "files_waiting_for_the_backup": kept,
    });

    output.print(fields, || {
        let mut text = Lines::default();
        for (call, start) in &open_calls {
            let field = |name: &str| {
                start
                    .get(name)
                    .and_then(serde_json::Value::as_str)
                    .unwrap_or("?")
            };
            let since = field("occurred");
            let operation = field("operation");
            let model = field("model");
            text.push(format_args!(
                "call {call}, started {since}: {operation} on model {model}, no outcome"
            ));
        }

        text.push(format_args!(
            "{} calls without an outcome, {} waiting to be written to the ledger",
            open_calls.len(),
            backlog.waiting
        ));
        if kept > 0 {
            text.push(format_args!(
                "{kept} files of recorded calls are kept until the backup has them"
            ));
        }
        text.into_text()
    })
}
