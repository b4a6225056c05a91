//! Restores a backup into a node's data directory.

use std::path::Path;

use anyhow::Context as _;
use candor_ledger::digest::{ChainHash, sha3_256};
use candor_ledger::policy::Policy;
use candor_node::cluster::redo::Redo;
use candor_node::cluster::restore::Restore;
use candor_node::env::real::RealEnv;
use candor_storage::Storage;

use super::holds::held_values;
use super::later_entries::{LaterEntries, Source};
use super::manifest::{lines, notes};
use super::verify::BackupAudit;
use super::{Summary, load_manifest};
use crate::human::Count;

/// The result of [`restore`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Restored {
    /// The backup.
    pub backup: Summary,
    /// The number of outputs that were restored.
    pub outputs: u64,
    /// The number of later erasures and revocations that the node reapplies when it starts.
    pub entries_to_reapply: usize,
    /// The losses that the operator must know of before starting the node.
    pub warnings: Vec<String>,
}

/// Restores a backup into a node's new data directory. The erasures and revocations made after the
/// backup are taken from `reapply_from`: data directories, exports or newer backups.
///
/// Data is audited as it is written, and the directory becomes valid only when the audit completes.
pub async fn restore(
    storage: &Storage,
    policy: &Policy,
    folder: &Path,
    reapply_from: &[String],
    progress: impl Fn(u64, u64) + Sync,
) -> anyhow::Result<Restored> {
    let manifest = load_manifest(storage).await?;
    let mut sources = Vec::new();
    for name in reapply_from {
        sources.push(Source::open(name).await?);
    }
    let name = folder.display();
    let context = || format!("`{name}`");
    let env = RealEnv::open(folder).with_context(context)?;
    let mut node = Restore::begin(env).with_context(context)?;
    let mut audit = BackupAudit::new(policy, storage, &manifest, &progress);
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
        audit.stored(storage, &manifest, entries).await?;
        let mut later = LaterEntries::after(genesis.unwrap_or_default(), head, manifest.size);
        for source in &sources {
            later.read(source).await?;
        }
        let redo = later.redo();
        let on_hold = held_values(storage, &manifest, &redo, &later.erased).await?;
        later.erased.retain(|name| !on_hold.contains(name));
        let mut skipped = 0;
        let value = |tenant: &str, value: &[u8]| {
            if later.erased.contains(&(tenant.to_owned(), sha3_256(value))) {
                skipped += 1;
                return Ok(());
            }
            Ok(node.value(tenant, value)?)
        };
        let outputs = audit.values(storage, &manifest, value).await? - skipped;
        for file in &manifest.checkpoints {
            node.checkpoints(&notes(&file.load(storage).await?)?)?;
        }
        let report = audit.finish().await?;
        node.redo(&redo)?;
        node.finish()?;
        anyhow::Ok(Restored {
            backup: Summary::of(&manifest, &report),
            outputs,
            entries_to_reapply: redo.entries.len(),
            warnings: warnings(&redo, later.unseen(), on_hold.len()),
        })
    };
    written.await.with_context(|| {
        format!("the restore into `{name}` is incomplete and unusable: delete the directory")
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
