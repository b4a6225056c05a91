//! `candor node`: one server process, and what it does offline.

use std::path::PathBuf;
use std::process::ExitCode;

use candor_node::process;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::common::output::{Count, Output};
use crate::common::session::block_on;

pub(crate) mod health;

/// Run one node of a cluster.
///
/// SIGTERM or SIGINT drains it and hands leadership over; a second signal ends it at once. SIGHUP has
/// it read its tokens and `log.filter` again. After a
/// crash start it again on the same folder: it cuts its files to the last marker and goes on.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Arguments {
    /// The node's configuration; `candor config example` prints one.
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// Stop also when standard input ends, so that no node outlives the program that started it.
    #[arg(long)]
    exit_with_stdin: bool,
    #[command(subcommand)]
    offline: Option<Offline>,
}

#[derive(Subcommand)]
enum Offline {
    Recover(RecoverArgs),
}

/// Have a stopped node go on as the only member: the majority is lost for good, or its folder was
/// restored.
///
/// Without `--alone` it changes nothing, and says what the node has and what would happen. Of several
/// nodes that are left, take the one whose Raft log ends last.
#[derive(Args)]
struct RecoverArgs {
    /// The node's configuration.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Do it. What the lost nodes recorded and this one does not have is lost, and they must never
    /// start again.
    #[arg(long)]
    alone: bool,
}

/// Runs a node until it is told to stop.
pub(crate) fn run(arguments: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    if let Some(Offline::Recover(args)) = &arguments.offline {
        return block_on(recover(args, output));
    }
    let config = arguments.config.as_deref().unwrap_or("".as_ref());
    process::run(config, arguments.exit_with_stdin)?;
    Ok(ExitCode::SUCCESS)
}

async fn recover(args: &RecoverArgs, output: Output) -> anyhow::Result<ExitCode> {
    let survivor = process::survivor(&args.config)?;
    let (size, (term, index)) = (survivor.size().0, survivor.last());
    let others: Vec<u64> = survivor.others().iter().map(|node| node.0).collect();
    if args.alone {
        survivor.go_on_alone().await?;
    }
    let fields = json!({
        "entries": size,
        "raft_log": { "term": term, "index": index },
        "others": others,
        "alone": args.alone,
    });
    output.print(fields, || {
        let names: Vec<_> = others.iter().map(ToString::to_string).collect();
        let names = match names.as_slice() {
            [] => "no other node".to_owned(),
            [one] => format!("node {one}"),
            more => format!("nodes {}", more.join(", ")),
        };
        let has = format!(
            "This node has {} entries; its Raft log ends at term {term}, index {index}.\n",
            Count(size)
        );
        has + &if args.alone {
            format!("It is the only member once it starts, and removes {names}: they must never start again.")
        } else {
            format!(
                "With `--alone` it goes on as the only member and removes {names}. What they recorded and \
                 this node does not have is lost then."
            )
        }
    })
}
