//! The one way to a bucket: Amazon S3 and compatible stores, Azure Blob Storage and Google Cloud
//! Storage, each configured by its standard environment variables.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use candor_macros::compiled_once;
use object_store::azure::AzureConfigKey;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, ObjectStoreExt as _, RetryConfig};

use crate::azure::{self, Container};
use crate::bucket::{Bucket, Lock, NO_VERSION, NoVersionList, TRANSFER_TIMEOUT, Version, Visitor};

/// A prefix in a bucket or container.
#[derive(Clone, Debug)]
pub struct Remote {
    store: Arc<dyn ObjectStore>,
    versioned: Option<Versioned>,
}

/// A store whose versions and locks can be listed and changed.
#[derive(Clone, Debug)]
pub(crate) enum Versioned {
    Azure(Box<Container>),
    S3(Box<Bucket>),
}

impl Remote {
    /// Opens `s3://bucket/prefix`, `az://container/prefix` or `gs://bucket/prefix`, without
    /// accessing it.
    pub fn open(address: &str) -> anyhow::Result<Self> {
        Self::open_with(address, RetryConfig::default())
    }

    pub(crate) fn open_with(address: &str, retry: RetryConfig) -> anyhow::Result<Self> {
        let (scheme, location) = address.split_once("://").unwrap_or_default();
        let (name, prefix) = location.split_once('/').unwrap_or((location, ""));
        let timeout = ClientConfigKey::Timeout;

        let mut versioned = None;
        let store: object_store::Result<Arc<dyn ObjectStore>> = match scheme {
            "s3" if !name.is_empty() => {
                let bucket = Bucket::open_with(address, true, retry)?;
                versioned = Some(Versioned::S3(Box::new(bucket.clone())));
                Ok(Arc::new(bucket.into_store()))
            }
            "az" if !name.is_empty() => {
                let builder = azure::builder_from_env()?
                    .with_container_name(name)
                    .with_retry(retry)
                    .with_config(AzureConfigKey::Client(timeout), TRANSFER_TIMEOUT);
                builder.clone().build().map(|store| {
                    let container = Container::new(&builder, &store, prefix);
                    versioned = container.map(Box::new).map(Versioned::Azure);
                    with_prefix(store, prefix)
                })
            }
            "gs" if !name.is_empty() => GoogleCloudStorageBuilder::from_env()
                .with_bucket_name(name)
                .with_retry(retry)
                .with_config(GoogleConfigKey::Client(timeout), TRANSFER_TIMEOUT)
                .build()
                .map(|store| with_prefix(store, prefix)),
            _ => bail!(
                "invalid location `{address}`: expected a directory, `s3://bucket/prefix`, \
                 `az://container/prefix` or `gs://bucket/prefix`"
            ),
        };

        let store = store.with_context(|| format!("cannot open `{address}`"))?;
        Ok(Self { store, versioned })
    }

    /// Returns the objects below the prefix.
    pub fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store)
    }

    pub(crate) fn versioned(&self) -> Option<&Versioned> {
        self.versioned.as_ref()
    }

    pub(crate) fn s3(&self) -> Option<&Bucket> {
        match self.versioned()? {
            Versioned::Azure(_) => None,
            Versioned::S3(bucket) => Some(bucket),
        }
    }

    /// See [`crate::Archive::remove_old_versions`].
    pub(crate) async fn remove_old_versions(
        &self,
        name: &str,
        newest: &[u8],
    ) -> anyhow::Result<Option<String>> {
        let listed = match self.versioned() {
            Some(store) => store.versions_of(name).await.map(|found| (store, found)),
            None => Err(anyhow::anyhow!(
                "the bucket may keep its older versions, which Candor can remove only from S3 and \
                 Azure"
            )),
        };

        let reason = match listed {
            Ok((store, versions)) if !versions.is_empty() => {
                return store.remove_all_but_last(&versions, newest).await;
            }
            Ok(_) => "the bucket has versions, but lists none of this object".to_owned(),
            Err(error) if error.is::<NoVersionList>() => return Ok(None),
            Err(error) => format!("{error:#}"),
        };

        // A bucket that never had versioning need not permit the list.
        let object = self.store.head(&Path::from(name)).await?;
        Ok(object.version.is_some().then_some(reason))
    }
}

impl Versioned {
    /// Visits the versions of the objects whose names begin with `start`.
    #[compiled_once]
    pub(crate) async fn visit(&self, start: &str, visit: Visitor<'_>) -> anyhow::Result<()> {
        match self {
            Self::Azure(container) => container.visit_versions(start, visit).await,
            Self::S3(bucket) => bucket.visit_versions(start, visit).await,
        }
    }

    /// Returns the versions and delete markers of one object, the oldest first.
    #[compiled_once]
    pub(crate) async fn versions_of(&self, name: &str) -> anyhow::Result<Vec<Version>> {
        let mut versions = Vec::new();
        match self {
            Self::Azure(container) => {
                let mut collect = |version| {
                    versions.push(version);
                    true
                };
                container.visit_versions(name, &mut collect).await?;
            }
            Self::S3(bucket) => versions = bucket.list_versions(name).await?,
        }
        versions.retain(|version| version.name == name);
        Ok(versions)
    }

    pub(crate) async fn read(&self, version: &Version) -> anyhow::Result<Bytes> {
        match self {
            Self::Azure(container) => container.read(version).await,
            Self::S3(bucket) => bucket.read(version).await,
        }
    }

    /// Removes the versions of one object before the last, which must have the bytes `newest`.
    /// Returns the reason if one stays.
    async fn remove_all_but_last(
        &self,
        versions: &[Version],
        newest: &[u8],
    ) -> anyhow::Result<Option<String>> {
        let Some((last, older @ [_, ..])) = versions.split_last() else {
            return Ok(None);
        };

        // Anyone who can write can put other bytes on top, and the older ones are then the only copy.
        let is_known = last.len.is_some() && self.read(last).await?[..] == *newest;
        ensure!(is_known, "`{}` was changed meanwhile", last.name);

        let mut refusal = None;
        for version in older {
            let code = match self {
                // Without an ID, the request would delete the current blob.
                Self::Azure(_) if version.id == NO_VERSION => Some("it has no ID".to_owned()),
                Self::Azure(container) => container.remove(version).await?,
                Self::S3(bucket) => bucket.remove(version).await?,
            };
            refusal = refusal.or(code.map(|code| (code, version)));
        }

        let Some((code, version)) = refusal else {
            return Ok(None);
        };
        if let Self::S3(bucket) = self
            && let Some(reason) = bucket.describe_lock(version).await
        {
            return Ok(Some(reason));
        }
        Ok(Some(format!(
            "the bucket refuses to delete an older version ({code}): it is locked, or the \
             permission to delete versions is missing"
        )))
    }

    pub(crate) async fn lock(&self, name: &str) -> anyhow::Result<Option<Lock>> {
        match self {
            Self::Azure(container) => container.lock(name).await,
            Self::S3(bucket) => bucket.lock(name).await,
        }
    }

    pub(crate) async fn set_lock(&self, name: &str, lock: &Lock) -> anyhow::Result<()> {
        match self {
            Self::Azure(container) => container.set_lock(name, lock).await,
            Self::S3(bucket) => bucket.set_lock(name, lock).await,
        }
    }
}

fn with_prefix(store: impl ObjectStore, prefix: &str) -> Arc<dyn ObjectStore> {
    Arc::new(PrefixStore::new(store, prefix))
}
