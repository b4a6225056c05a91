//! Checks that a cluster's ledger continues a backup.

use candor_client::Source;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::note::Note;
use candor_ledger::recovery::DRILL_ACTOR;

use super::checkpoints::ParsedCheckpoint;
use super::damage::catch_damage;
use super::location::Location;
use super::manifest::Manifest;
use super::published::ManifestState;
use super::tail;

/// The cluster must not write to this backup.
#[derive(Debug, thiserror::Error)]
pub(super) enum OtherHistory {
    #[error(
        "the cluster's ledger does not continue the backup in `{0}`: it is another ledger, was \
         restored to an earlier state, or was rewritten. Keep that backup, and use a new location"
    )]
    Diverged(String),
    #[error("this cluster is a drill, and cannot write to the backup in `{0}`: use a new location")]
    Drill(String),
}

/// Returns whether the cluster has the last entry of the backup, or `None` if the backup does not
/// show which that is. No signature is checked.
pub async fn is_continued(location: &Location, cluster: &Source) -> anyhow::Result<Option<bool>> {
    let manifest = ManifestState::find(&location.storage).await?.manifest;
    match end_of(location, &manifest.unwrap_or_default()).await? {
        Some(end) => Ok(Some(has_last_entry(cluster, &end).await?)),
        None => Ok(None),
    }
}

/// Fails with [`OtherHistory`] unless the cluster may add to the backup.
pub(super) async fn require_continued(
    cluster: &Source,
    location: &Location,
    manifest: &Manifest,
) -> anyhow::Result<()> {
    let Some(end) = end_of(location, manifest).await? else {
        return Ok(());
    };

    let name = location.storage.location().to_owned();
    if !has_last_entry(cluster, &end).await? {
        return Err(OtherHistory::Diverged(name).into());
    }
    if is_drill_after(cluster, &end).await? {
        return Err(OtherHistory::Drill(name).into());
    }
    Ok(())
}

/// Returns the backup's newest checkpoint, unless it is damaged.
async fn end_of(
    location: &Location,
    manifest: &Manifest,
) -> anyhow::Result<Option<ParsedCheckpoint>> {
    let size = manifest
        .generations
        .last()
        .map_or(0, |generation| generation.entries);
    if let Some(segment) = tail::newest(location, size).await? {
        return Ok(Some(segment.end().clone()));
    }

    let end = ParsedCheckpoint::end_at(location, manifest, size).await;
    Ok(catch_damage(end)?.unwrap_or_default())
}

async fn has_last_entry(cluster: &Source, end: &ParsedCheckpoint) -> anyhow::Result<bool> {
    // A node may lag.
    for _ in 0..cluster.nodes() {
        let last = Seq(end.size.saturating_sub(1));
        if let Some(last) = cluster.entries(last).await?.first() {
            return Ok(ChainHash::of(last) == end.chain);
        }
        cluster.switch_node();
    }
    Ok(false)
}

/// Returns whether the cluster was restored as a drill after this checkpoint.
async fn is_drill_after(cluster: &Source, end: &ParsedCheckpoint) -> anyhow::Result<bool> {
    // A drill has none of the earlier nodes, so one common cosigner spares reading the entries.
    let earlier = Note::parse(&end.note)?;
    let newest = Note::parse(&cluster.newest_note().await?)?;
    let origin = earlier.text.lines().next().unwrap_or_default();
    let has_common_node = newest.signatures.iter().any(|signature| {
        let mut names = earlier.signatures.iter().map(|earlier| &earlier.name);
        signature.name != origin && names.any(|name| *name == signature.name)
    });
    if has_common_node {
        return Ok(false);
    }

    let is_drill =
        |entry: Entry| matches!(entry.body, Body::Member(_)) && entry.actor == DRILL_ACTOR;
    let size = ParsedCheckpoint::parse(newest.encode().into())?.size;
    let mut next = end.size;
    while next < size {
        let page = cluster.entries(Seq(next)).await?;
        anyhow::ensure!(!page.is_empty(), "a node lacks the sealed entry {next}");
        if page
            .iter()
            .any(|line| Entry::parse(line).is_ok_and(is_drill))
        {
            return Ok(true);
        }
        next += u64::try_from(page.len())?;
    }
    Ok(false)
}
