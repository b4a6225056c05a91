//! `candor serve`: Candor on one machine, in one process.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use candor_admin::init::quoted;
use candor_gateway::CacheMode;
use candor_local::serve::{self, Options, Started};
use clap::Args;
use serde_json::json;

use crate::common::error;
use crate::common::log::{log_file, standard_error, start_log_to};
use crate::common::output::{Lines, Output};
use crate::common::session::block_on;

/// Keeps the start's one screen in view. Raft warns of every call that a stop cancels.
const LOG_FILTER: &str = "warn,openraft=error";

/// Run Candor on this machine: a ledger in a directory, the gateway and the console.
///
/// The first start creates the directory and its keys. Prompts and responses are stored encrypted.
/// The console runs if `candor-console` is installed. Programs that open the
/// same directory share the ledger, and `candor ops init --from` grows it into a cluster.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor serve ledger
  candor serve ledger --upstream https://api.openai.com/v1 --cache --backup /mnt/backups/candor")]
pub(crate) struct Arguments {
    /// Directory of the ledger. Created if missing.
    #[arg(value_name = "DIR", default_value = candor_client::internal::owner::DEFAULT_DIRECTORY)]
    directory: PathBuf,
    /// Base URL of the model provider whose calls are recorded, such as `http://127.0.0.1:8080/v1`.
    #[arg(long, value_name = "URL")]
    upstream: Option<String>,
    /// Serve repeated calls to --upstream from the verified cache. Without a mode: `deterministic`.
    #[arg(
        long,
        value_enum,
        value_name = "MODE",
        num_args = 0..=1,
        default_missing_value = "deterministic",
        requires = "upstream"
    )]
    cache: Option<crate::gateway::Cache>,
    /// Address of the gateway. Any address but loopback needs `[tls]` and `[auth]` in
    /// `DIR/gateway.toml`. Default: 127.0.0.1:7480.
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Back up the records continuously to this directory or bucket, from now on.
    #[arg(long, value_name = "LOCATION")]
    backup: Option<String>,
    /// For a directory of release 0.3.0: from now on, the console's link signs in the administrator,
    /// and not the programs' actor `owner`. New directories do that anyway.
    #[arg(long)]
    as_administrator: bool,
    /// Serve only the programs that have the directory open, and exit after the last. SDKs pass this.
    #[arg(long, hide = true, conflicts_with_all = ["upstream", "listen", "backup"])]
    on_demand: bool,
}

pub(crate) fn run(arguments: Arguments, output: Output) -> anyhow::Result<ExitCode> {
    if arguments.on_demand {
        serve::close_inherited_descriptors();
        let log_to = |file| start_log_to(vec![log_file(file, LOG_FILTER)]);
        block_on(serve::run_on_demand(&arguments.directory, log_to))?;
        return Ok(ExitCode::SUCCESS);
    }

    let mut options = Options::default();
    options.directory = arguments.directory;
    options.upstream = arguments.upstream;
    options.cache = arguments.cache.map(Into::into).unwrap_or_default();
    options.listen = arguments.listen;
    options.backup = arguments.backup;
    options.as_administrator = arguments.as_administrator;

    start_log_to(vec![standard_error(LOG_FILTER)]);
    let on_start = |started| {
        let url = gateway_url(&started);
        let printed = output.print(json!({ "gateway": url }), || describe(&options, &started));
        if let Err(problem) = printed {
            error::print(&problem);
        }
    };
    block_on(serve::run(&options, on_start))
        .with_context(|| format!("cannot serve `{}`", options.directory.display()))?;
    Ok(ExitCode::SUCCESS)
}

fn gateway_url(started: &Started) -> String {
    candor_runtime::server::url_of(started.address, started.gateway.tls.is_some())
}

fn describe(options: &Options, started: &Started) -> String {
    let directory = options.directory.display().to_string();
    let path = |name| options.directory.join(name).display().to_string();
    let url = gateway_url(started);

    let mut text = Lines::default();
    text.push(format_args!(
        "Candor is serving `{directory}` on one node. Press Ctrl-C to stop.\n"
    ));
    let mut row = |label: &str, value: &str| text.push(format_args!("{label:12}{value}"));

    if let Some(route) = started.gateway.routes.first() {
        let prompts = if route.stores_content() {
            "stored encrypted"
        } else {
            "not stored"
        };
        let cache = if route.cache == CacheMode::Off {
            "off (`--cache` turns it on)"
        } else {
            "on"
        };
        row("models", &format!("export OPENAI_BASE_URL={url}/v1"));
        row(
            "",
            &format!("prompts are {prompts}, and the cache is {cache}"),
        );
        if started.gateway.auth.is_some() {
            row(
                "",
                "each call needs a token, as its API key or in `x-candor-token`",
            );
        }
        row(
            "headers",
            "send `x-candor-person: CUSTOMER` and `x-session-id: CHAT` with every call,",
        );
        row(
            "",
            "so that a report or an erasure finds all of a person's calls",
        );
    } else {
        row("models", "to record model calls, add `--upstream URL`");
    }

    row("Python", &format!("candor.open({})", json!(directory)));
    row(
        "JSON API",
        &format!(
            "{url}/candor/v1, with the bearer token in {}",
            path("token")
        ),
    );
    row(
        "search",
        &format!("candor record find --config {}", quoted(&directory)),
    );
    match options.backup.as_ref().or(started.backup.as_ref()) {
        _ if started.backup_problem.is_some() => row("backups", "FAILING: see the warning above"),
        Some(location) => {
            row("backups", &format!("continuously, to {location}"));
            row("keys", &describe_keys(&directory, started));
        }
        None => row("backups", "none: add `--backup LOCATION`"),
    }
    // An installed console prints this row itself, with its link.
    if !started.has_console {
        row(
            "console",
            "to read records in a browser, install `candor-console` (docs/start/install.md)",
        );
    }
    text.into_text()
}

fn describe_keys(directory: &str, started: &Started) -> String {
    if !started.has_recovery_key {
        format!(
            "not in the backup: run `candor backup key {}`",
            quoted(directory)
        )
    } else if started.holds_recovery_key {
        format!("move `{directory}/recovery.key` off this machine: no restore works without it")
    } else {
        "in the backup, under your recovery key".to_owned()
    }
}
