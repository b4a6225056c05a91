//! The old versions of files and their locks, in S3 and Azure. A directory has neither.
#![cfg_attr(
    not(feature = "s3"),
    allow(
        unused,
        clippy::unused_async,
        clippy::unused_self,
        reason = "only a bucket is asked"
    )
)]

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use candor_macros::compiled_once;

use super::{Kind, Storage};
use crate::LOCKED;
#[cfg(feature = "s3")]
use crate::{
    bucket::{NO_VERSION, NoVersionList},
    remote::Versioned,
};

/// An empty file, whose fate shows whether a bucket keeps what is deleted.
#[cfg(feature = "s3")]
const PROBE: &str = "probe";

impl Storage {
    /// Returns whether a reason of [`Self::purge`] or [`Self::overwrite`] is a lock that will end.
    pub fn is_known_lock(reason: &str) -> bool {
        reason.contains(LOCKED)
    }

    /// Returns whether an upload so far was given a version.
    pub fn has_versions(&self) -> bool {
        self.has_versions.load(Relaxed)
    }

    /// Passes `visit` the files directly in `folder` that have a version, deleted or not, by name
    /// and possibly more than once, until it returns `false`. Returns whether this kind of storage
    /// lists versions.
    pub async fn visit_versioned(
        &self,
        folder: &str,
        mut visit: impl FnMut(String) -> bool + Send,
    ) -> anyhow::Result<bool> {
        #[cfg(feature = "s3")]
        if let Some(store) = self.versioned() {
            let mut visit = |version: crate::Version| version.len.is_none() || visit(version.name);
            return match store.visit(&format!("{folder}/"), &mut visit).await {
                Err(error) if error.is::<NoVersionList>() => Ok(false),
                listed => listed.map(|()| true),
            };
        }
        Ok(false)
    }

