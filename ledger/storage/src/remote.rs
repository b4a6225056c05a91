//! The one way to a bucket: Amazon S3 and compatible stores, Azure Blob Storage and Google Cloud
//! Storage, each configured by its standard environment variables.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};

use crate::bucket::{Bucket, TRANSFER_TIMEOUT};

/// A prefix in a bucket or container.
#[derive(Clone, Debug)]
pub struct Remote {
    store: Arc<dyn ObjectStore>,
    s3: Option<Bucket>,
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

        let store: object_store::Result<Arc<dyn ObjectStore>> = match scheme {
            "s3" if !name.is_empty() => {
                let bucket = Bucket::open_with(address, true, retry)?;
                let store = Arc::new(bucket.clone().into_store());
                let s3 = Some(bucket);
                return Ok(Self { store, s3 });
            }
            "az" if !name.is_empty() => MicrosoftAzureBuilder::from_env()
                .with_container_name(name)
                .with_retry(retry)
                .with_config(AzureConfigKey::Client(timeout), TRANSFER_TIMEOUT)
                .build()
                .map(|store| with_prefix(store, prefix)),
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
        Ok(Self { store, s3: None })
    }

    /// Returns the objects below the prefix.
    pub fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store)
    }

    /// Returns the S3 bucket, the only kind whose versions and locks can be listed.
    pub(crate) fn s3(&self) -> Option<&Bucket> {
        self.s3.as_ref()
    }
}

fn with_prefix(store: impl ObjectStore, prefix: &str) -> Arc<dyn ObjectStore> {
    Arc::new(PrefixStore::new(store, prefix))
}
