//! `candor backup restore`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use candor_ledger::digest::{ChainHash, sha3_256};
use candor_node::cluster::redo::Redo;
use candor_node::cluster::restore::Restore;
use candor_node::env::real::RealEnv;
use candor_storage::Storage;
use clap::Args;
use serde_json::json;

use super::holds::held_values;
use super::later_entries::{LaterEntries, Source};
use super::manifest::{lines, notes};
use super::verify::BackupAudit;
use super::{TrustArgs, load_manifest, missing_note};
use crate::common::output::{Count, Output, progress_bar};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Backup directory or `s3://bucket/prefix`.
    #[arg(long, value_name = "LOCATION")]
    from: String,
    /// New data directory for the node. It must be empty, except for the log keys.
    #[arg(long, value_name = "DIR")]
    folder: PathBuf,
    /// Reapply the erasures and revocations made after the backup, before the node serves. SOURCE
    /// is a surviving node's data directory, an export or a newer backup. Repeatable.
    #[arg(long, alias = "later", value_name = "SOURCE")]
    reapply_from: Vec<String>,
    #[command(flatten)]
    trust: TrustArgs,
}

/// Restores in a single pass: data is audited as it is written, and the directory becomes valid
/// only when the audit completes.
pub(super) async fn restore(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let (policy, storage) = (args.trust.policy()?, Storage::open(&args.from, false)?);
    let manifest = load_manifest(&storage).await?;
    let mut sources = Vec::new();
    for name in &args.reapply_from {
        sources.push(Source::open(name).await?);
    }
    let folder = args.folder.display();
    let context = || format!("`{folder}`");
    let env = RealEnv::open(&args.folder).with_context(context)?;
    let mut node = Restore::begin(env).with_context(context)?;
    let progress = progress_bar(manifest.size, "entries");
    let checkpoints = manifest.checkpoints.clone();
    let mut audit = BackupAudit::new(&policy, &storage, checkpoints, &progress);
    let written = async {
        let (mut genesis, mut head) = (None, ChainHash::EMPTY);
        let entries = |file: &[u8]| {
            let lines: Vec<_> = lines(file).collect();
            genesis = genesis
                .take()
                .or_else(|| lines.first().map(|line| line.to_vec()));
            head = lines.last().map_or(head, |line| ChainHash::of(line));
            Ok(node.entries(&lines)?)
        };
        audit.stored(&storage, &manifest, entries).await?;
        let mut later = LaterEntries::after(genesis.unwrap_or_default(), head, manifest.size);
        for source in &sources {
            later.read(source).await?;
        }
        let redo = later.redo();
        let on_hold = held_values(&storage, &manifest, &redo, &later.erased).await?;
        later.erased.retain(|name| !on_hold.contains(name));
        let mut skipped = 0;
        let value = |tenant: &str, value: &[u8]| {
            if later.erased.contains(&(tenant.to_owned(), sha3_256(value))) {
                skipped += 1;
                return Ok(());
            }
            Ok(node.value(tenant, value)?)
        };
        let outputs = audit.values(&storage, &manifest, value).await? - skipped;
        for file in &manifest.checkpoints {
            node.checkpoints(&notes(&file.load(&storage).await?)?)?;
        }
        audit.finish().await?;
        node.redo(&redo)?;
        node.finish()?;
        anyhow::Ok((outputs, redo, later.unseen(), on_hold.len()))
    };
    let (outputs, redo, unseen, held) = written.await.with_context(|| {
        format!("the restore into `{folder}` is incomplete and unusable: delete the directory")
    })?;
    progress.finish_and_clear();
    let warnings = warnings(&redo, unseen, held);
    for warning in &warnings {
        eprintln!("warning: {warning}");
    }
    let missing = manifest.missing.len();
    let fields = json!({
        "entries": manifest.size,
        "outputs": outputs,
        "missing_outputs": missing,
        "later_entries_to_repeat": redo.entries.len(),
        "warnings": warnings,
    });
    output.print(fields, || {
        let (entries, outputs) = (Count(manifest.size), Count(outputs));
        format!("proved and restored to `{folder}`; entries: {entries}; outputs: {outputs}")
            + &missing_note(missing)
            + &match redo.entries.len() {
                0 => String::new(),
                count => {
                    format!("\nlater erasures and revocations to reapply at startup: {count}")
                }
            }
    })
}

/// Returns the warnings that the operator must see before starting the node.
fn warnings(redo: &Redo, unseen: u64, held: usize) -> Vec<String> {
    const ROLLBACK: &str = "auditors and clients that hold a later checkpoint will see a rollback";
    const UNDONE: &str = "erased contents, revoked results and revoked tokens can come back";
    let size = Count(redo.backup_size);
    let Some(later_size) = redo.later_size else {
        return vec![
            format!(
                "no `--reapply-from` source was given, so the entries after the first {size} are unknown: \
                 {UNDONE}"
            ),
            format!("if the ledger had more than {size} entries, {ROLLBACK}"),
        ];
    };
    let mut warnings = vec![match later_size.saturating_sub(redo.backup_size) {
        0 => format!(
            "no source is newer than the backup; if the ledger had more entries, {UNDONE}, and \
             {ROLLBACK}"
        ),
        lost => format!("at least {} entries are lost: {ROLLBACK}", Count(lost)),
    }];
    if unseen > 0 {
        let unseen = Count(unseen);
        warnings.push(format!(
            "no source contains {unseen} of the later entries: {UNDONE}"
        ));
    }
    if held > 0 {
        warnings.push(format!(
            "values that were erased later, but are restored because of a legal hold: {held}"
        ));
    }
    warnings
}