    /// Returns the newest version of a file that `accept` takes, even if the file was deleted.
    pub async fn find_version<T>(
        &self,
        file: &str,
        accept: impl Fn(Bytes) -> Option<T>,
    ) -> anyhow::Result<Option<T>> {
        #[cfg(feature = "s3")]
        if let Some(store) = self.versioned() {
            for version in store.versions_of(file).await?.iter().rev() {
                if version.len.is_some()
                    && let Some(found) = accept(store.read(version).await?)
                {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// Removes a file with all its versions. Returns the reason if the bucket keeps one, or does
    /// not tell whether it does.
    ///
    /// Call it after a write, whose response shows whether the bucket has versions.
    #[compiled_once]
    pub async fn purge(&self, file: &str) -> anyhow::Result<Option<String>> {
        #[cfg(feature = "s3")]
        if let Some(store) = self.versioned() {
            match store.versions_of(file).await {
                // A store may answer with an empty list although it has the file.
                Ok(versions) if versions.is_empty() => {
                    if self.len(file).await?.is_none() {
                        return Ok(None);
                    }
                    if self.has_versions() {
                        let reason = "the bucket has versions, but lists none of this file";
                        return Ok(Some(reason.to_owned()));
                    }
                }
                Ok(versions) => {
                    // A bucket whose versioning is suspended gives none, but keeps the earlier ones.
                    let has_id = versions.iter().any(|version| version.id != NO_VERSION);
                    if has_id || self.has_versions() {
                        let refusal = self.remove_versions(store, file, versions).await;
                        return Ok(refusal.unwrap_or_else(|error| Some(format!("{error:#}"))));
                    }
                }
                Err(error) if error.is::<NoVersionList>() => {
                    return self.remove_only_version(file).await;
                }
                // A bucket that never had versioning need not permit the list. In any other the
                // file stays, so that its version is seen again.
                Err(error) => {
                    let current = self.get(file).await?;
                    let has_id = current.is_some_and(|found| found.meta.version.is_some());
                    if has_id || self.has_versions() {
                        return Ok(Some(format!("{error:#}")));
                    }
                }
            }
        } else if self.has_versions()
            && self.len(file).await?.is_some()
            && self.keeps_deleted_versions().await?
        {
            let reason = "the bucket keeps deleted objects as versions, which Candor can remove \
                          only from S3 and Azure: use a bucket without versioning";
            return Ok(Some(reason.to_owned()));
        }

        self.remove(file).await.map(|()| None)
    }

    /// Replaces a file, and removes its older versions. Returns the reason if the bucket keeps one.
    #[compiled_once]
    pub async fn overwrite(&self, file: &str, bytes: Bytes) -> anyhow::Result<Option<String>> {
        self.write(file, bytes.clone()).await?;

        #[cfg(feature = "s3")]
        if let Kind::Bucket(remote) = &self.kind
            && (remote.versioned().is_some() || self.keeps_deleted_versions().await?)
        {
            return remote.remove_old_versions(file, &bytes).await;
        }
        Ok(None)
    }

    /// Returns for how long a file is still locked, or `None` if it has no lock.
    #[compiled_once]
    pub async fn locked_for(&self, file: &str) -> anyhow::Result<Option<Duration>> {
        #[cfg(feature = "s3")]
        if let Some(store) = self.versioned() {
            let lock = store.lock(file).await?;
            let now = SystemTime::now();
            return Ok(lock.map(|lock| lock.until.duration_since(now).unwrap_or_default()));
        }
        Ok(None)
    }

    /// Locks files for at least as long as the file `model` is locked, in their order.
    #[compiled_once]
    pub async fn lock_like(&self, model: &str, files: &[&str]) -> anyhow::Result<()> {
        #[cfg(feature = "s3")]
        if let Some(store) = self.versioned()
            && let Some(wanted) = store.lock(model).await?
        {
            for file in files {
                // A store refuses to shorten a lock.
                let lock = store.lock(file).await?;
                if lock.is_none_or(|lock| lock.until <= wanted.until) {
                    store.set_lock(file, &wanted).await?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(feature = "s3")]
impl Storage {
    fn versioned(&self) -> Option<&Versioned> {
        match &self.kind {
            Kind::Directory(_) => None,
            Kind::Bucket(remote) => remote.versioned(),
        }
    }

    /// A file that must stay is at least no longer current, so that a rule for old versions
    /// expires it.
    async fn remove_versions(
        &self,
        store: &Versioned,
        file: &str,
        mut versions: Vec<crate::Version>,
    ) -> anyhow::Result<Option<String>> {
        match store {
            Versioned::S3(bucket) => {
                // An older marker does not hide a file that was written again.
                let is_current = versions.last().is_some_and(|newest| newest.len.is_some());

                // Markers go last, or the file would come back.
                versions.sort_by_key(|version| version.len.is_none());
                for version in &versions {
                    let Some(code) = bucket.remove(version).await? else {
                        continue;
                    };
                    if is_current {
                        self.remove(file).await?;
                    }
                    if let Some(reason) = bucket.describe_lock(version).await {
                        return Ok(Some(reason));
                    }
                    return Ok(Some(format!(
                        "the bucket refuses to delete its version ({code}): it is under Object \
                         Lock, or the permission `s3:DeleteObjectVersion` is missing"
                    )));
                }
            }
            Versioned::Azure(container) => {
                // The current version cannot be deleted by its ID, and may get one only now.
                self.remove(file).await?;
                for version in store.versions_of(file).await? {
                    if let Some(code) = container.remove(&version).await? {
                        return Ok(Some(format!(
                            "the container refuses to delete its version ({code}): it is \
                             immutable, or the role Storage Blob Data Owner is missing"
                        )));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Removes a file from a store that lists no versions, and checks that it has kept none.
    async fn remove_only_version(&self, file: &str) -> anyhow::Result<Option<String>> {
        let version = self.get(file).await?.and_then(|found| found.meta.version);
        self.remove(file).await?;
        if version.is_none() {
            return Ok(None);
        }

        let options = object_store::GetOptions::new().with_version(version);
        match self.store.get_opts(&file.into(), options).await {
            Ok(_) => Ok(Some(
                "the store keeps deleted versions, and cannot list them".to_owned(),
            )),
            Err(error) if super::is_unsupported(&error) => Ok(None),
            Err(error) => Err(self.failure("look for old versions of", file, error)),
        }
    }

    /// Deletes an empty object, and looks for its version. Google numbers the objects of every
    /// bucket, so a version alone tells nothing.
    async fn keeps_deleted_versions(&self) -> anyhow::Result<bool> {
        use object_store::{Error, GetOptions, ObjectStoreExt as _};

        let path = object_store::path::Path::from(PROBE);
        let probe = async {
            let version = self.store.put(&path, Bytes::new().into()).await?.version;
            self.store.delete(&path).await?;
            let options = GetOptions::new().with_version(version);
            self.store.get_opts(&path, options).await
        };

        match probe.await {
            Ok(_) => Ok(true),
            Err(Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(self.failure("write and delete", PROBE, error)),
        }
    }
}
