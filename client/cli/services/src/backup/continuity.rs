//! Checks that a cluster's ledger continues a backup.

use std::ops::Range;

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
         restored to an earlier state or rewritten, or a restored copy of it has written there. \
         Keep that backup, and use a new location"
    )]
    Diverged(String),
    #[error("this cluster is a drill, and cannot write to the backup in `{0}`: use a new location")]
    Drill(String),
}

/// Returns whether the cluster has the last entry of the backup, or `None` if the backup does not
/// show which that is. No signature is checked.
pub async fn is_continued(location: &Location, cluster: &Source) -> anyhow::Result<Option<bool>> {
    let manifest = ManifestState::find(&location.storage).await?.manifest;
    let ends = ends_of(location, &manifest.unwrap_or_default()).await?;
    if ends.is_empty() {
        return Ok(None);
    }
    Ok(Some(has_last_entries(cluster, &ends).await?))
}

/// Fails with [`OtherHistory`] unless the cluster may add to the backup.
pub(super) async fn require_continued(
    cluster: &Source,
    location: &Location,
    manifest: &Manifest,
) -> anyhow::Result<()> {
    let name = location.storage.location().to_owned();
    let ends = ends_of(location, manifest).await?;
    if !has_last_entries(cluster, &ends).await? {
        return Err(OtherHistory::Diverged(name).into());
    }

    // A backup that lost its last checkpoint is no less the real one. An empty one is anybody's.
    let end = ends.last();
    let size = end.map_or(published_size(manifest), |end| end.size);
    if size == 0 {
        return Ok(());
    }

    // A drill has none of the earlier nodes, so one common cosigner spares reading the entries.
    let newest = ParsedCheckpoint::parse(cluster.newest_note().await?)?;
    if let Some(end) = end
        && have_common_node(end, &newest)?
    {
        return Ok(());
    }

    if has_drill(cluster, size..newest.size).await? {
        return Err(OtherHistory::Drill(name).into());
    }
    Ok(())
}

fn published_size(manifest: &Manifest) -> u64 {
    let newest = manifest.generations.last();
    newest.map_or(0, |generation| generation.entries)
}

/// Returns the checkpoints that end the newest generation and the tail, unless they are damaged.
/// Two clusters may each have written one of them.
async fn ends_of(
    location: &Location,
    manifest: &Manifest,
) -> anyhow::Result<Vec<ParsedCheckpoint>> {
    let size = published_size(manifest);
    let of_generation = ParsedCheckpoint::end_at(location, manifest, size).await;
    let of_generation = catch_damage(of_generation)?.unwrap_or_default();

    let segment = tail::newest(location, size).await?;
    let of_tail = segment.map(|segment| segment.end().clone());
    Ok(of_generation.into_iter().chain(of_tail).collect())
}

async fn has_last_entries(cluster: &Source, ends: &[ParsedCheckpoint]) -> anyhow::Result<bool> {
    for end in ends {
        if !has_last_entry(cluster, end).await? {
            return Ok(false);
        }
    }
    Ok(true)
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

fn have_common_node(earlier: &ParsedCheckpoint, later: &ParsedCheckpoint) -> anyhow::Result<bool> {
    let earlier = Note::parse(&earlier.note)?;
    let later = Note::parse(&later.note)?;
    let origin = earlier.text.lines().next().unwrap_or_default();
    Ok(later.signatures.iter().any(|signature| {
        let mut names = earlier.signatures.iter().map(|earlier| &earlier.name);
        signature.name != origin && names.any(|name| *name == signature.name)
    }))
}

/// Returns whether these entries show a restore as a drill.
async fn has_drill(cluster: &Source, entries: Range<u64>) -> anyhow::Result<bool> {
    let is_drill =
        |entry: Entry| matches!(entry.body, Body::Member(_)) && entry.actor == DRILL_ACTOR;
    let mut next = entries.start;
    while next < entries.end {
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
