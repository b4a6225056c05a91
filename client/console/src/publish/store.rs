//! The objects of one tenant of one ledger: their paths, the commit, and the removal of old ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_ledger::time::Micros;
use candor_runtime::now;
use futures::TryStreamExt as _;
use object_store::path::Path as ObjectPath;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode};

use super::manifest::Manifest;
use super::tables::{FileWriter, Table};
use crate::uploads::{Versions, purge, replace};

/// The directory of all tables. It changes whenever their columns or the manifest change.
pub(crate) const LAYOUT: &str = "v1";

pub(crate) const MANIFESTS: &str = "manifests";

/// How long a query may go on using a manifest that was replaced.
pub(crate) const GRACE: Duration = Duration::from_hours(1);

/// A file without rows in each table, because some engines refuse an empty directory.
const SCHEMA_FILE: &str = "schema";

pub(super) struct LedgerStore {
    store: Arc<dyn ObjectStore>,
    directory: String,
}

impl LedgerStore {
    pub(super) fn new(store: Arc<dyn ObjectStore>, ledger: &Manifest) -> Self {
        Self {
            store,
            directory: ledger.directory(),
        }
    }

    pub(super) fn path(&self, table: Table, name: &str) -> String {
        format!("{}/{}", self.prefix(table.name()), relative_path(name))
    }

    fn prefix(&self, table: &str) -> String {
        format!("{LAYOUT}/{table}/{}", self.directory)
    }

    pub(super) async fn put(&self, path: &str, bytes: Vec<u8>) -> anyhow::Result<()> {
        let written = self.store.put(&path.into(), bytes.into()).await;
        written.with_context(|| format!("cannot publish `{path}`"))?;
        Ok(())
    }

    pub(super) async fn put_schemas(&self) -> anyhow::Result<()> {
        for table in Table::ALL {
            let path = match table {
                Table::Entries => self.path(table, &format!("day=1970-01-01/{SCHEMA_FILE}")),
                _ => self.path(table, SCHEMA_FILE),
            };
            let bytes = FileWriter::new(table, [""; 3])?.finish()?;
            self.put(&path, bytes).await?;
        }
        Ok(())
    }

    pub(super) async fn latest_manifest(&self) -> anyhow::Result<Option<Manifest>> {
        match self.list(MANIFESTS).await?.last() {
            Some(object) => Ok(Some(self.read_manifest(&object.location).await?)),
            None => Ok(None),
        }
    }

    /// Returns the path of a file that a manifest lists and the bucket lacks.
    pub(super) async fn find_missing(&self, manifest: &Manifest) -> anyhow::Result<Option<String>> {
        for table in Table::ALL {
            let objects = self.list(table.name()).await?;
            let stored: BTreeSet<_> = objects.into_iter().map(|object| object.location).collect();
            for name in manifest.files_of(table, None) {
                let path = self.path(table, name);
                if !stored.contains(&ObjectPath::from(path.as_str())) {
                    return Ok(Some(path));
                }
            }
        }
        Ok(None)
    }

    /// Makes a manifest's files count, all at once.
    pub(super) async fn commit(&self, mut manifest: Manifest) -> anyhow::Result<()> {
        manifest.written = now().to_string();
        let path = format!("{}/{:012}.json", self.prefix(MANIFESTS), manifest.version);
        let location = ObjectPath::from(path.as_str());
        let line = serde_json::to_string(&manifest)? + "\n";

        let put = self
            .store
            .put_opts(&location, line.into(), PutMode::Create.into());
        match put.await {
            Ok(_) => Ok(()),
            Err(Error::AlreadyExists { .. }) => {
                bail!("another console has published this ledger at the same time: try again")
            }
            Err(error) => Err(error).with_context(|| format!("cannot publish `{path}`")),
        }
    }

    /// Deletes the files that no query has been able to choose for [`GRACE`].
    pub(super) async fn remove_unused(&self, now: Micros) -> anyhow::Result<()> {
        let manifests = self.list(MANIFESTS).await?;
        let is_older = |object: &ObjectMeta, age: Duration| {
            let written = object.last_modified.timestamp().unsigned_abs();
            written + age.as_secs() < now.as_seconds()
        };

        // A deletion can fail a query that has just listed the file, so do many at once, and rarely.
        let is_due = manifests
            .get(1)
            .is_some_and(|second| is_older(second, GRACE * 2));
        if !is_due {
            return Ok(());
        }
        let Some(oldest) = manifests.iter().rfind(|object| is_older(object, GRACE)) else {
            return Ok(());
        };

        let kept = self.read_manifest(&oldest.location).await?;
        for table in Table::ALL {
            if table == Table::Entries && kept.first_entry == 0 {
                continue;
            }
            for object in self.list(table.name()).await? {
                if is_unused(table, &object.location, &kept) {
                    self.delete(&object.location).await?;
                }
            }
        }

        // The manifests go last, so that the next call completes an interrupted one.
        for object in &manifests {
            if object.location < oldest.location {
                self.delete(&object.location).await?;
            }
        }
        Ok(())
    }

