//! Installs a fetched snapshot at startup. The ledger is either extended to the snapshot or left
//! unchanged.

use candor_ledger::ids::Seq;

use super::incoming;
use super::values::WANTED;
use crate::commit::consensus::begin_log_after;
use crate::commit::manifest::{FILE, Manifest};
use crate::data::store::{
    InstallError, InstallTarget, Ledger, OpenedLedger, StoreError, has_expiries,
};
use crate::data::wal::{Recovered, Wal};
use crate::env::{Disk, Env, MODE_PUBLIC};

/// Extends a freshly opened ledger to the staged snapshot, if there is one.
///
/// The commit point is the marker at the snapshot's position. After a crash before it, the next
/// start repeats the installation. After it, only [`finish`] remains.
///
/// # Errors
/// If the disk fails. Staged data that does not match the checkpoint is discarded without an error.
pub(crate) fn apply_staged<D: Disk>(
    disk: &D,
    opened: OpenedLedger<D>,
) -> Result<(OpenedLedger<D>, Option<Manifest>), StoreError> {
    let Some(manifest) = Manifest::load(disk, incoming::INSTALL)? else {
        return Ok((opened, None));
    };
    let Some(checkpoint) = manifest.checkpoint() else {
        return Ok((opened, None));
    };
    if opened.marker.last_applied >= Some(manifest.at) {
        return Ok((opened, Some(manifest)));
    }

    // The previous process may have crashed before the manifest was durable. If it were lost after
    // the marker is written, nothing would show that the Raft log must be reset.
    disk.sync_dir(incoming::FOLDER)?;
    disk.sync_dir("")?;

    let target = InstallTarget {
        at: manifest.at,
        membership: manifest.membership.clone(),
        size: manifest.size,
        root: checkpoint.root,
        head: checkpoint.chain,
        sealed: manifest.sealed,
        kept: &manifest.kept,
    };
    let from = opened.marker.size;
    match install(disk, opened, &manifest, &target) {
        Ok(opened) => {
            tracing::info!(%from, to = %manifest.size, at = %manifest.at, "a snapshot is installed");
            Ok((opened, Some(manifest)))
        }
        Err(InstallError::Store(error)) => Err(error),
        Err(error @ InstallError::Differs(_)) => {
            tracing::error!(problem = %error, "cannot install the snapshot; it will be fetched again");
            incoming::clear(disk)?;
            Ok((Ledger::open(disk.clone())?, None))
        }
    }
}

/// Appends the adopted files and then the staged entries, and commits both.
fn install<D: Disk>(
    disk: &D,
    mut opened: OpenedLedger<D>,
    manifest: &Manifest,
    target: &InstallTarget<'_>,
) -> Result<OpenedLedger<D>, InstallError> {
    let reader = opened.ledger.reader();
    let archived = reader.archived_size();
    while let Some(first) = reader.adoptable_from()
        && let Some(file) = incoming::adopted(disk, first).map_err(StoreError::from)?
        && manifest.may_adopt_until(file.end())
    {
        opened.adopt(&file)?;
    }

    let mut lines = incoming::lines_from(disk, Seq(reader.size().0)).map_err(StoreError::from)?;
    let mut opened = opened.install(target, &mut lines, &|size| incoming::note(disk, size))?;
    if reader.archived_size() > archived {
        opened.finish_adoption(archived)?;
    }
    Ok(opened)
}

/// Resets the Raft log to start after an installed snapshot, and deletes the staged data.
pub async fn finish<E: Env>(
    env: &E,
    wal: &Wal<E::Disk>,
    recovered: &mut Recovered,
    manifest: &Manifest,
) -> std::io::Result<()> {
    // During the fetch, the node may have advanced through its log and purged up to a later
    // snapshot.
    if Manifest::load(env.disk(), FILE)?.is_none_or(|stored| stored.at < manifest.at) {
        manifest.store(env.disk(), FILE)?;
    }

    begin_log_after(wal, recovered, manifest.at).await?;

    // An emptied log keeps its commands in its segments, and their entries may have expired.
    if wal.last_index().is_none() && has_expiries(env.disk())? {
        wal.retire_segment(u64::MAX).await?;
        wal.purge(manifest.at.index).await?;
    }

    env.disk().write_durable(WANTED, b"", MODE_PUBLIC)?;
    incoming::clear(env.disk())
}
