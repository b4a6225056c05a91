//! The one way to a bucket: Amazon S3 and compatible stores, Azure Blob Storage and Google Cloud
//! Storage, each configured by its standard environment variables.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use object_store::azure::AzureConfigKey;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};

use crate::azure::{self, Container};
use crate::bucket::{Bucket, Lock, TRANSFER_TIMEOUT, Version, Visitor};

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
}

impl Versioned {
    /// Visits the versions of the objects whose names begin with `start`.
    pub(crate) async fn visit(&self, start: &str, visit: Visitor<'_>) -> anyhow::Result<()> {
        match self {
            Self::Azure(container) => container.visit_versions(start, visit).await,
            Self::S3(bucket) => bucket.visit_versions(start, visit).await,
        }
    }

    /// Returns the versions and delete markers of one object, the oldest first.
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
