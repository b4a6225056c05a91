//! Checks that a cluster's ledger continues a backup.

use candor_client::Source;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::hashes_of;
use candor_ledger::note::Note;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;

use super::branch_list::ends_of;
use super::checkpoints::ParsedCheckpoint;
use super::damage::DamagedFile;
use super::history::{History, is_change};
use super::location::Location;
use super::manifest::Manifest;
use super::published::ManifestState;

/// The cluster must not write to this backup.
#[derive(Debug, thiserror::Error)]
pub(super) enum OtherHistory {
    #[error(
        "the cluster's ledger does not continue the backup in `{0}`: it is another ledger, was \
         rolled back or rewritten, or a copy of its files has written there. \
         Keep that backup, and use a new location"
    )]
    Diverged(String),
    #[error("this cluster is a drill, and cannot write to the backup in `{0}`: use a new location")]
    Drill(String),
}

/// Returns whether a branch has all `size` entries of a cluster, and goes on after them.
#[compiled_once]
pub async fn is_ahead(branch: &Location, cluster: &Source, size: u64) -> anyhow::Result<bool> {
    let manifest = ManifestState::find(&branch.storage)
        .await?
        .manifest
        .unwrap_or_default();
    if ends_of(branch, &manifest)
        .await?
        .iter()
        .all(|end| end.size <= size)
    {
        return Ok(false);
    }

    let last = size.saturating_sub(1);
    let stored = History::from(branch, &manifest, last).await?.next().await?;
    let own = cluster.entries(Seq(last)).await?;
    Ok(stored
        .zip(own.first())
        .is_some_and(|(stored, own)| hashes_of(&stored) == hashes_of(own)))
}

/// Checks that a branch has every file that a restore needs, without reading them all. Returns the
/// time of the cluster's oldest record that it lacks.
#[compiled_once]
pub async fn oldest_missing(branch: &Location, cluster: &Source) -> anyhow::Result<Option<Micros>> {
    let storage = &branch.storage;
    let mut manifest = ManifestState::find(storage).await?.require(storage)?;
    for file in manifest.files().filter(|file| !file.archived) {
        let len = storage.len(&file.name).await?;
        anyhow::ensure!(len.is_some(), DamagedFile::missing(storage, &file.name));
        anyhow::ensure!(
            len == file.len || file.len.is_none(),
            DamagedFile::corrupt(storage, &file.name)
        );
    }

    let mut size = manifest.size;
    let mut tail = History::from(branch, &manifest, size).await?;
    while tail.next().await?.is_some() {
        size += 1;
    }

    loop {
        let page = cluster.entries(Seq(size)).await?;
        if page.is_empty() {
            return Ok(None);
        }
        let mut changes = page.iter().filter(|line| is_change(line));
        if let Some(entry) = changes.find_map(|line| Entry::parse(line).ok()) {
            return Ok(Some(entry.time));
        }
        size += u64::try_from(page.len())?;
    }
}

/// Compares every file of a branch with its digest, unless that is a large one.
#[compiled_once]
pub async fn require_sound(branch: &Location) -> anyhow::Result<()> {
    let published = ManifestState::find(&branch.storage).await?;
    published.require_intact()?;
    let mut manifest = published.require(&branch.storage)?;
    if !manifest.is_checked_in_shares() {
        for file in manifest.files().filter(|file| !file.archived) {
            branch.load_current(file).await?;
        }
    }
    Ok(())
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

    Ok(())
}

pub(super) async fn has_last_entries(
    cluster: &Source,
    ends: &[ParsedCheckpoint],
) -> anyhow::Result<bool> {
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

pub(super) fn have_common_node(
    earlier: &ParsedCheckpoint,
    later: &ParsedCheckpoint,
) -> anyhow::Result<bool> {
    let earlier = Note::parse(&earlier.note)?;
    let later = Note::parse(&later.note)?;
    let origin = earlier.text.lines().next().unwrap_or_default();
    Ok(later.signatures.iter().any(|signature| {
        let mut names = earlier.signatures.iter().map(|earlier| &earlier.name);
        signature.name != origin && names.any(|name| *name == signature.name)
    }))
}
