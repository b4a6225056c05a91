//! Removes expired entries from buckets, and keeps the result in the console's directory.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use axum::body::Bytes;
use candor_ledger::time::Micros;
use candor_runtime::now;
use candor_storage::{Archive, Storage, file};
use object_store::{Error, ObjectStore, ObjectStoreExt as _};
use serde::{Deserialize, Serialize};

use crate::replica::Snapshot;

/// The time after which objects that could not be deleted are tried again.
const RETRY_AFTER_MS: u64 = 24 * 3_600_000;

#[derive(Clone, Copy)]
pub(crate) enum Destination {
    /// That of `--bucket`.
    Bucket,
    /// That of `--publish`.
    Published,
}

/// Access to the old versions of a location's objects.
pub(crate) struct Versions {
    /// It deletes an object with all its versions.
    pub(crate) storage: Storage,
    /// It deletes all but the newest.
    archive: Archive,
}

/// How far a destination has followed the removals. Without its file, all of it is done again.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct UploadStatus {
    /// The newest removal of which nothing is left.
    pub(crate) finished: u64,
    /// The newest that the current objects reflect, and since when.
    rewritten: u64,
    time: u64,
    /// Whether the objects that these have replaced are still to be deleted.
    pub(crate) needs_cleanup: bool,
    /// A sentence about each object that could not be deleted.
    pub(crate) unreached: Vec<String>,
}

impl Destination {
    pub(crate) const ALL: [Self; 2] = [Self::Bucket, Self::Published];

    pub(crate) fn option(self) -> &'static str {
        match self {
            Self::Bucket => "--bucket",
            Self::Published => "--publish",
        }
    }

    fn path(self, folder: &Path) -> PathBuf {
        folder.join(match self {
            Self::Bucket => "expiry-bucket.json",
            Self::Published => "expiry-published.json",
        })
    }
}

impl Versions {
    pub(crate) fn open(address: &str) -> anyhow::Result<Self> {
        Ok(Self {
            storage: Storage::open(address, false)?,
            archive: Archive::open(address)?,
        })
    }
}

impl UploadStatus {
    /// Returns `None` if the console has not uploaded there while expiry was in use.
    pub(crate) fn read(destination: Destination, folder: &Path) -> Option<Self> {
        let bytes = std::fs::read(destination.path(folder)).ok()?;
        Some(serde_json::from_slice(&bytes).unwrap_or_default())
    }

    /// Like [`Self::read`], for the uploader. It makes the destination known to other processes.
    pub(crate) fn open(destination: Destination, snapshot: &Snapshot) -> anyhow::Result<Self> {
        if !snapshot.expiries.is_in_use() {
            return Ok(Self::default());
        }

        // A restore can lose the removal that the file names.
        let is_lost = |seq: u64| {
            (1..snapshot.tail.seqs.end).contains(&seq) && !snapshot.expiries.is_removal(seq)
        };
        if let Some(status) = Self::read(destination, snapshot.directory())
            && !is_lost(status.rewritten)
        {
            return Ok(status);
        }

        let status = Self::default();
        status.write(destination, snapshot)?;
        Ok(status)
    }

    pub(crate) fn write(
        &self,
        destination: Destination,
        snapshot: &Snapshot,
    ) -> anyhow::Result<()> {
        let path = destination.path(snapshot.directory());
        file::replace(&path, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("cannot write `{}`", path.display()))
    }

    /// Returns whether the removals up to this one have had their turn.
    pub(crate) fn covers(&self, removal: u64) -> bool {
        removal <= self.rewritten && !self.needs_cleanup
    }

    pub(crate) fn needs_rewrite(&self, removal: u64) -> bool {
        let is_retry_due = Micros(self.time).plus_millis(RETRY_AFTER_MS) <= now();
        removal > self.rewritten || (!self.unreached.is_empty() && is_retry_due)
    }

    pub(crate) fn note_rewrite(&mut self, removal: u64, unreached: Vec<String>) {
        self.rewritten = removal;
        self.time = now().0;
        self.needs_cleanup = true;
        self.unreached = unreached;
    }

    pub(crate) fn note_cleanup(&mut self, unreached: Vec<String>) {
        self.needs_cleanup = false;
        self.unreached.extend(unreached);
        if self.unreached.is_empty() {
            self.finished = self.rewritten;
        }
    }
}

/// Overwrites an object, so that it is never absent, and then deletes its former versions. Returns a
/// sentence if one stays.
pub(crate) async fn replace(
    store: &dyn ObjectStore,
    versions: Option<&Versions>,
    name: &str,
    bytes: Bytes,
) -> anyhow::Result<Option<String>> {
    // In a bucket with a lock, each retry would add a version that outlasts the others.
    let is_current = match store.get(&name.into()).await {
        Ok(stored) if stored.meta.size == u64::try_from(bytes.len())? => {
            stored.bytes().await? == bytes
        }
        _ => false,
    };
    if !is_current {
        store.put(&name.into(), bytes.clone().into()).await?;
    }

    let Some(versions) = versions else {
        return Ok(None);
    };

    let removed = versions.archive.remove_old_versions(name, &bytes).await;
    let reason = removed.unwrap_or_else(|error| Some(format!("{error:#}")));
    Ok(reason.map(|reason| format!("the former `{name}` cannot be deleted: {reason}")))
}

/// Returns whether [`replace`] has failed because the store lets nobody change the object.
pub(crate) fn is_immutable(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref::<Error>(),
        Some(Error::AlreadyExists { .. } | Error::PermissionDenied { .. })
    )
}

/// Deletes an object, with all its versions if `versions` gives access to them. Returns a sentence
/// if something of it stays.
pub(crate) async fn purge(
    store: &dyn ObjectStore,
    versions: Option<&Versions>,
    name: &str,
) -> Option<String> {
    let reason = match versions {
        Some(versions) => {
            let purged = versions.storage.purge(name).await;
            purged.unwrap_or_else(|error| Some(format!("{error:#}")))
        }
        None => match store.delete(&name.into()).await {
            Ok(()) | Err(Error::NotFound { .. }) => None,
            Err(error) => Some(error.to_string()),
        },
    };
    Some(format!("`{name}` cannot be deleted: {}", reason?))
}
