//! Checks that a cluster's ledger continues a backup.

use candor_client::Source;
use candor_ledger::digest::ChainHash;
use candor_ledger::ids::Seq;

use super::checkpoints::ParsedCheckpoint;
use super::damage::catch_damage;
use super::location::Location;
use super::manifest::Manifest;
use super::published::ManifestState;

/// Returns whether the cluster has the last entry of the backup, or `None` if the backup does not
/// show which that is. No signature is checked.
pub async fn is_continued(location: &Location, cluster: &Source) -> anyhow::Result<Option<bool>> {
    let manifest = ManifestState::find(&location.storage).await?.manifest;
    continues(cluster, location, &manifest.unwrap_or_default()).await
}

/// Does the same as [`is_continued`], for a manifest that is already loaded.
pub(super) async fn continues(
    cluster: &Source,
    location: &Location,
    manifest: &Manifest,
) -> anyhow::Result<Option<bool>> {
    let size = manifest
        .generations
        .last()
        .map_or(0, |generation| generation.entries);
    let Ok(Some(end)) = catch_damage(ParsedCheckpoint::end_at(location, manifest, size).await)?
    else {
        return Ok(None);
    };

    // A node may lag.
    for _ in 0..cluster.nodes() {
        if let Some(last) = cluster.entries(Seq(size.saturating_sub(1))).await?.first() {
            return Ok(Some(ChainHash::of(last) == end.chain));
        }
        cluster.switch_node();
    }
    Ok(Some(false))
}
