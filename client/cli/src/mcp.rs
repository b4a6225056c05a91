//! `candor mcp`: runs a local MCP server and records its tool calls.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::ExitCode;

use candor_gateway::{Recording, StdioSettings, serve_stdio};
use clap::Args;

use crate::common::error::Usage;
use crate::common::log::start_log;
use crate::common::session::{Connection, block_on};

/// Shells report the death by a signal as this number plus the signal's.
const SIGNAL_STATUS_BASE: i32 = 128;

/// Run an MCP server over stdio, and record its tool calls.
///
/// In your MCP client's settings, put `candor mcp --` before the server's command. Messages pass
/// unchanged, and each tool call is journaled to disk before the server gets it. The exit status is
/// the server's. For a server with a URL, add an `[[mcp]]` table to the gateway's configuration.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor mcp --name files --config /etc/candor/client.toml -- mcp-server-filesystem /srv/docs")]
pub(crate) struct Arguments {
    /// Name of the server in records and mandates. Default: the file name of its program.
    #[arg(long)]
    name: Option<String>,
    /// Decision ID of all calls. Default: each call's trace ID, or else one ID for the session.
    #[arg(long, value_name = "ID")]
    decision: Option<String>,
    /// A person whom the calls concern, so that `candor erase --person` finds them. Repeatable.
    #[arg(long = "person", value_name = "NAME")]
    persons: Vec<String>,
    /// Arguments and results are stored as encrypted, erasable contents, unless you pass
    /// `--store-content=false`. Digests are recorded either way.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    store_content: Option<bool>,
    /// While the ledger is unavailable, forward calls and record them later instead of refusing them.
    #[arg(long)]
    best_effort: bool,
    /// Directory for the journals of calls that are not in the ledger yet. Default: `candor/mcp` in
    /// `$XDG_STATE_HOME` or `~/.local/state`.
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// The server's program and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(args: Arguments) -> anyhow::Result<ExitCode> {
    let folder = args.folder.or_else(default_folder).ok_or_else(|| {
        Usage("there is no home directory for the journal: pass `--folder DIR`".to_owned())
    })?;

    let mut command = args.command.into_iter();
    let program = command.next().unwrap_or_default();
    let mut settings = StdioSettings::new(program, command.collect(), folder);
    settings.name = args.name.unwrap_or(settings.name);
    settings.decision = args.decision;
    settings.persons = args.persons;
    settings.store_content = args.store_content;
    if args.best_effort {
        settings.recording = Recording::BestEffort;
    }
    settings.validate().map_err(Usage)?;

    start_log();
    let status = block_on(async {
        let stop = candor_runtime::stop_signal()?;
        Ok(serve_stdio(settings, args.connection.client()?, stop).await?)
    })?;

    let code = status
        .code()
        .or(status.signal().map(|signal| SIGNAL_STATUS_BASE + signal));
    let code = code.and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Returns `candor/mcp` in the user's state directory.
///
/// Clients start servers in any directory, so a relative default would scatter the journals.
fn default_folder() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let in_home = || Some(std::env::home_dir()?.join(".local/state"));
    let state = state.filter(|path| path.is_absolute()).or_else(in_home)?;
    Some(state.join("candor/mcp"))
}
