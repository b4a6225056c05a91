//! `candor backup restore`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use candor_ledger::digest::{ChainHash, sha3_256};
use candor_node::cluster::redo::Redo;
use candor_node::cluster::restore::Restore;
use candor_node::env::real::RealEnv;
use clap::Args;
use serde_json::json;

use super::later_entries::{Later, Source};
use super::manifest::{lines, notes};
use super::storage::Place;
use super::verify::Check;
use super::{Trust, backup_at, of_missing};
use crate::common::output::{Count, Output, bar};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The backup's folder, or `s3://bucket/prefix`.
    #[arg(long, value_name = "PLACE")]
    from: String,
    /// The node's new folder, empty but for the log's keys.
    #[arg(long)]
    folder: PathBuf,
    /// A surviving node's folder, an export or a newer backup. The erasures and revocations that it
    /// has after the backup are applied before the node serves. Repeat it for several sources.
    #[arg(long, value_name = "SOURCE")]
    later: Vec<String>,
    #[command(flatten)]
    trust: Trust,
}

/// Goes through the backup once: what is written was audited, and counts once the audit has ended.
pub(super) async fn restore(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let (policy, place) = (args.trust.policy()?, Place::open(&args.from, false)?);
    let manifest = backup_at(&place).await?;
    let mut sources = Vec::new();
    for name in &args.later {
        sources.push(Source::open(name).await?);
    }
    let folder = args.folder.display();
    let made = || format!("`{folder}`");
    let env = RealEnv::open(&args.folder).with_context(made)?;
    let mut node = Restore::begin(env).with_context(made)?;
    let progress = bar(manifest.size, "entries");
    let checkpoints = manifest.checkpoints.clone();
    let mut check = Check::new(&policy, &place, checkpoints, &progress);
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
        check.stored(&place, &manifest, entries).await?;
        let mut later = Later::after(genesis.unwrap_or_default(), head, manifest.size);
        for source in &sources {
            later.read(source).await?;
        }
        let mut left_out = 0;
        let value = |tenant: &str, value: &[u8]| {
            if later.erased.contains(&(tenant.to_owned(), sha3_256(value))) {
                left_out += 1;
                return Ok(());
            }
            Ok(node.value(tenant, value)?)
        };
        let outputs = check.values(&place, &manifest, value).await? - left_out;
        for file in &manifest.checkpoints {
            node.checkpoints(&notes(&file.load(&place).await?)?)?;
        }
        check.finish().await?;
        let redo = later.redo();
        node.redo(&redo)?;
        node.finish()?;
        anyhow::Ok((outputs, redo, later.unseen()))
    };
    let (outputs, redo, unseen) = written
        .await
        .with_context(|| format!("`{folder}` is half made and of no use: delete it"))?;
    progress.finish_and_clear();
    let warnings = warnings(&redo, unseen);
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
        format!("proved and written to `{folder}`; entries: {entries}; outputs: {outputs}")
            + &of_missing(missing)
            + &match redo.entries.len() {
                0 => String::new(),
                count => {
                    format!("\nlater erasures and revocations that the node applies first: {count}")
                }
            }
    })
}

/// What the operator must know before the node starts.
fn warnings(redo: &Redo, unseen: u64) -> Vec<String> {
    const ROLLBACK: &str = "auditors and clients that hold a later checkpoint will see a rollback";
    const COMES_BACK: &str =
        "contents that were erased, and results and tokens that were revoked, come back";
    let size = Count(redo.backup_size);
    let Some(later_size) = redo.later_size else {
        return vec![
            format!(
                "no `--later` source was given: after the backup's {size} entries, {COMES_BACK}"
            ),
            format!("if the ledger had more than {size} entries, {ROLLBACK}"),
        ];
    };
    let mut warnings = vec![match later_size.saturating_sub(redo.backup_size) {
        0 => format!(
            "no source goes beyond the backup: if the ledger did, {COMES_BACK}, and {ROLLBACK}"
        ),
        lost => format!(
            "the ledger loses {} or more entries: {ROLLBACK}",
            Count(lost)
        ),
    }];
    if unseen > 0 {
        let unseen = Count(unseen);
        warnings.push(format!(
            "no source shows {unseen} of the later entries: there, {COMES_BACK}"
        ));
    }
    warnings
}
