//! `candor ops node`: runs a server process, or recovers a stopped node.

use std::path::PathBuf;
use std::process::ExitCode;

use candor_node::process;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::common::output::{Count, Output};
use crate::common::session::block_on;

pub(crate) mod health;

/// Run a cluster node.
///
/// SIGTERM or SIGINT drains the node and transfers leadership; a second signal stops it
/// immediately. SIGHUP reloads the token file and `log.filter`. After a crash, restart the node
/// with the same data directory: it truncates its files to the last durable marker and continues.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Arguments {
    /// Node configuration file. `candor ops config example` prints one.
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// Also stop when standard input closes, so that the node cannot outlive its parent process.
    #[arg(long)]
    exit_with_stdin: bool,
    #[command(subcommand)]
    offline: Option<Offline>,
}

#[derive(Subcommand)]
enum Offline {
    Recover(RecoverArgs),
}

/// Recover a stopped node as a single-node cluster, after quorum loss or a restore.
///
/// Without --force-new-cluster this is a dry run, which prints the node's state and what would
/// happen. If several nodes survive, recover the one whose Raft log is most up to date.
#[derive(Args)]
struct RecoverArgs {
    /// Node configuration file.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Make this node the only member. Entries that only the other nodes had are lost, and those
    /// nodes must never be started again.
    #[arg(long)]
    force_new_cluster: bool,
}

/// Runs `candor ops node`.
pub(crate) fn run(arguments: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    if let Some(Offline::Recover(args)) = &arguments.offline {
        return block_on(recover(args, output));
    }
    // clap requires `--config` unless there is a subcommand.
    let config = arguments.config.as_deref().unwrap_or("".as_ref());
    process::run(config, arguments.exit_with_stdin)?;
    Ok(ExitCode::SUCCESS)
}

async fn recover(args: &RecoverArgs, output: Output) -> anyhow::Result<ExitCode> {
    let survivor = process::open_survivor(&args.config)?;
    let size = survivor.size().0;
    let (term, index) = survivor.last();
    let others: Vec<u64> = survivor.others().iter().map(|node| node.0).collect();
    if args.force_new_cluster {
        survivor.force_new_cluster().await?;
    }

    let fields = json!({
        "entries": size,
        "raft_log": { "term": term, "index": index },
        "others": others,
        "alone": args.force_new_cluster,
    });
    output.print(fields, || {
        let names: Vec<_> = others.iter().map(ToString::to_string).collect();
        let names = match names.as_slice() {
            [] => "no other node".to_owned(),
            [name] => format!("node {name}"),
            several => format!("nodes {}", several.join(", ")),
        };

        let state = format!(
            "This node has {} entries; its Raft log ends at term {term}, index {index}.\n",
            Count(size)
        );
        let consequence = if args.force_new_cluster {
            format!(
                "When it starts, it becomes the only member and removes {names}. Never start a \
                 removed node again."
            )
        } else {
            format!(
                "Dry run. With `--force-new-cluster`, it becomes the only member and \
                     removes {names}. Entries that this node does not have are then lost."
            )
        };
        state + &consequence
    })
}
