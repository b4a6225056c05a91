//! `candor ops keys rotate`: replaces the log keys of a running cluster.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use candor_admin::Cluster;
use candor_client::operator::messages::{GetKeysResponse, RotateKeysResponse};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::REASON_LEN_MAX;
use candor_ledger::signature::SigningKeys;
use candor_storage::wrapping::{DEFAULT_TIMEOUT, KeyCommand};
use clap::Args;
use serde_json::json;
use tokio::time::Instant;

use self::steps::{Member, Rotation, holds_retired_keys, is_in_ledger, newest_view, survey};
use super::wrapping::Wrapping;
use crate::cluster::ClusterFlags;
use crate::common::error::Usage;
use crate::common::output::{Lines, Output};
use crate::common::retry::retry;
use crate::common::session;

mod files;
mod steps;

/// Replace the log keys of a running cluster.
///
/// Installs the next keys on every node, records the change in the ledger, and waits until the nodes
/// have deleted the old keys. Writes continue, and existing trust policies stay valid. After an
/// interruption, or for a node that was down, run the same command again.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor ops keys rotate --current log.key --next log-2027.key
  candor ops keys rotate --current log.key --next log-2027.key --reason key-stolen --skip-node 3")]
pub(crate) struct RotateArgs {
    /// File with the log keys in force. Having them authorizes the rotation; an operator token alone
    /// does not. Optional if --next is already in force.
    #[arg(long, value_name = "FILE")]
    current: Option<PathBuf>,
    /// File with the new log keys. They are generated if it does not exist.
    #[arg(long, value_name = "FILE")]
    next: PathBuf,
    /// File with the passphrase of encrypted key files. A generated file is encrypted with it.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Program and arguments that unwrap both key files, as a JSON list. See `keys.unwrap_command` in
    /// the node configuration.
    #[arg(long, value_name = "LIST", value_parser = parse_key_command, conflicts_with = "passphrase_file")]
    unwrap_command: Option<KeyCommand>,
    /// Program and arguments that wrap a generated file, as a JSON list. They read it in base64.
    #[arg(long, value_name = "LIST", value_parser = parse_key_command, requires = "unwrap_command")]
    wrap_command: Option<KeyCommand>,
    /// Reason to record. It is permanent, and appears in all later evidence.
    #[arg(long, value_name = "TEXT", default_value = "scheduled rotation")]
    reason: String,
    /// Rotate without this node, which then cannot lead until it has the new keys. Repeatable.
    #[arg(long = "skip-node", value_name = "NODE_ID")]
    skipped: Vec<u64>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Runs `candor ops keys rotate`.
pub(super) fn run(args: &RotateArgs, output: Output) -> anyhow::Result<ExitCode> {
    if !(1..=REASON_LEN_MAX).contains(&args.reason.len()) {
        return Err(Usage(format!("`--reason` must have 1 to {REASON_LEN_MAX} bytes")).into());
    }

    let cluster = args.cluster.clone().resolve()?;
    session::block_on(async {
        let rotation = prepare(args, &cluster).await?;
        let deadline = Instant::now() + cluster.timeout;
        let rotated = retry(deadline, async || rotation.attempt().await)
            .await
            .context("the rotation stopped, and is safe to repeat")?;

        let members = rotation
            .wait_for_deletion()
            .await
            .context("the new keys are in force, but no node responds now")?;
        print_outcome(&rotation, rotated, &members, output)
    })
}

fn parse_key_command(text: &str) -> Result<KeyCommand, String> {
    let expected = r#"expected a JSON list, such as ["program", "argument"]"#;
    let arguments = serde_json::from_str(text).map_err(|_| expected)?;
    Ok(KeyCommand::new(arguments, ".".as_ref(), DEFAULT_TIMEOUT))
}

/// Reads the key files, and generates the next keys once it is clear that they can be used.
async fn prepare<'a>(args: &'a RotateArgs, cluster: &'a Cluster) -> anyhow::Result<Rotation<'a>> {
    let passphrase = args
        .passphrase_file
        .as_deref()
        .map(files::read_passphrase)
        .transpose()?;
    let passphrase = passphrase.as_deref().map(String::as_str);
    let wrapping = Wrapping {
        unwrap: args.unwrap_command.clone(),
        wrap: args.wrap_command.clone(),
        wrap_setting: "--wrap-command",
    };

    let read = |path| files::read(path, passphrase, &wrapping);
    let current = args.current.as_deref().map(read).transpose()?;
    let next = if args.next.try_exists()? {
        Some(read(&args.next)?)
    } else {
        None
    };

    let fetch_view = async || Ok(newest_view(&survey(cluster, &args.skipped).await?)?.clone());
    let view = retry(Instant::now() + cluster.timeout, fetch_view).await?;

    if let (Some(current), Some(next)) = (&current, &next) {
        ensure!(
            current.key_set() != next.key_set(),
            "`--current` and `--next` have the same keys: name a new file for `--next`"
        );
    }

    // A rotation that the ledger already records needs no authorization to finish.
    if !next.as_ref().is_some_and(|next| is_in_ledger(&view, next)) {
        require_in_force(args, current.as_ref(), &view)?;
    }
    let next = match next {
        Some(next) => next,
        None => files::create(&args.next, &view.origin, passphrase, &wrapping)?,
    };

    // Checked here too, so that the secret keys of another log are not sent to this one.
    let path = args.next.display();
    let origin = next.key_set().origin();
    ensure!(
        origin == view.origin,
        "`{path}` has keys for the log `{origin}`, but this log is `{}`",
        candor_ledger::escape::escaped(&view.origin)
    );

    Ok(Rotation {
        cluster,
        current,
        next,
        reason: &args.reason,
        skipped: &args.skipped,
    })
}

/// Fails unless `--current` has the keys that are in force.
fn require_in_force(
    args: &RotateArgs,
    current: Option<&SigningKeys>,
    view: &GetKeysResponse,
) -> anyhow::Result<()> {
    let Some((path, current)) = args.current.as_ref().zip(current) else {
        let error = "a new rotation requires `--current`, the file with the log keys in force";
        return Err(Usage(error.to_owned()).into());
    };

    let id = current.key_set().id();
    let newest = view.keysets.last();
    let in_force = &newest.context("the node reported no key set")?.keyset_id;
    ensure!(
        *in_force == id[..],
        "`{}` has key set {}, but sha3-256:{} is in force: pass its file as `--current`",
        path.display(),
        TaggedDigest::sha3(id),
        hex::encode(in_force)
    );
    Ok(())
}

/// The state of a node after the rotation: its name in JSON, and its description.
fn node_state(keys: Option<&GetKeysResponse>, next: &[u8; 32]) -> (&'static str, &'static str) {
    match keys {
        None => (
            "unreachable",
            "unreachable; run this command again when it is back",
        ),
        Some(view) if holds_retired_keys(view, next) => (
            "retired_keys_held",
            "has the new keys, but has not deleted the old ones yet; see its log",
        ),
        Some(view) if view.configured_keys_retired => (
            "retired_keys_configured",
            "has the new keys; replace the file that its `keys.log` names, then restart it",
        ),
        Some(_) => ("done", "has the new keys, and has deleted the old ones"),
    }
}

fn print_outcome(
    rotation: &Rotation<'_>,
    rotated: RotateKeysResponse,
    members: &[Member],
    output: Output,
) -> anyhow::Result<ExitCode> {
    const SKIPPED: (&str, &str) = (
        "skipped",
        "skipped; it cannot lead until you run this command again without `--skip-node`",
    );
    let next = rotation.next.key_set().id();
    let state = |member: &Member| {
        (
            member.node.node_id,
            node_state(member.keys.as_ref().ok(), &next),
        )
    };
    let skipped = rotation.skipped.iter().map(|node| (*node, SKIPPED));
    let mut nodes: Vec<_> = members.iter().map(state).chain(skipped).collect();
    nodes.sort_unstable();
    nodes.dedup();

    let keyset = TaggedDigest::sha3(next);
    let RotateKeysResponse { seq, handover_size } = rotated;
    let states = nodes
        .iter()
        .map(|(node, (state, _))| json!({ "node_id": node, "state": state }));
    let fields = json!({
        "keyset": hex::encode(next),
        "seq": seq,
        "handover_size": handover_size,
        "nodes": states.collect::<Vec<_>>(),
    });

    output.print(fields, || {
        let mut text = Lines::default();
        text.push(format_args!("key set {keyset} is in force (entry {seq})"));
        text.push(format_args!(
            "the previous set is retired after size {handover_size}"
        ));
        for (node, (_, description)) in &nodes {
            text.push(format_args!("node {node}: {description}"));
        }
        text.into_text()
    })
}