    /// Overwrites a file, and deletes its former versions. Returns a sentence if one stays.
    pub(super) async fn replace(
        &self,
        path: &str,
        bytes: Vec<u8>,
        versions: Option<&Versions>,
    ) -> anyhow::Result<Option<String>> {
        let replaced = replace(&*self.store, versions, path, bytes.into()).await;
        replaced.with_context(|| format!("cannot publish `{path}`"))
    }

    /// Deletes a file with its versions. Returns a sentence if something of it stays.
    pub(super) async fn purge(&self, path: &str, versions: Option<&Versions>) -> Option<String> {
        purge(&*self.store, versions, path).await
    }

    /// Deletes the files that no manifest from `kept` on names, with their versions and those of
    /// the files that were deleted before. Returns a sentence about each that stays.
    pub(super) async fn purge_outlived(
        &self,
        kept: &Manifest,
        versions: Option<&Versions>,
    ) -> anyhow::Result<Vec<String>> {
        let mut unreached = Vec::new();
        for table in Table::ALL {
            if table == Table::Entries {
                continue;
            }

            let objects = self.list(table.name()).await?;
            let mut paths: BTreeSet<_> =
                objects.into_iter().map(|object| object.location).collect();
            if let Some(Versions { storage, .. }) = versions {
                let visit = |name: String| {
                    paths.insert(ObjectPath::from(name));
                    true
                };
                // The deletion of a file reports a bucket that has versions and lists none.
                drop(
                    storage
                        .visit_versioned(&self.prefix(table.name()), visit)
                        .await,
                );
            }

            for path in paths {
                if is_unused(table, &path, kept) {
                    unreached.extend(self.purge(path.as_ref(), versions).await);
                }
            }
        }
        Ok(unreached)
    }

    async fn read_manifest(&self, location: &ObjectPath) -> anyhow::Result<Manifest> {
        let read = async {
            let bytes = self.store.get(location).await?.bytes().await?;
            anyhow::Ok(serde_json::from_slice(&bytes)?)
        };
        read.await
            .with_context(|| format!("cannot read `{location}` in the bucket"))
    }

    /// Lists the objects of a table, in order.
    async fn list(&self, table: &str) -> anyhow::Result<Vec<ObjectMeta>> {
        let prefix = ObjectPath::from(self.prefix(table));
        let objects: Result<Vec<_>, _> = self.store.list(Some(&prefix)).try_collect().await;
        let mut objects = objects.context("cannot list the published files")?;
        objects.sort_by(|left, right| left.location.cmp(&right.location));
        Ok(objects)
    }

    async fn delete(&self, location: &ObjectPath) -> anyhow::Result<()> {
        match self.store.delete(location).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot delete `{location}`")),
        }
    }
}

/// Returns the name under which a manifest lists a merged file. These names sort by day.
pub(super) fn merged_name(day: &str, block: u64) -> String {
    format!("entries-day={day}/{block:012}")
}

/// Returns the block in the result of [`merged_name`].
pub(super) fn block_of_merged(name: &str) -> Option<u64> {
    name.rsplit('/').next()?.parse().ok()
}

/// Returns the path of a manifest's file, within the ledger's directory of its table.
pub(crate) fn relative_path(name: &str) -> String {
    let stem = name.strip_prefix("entries-").unwrap_or(name);
    format!("{stem}.parquet")
}

/// Returns whether a file counts neither by the manifest `kept` nor by any later one.
fn is_unused(table: Table, location: &ObjectPath, kept: &Manifest) -> bool {
    let name = location
        .filename()
        .and_then(|name| name.strip_suffix(".parquet"));
    match name {
        None | Some(SCHEMA_FILE) => false,
        Some(_) if table == Table::Entries => {
            let directory = location.as_ref().rsplit('/').nth(1);
            let day = directory.and_then(|name| name.strip_prefix("day="));
            day.is_some_and(|day| day < kept.first_day.as_str())
        }
        Some(name) => kept.has_outlived(name),
    }
}
