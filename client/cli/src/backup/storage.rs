//! Backup storage: named files, each written atomically.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _};

/// A local directory or, with the `s3` feature, a bucket.
pub(super) struct Storage {
    store: Arc<dyn ObjectStore>,
    /// The location as given on the command line.
    name: String,
}

impl Storage {
    /// Opens a location. If `create` is set, a missing directory is created.
    pub(super) fn open(name: &str, create: bool) -> anyhow::Result<Self> {
        let store = match name.split_once("://") {
            None => folder(name, create),
            Some(("s3", location)) => bucket(location),
            Some(_) => {
                bail!(
                    "invalid backup location `{name}`: expected a directory or `s3://bucket/prefix`"
                )
            }
        };
        let (store, name) = (
            store.with_context(|| format!("cannot open `{name}`"))?,
            name.to_owned(),
        );
        Ok(Self { store, name })
    }

    /// Reads a file, or returns `None` if it does not exist.
    pub(super) async fn read(&self, file: &str) -> anyhow::Result<Option<Bytes>> {
        let read = async { self.store.get(&Path::from(file)).await?.bytes().await };
        match read.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => {
                Err(error).with_context(|| format!("cannot read {}", self.describe(file)))
            }
        }
    }

    /// Writes a file durably.
    pub(super) async fn write(&self, file: &str, bytes: Bytes) -> anyhow::Result<()> {
        let written = self.store.put(&Path::from(file), bytes.into()).await;
        written.with_context(|| format!("cannot write {}", self.describe(file)))?;
        Ok(())
    }

    /// Removes a file if it exists.
    pub(super) async fn remove(&self, file: &str) -> anyhow::Result<()> {
        match self.store.delete(&Path::from(file)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => {
                Err(error).with_context(|| format!("cannot remove {}", self.describe(file)))
            }
        }
    }

    /// Formats a file's path for error messages.
    pub(super) fn describe(&self, file: &str) -> String {
        format!("`{}/{file}`", self.name.trim_end_matches('/'))
    }
}

fn folder(path: &str, create: bool) -> anyhow::Result<Arc<dyn ObjectStore>> {
    if create {
        std::fs::create_dir_all(path)?;
    }
    let folder = LocalFileSystem::new_with_prefix(path)?;
    Ok(Arc::new(folder.with_fsync(true)))
}

/// Opens a bucket. Other settings come from the usual variables, such as `AWS_ACCESS_KEY_ID` and
/// `AWS_ENDPOINT_URL`.
#[cfg(feature = "s3")]
fn bucket(location: &str) -> anyhow::Result<Arc<dyn ObjectStore>> {
    use object_store::ClientConfigKey;
    use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
    use object_store::prefix::PrefixStore;

    /// Long enough to transfer a 40 MiB file at 1 Mbit/s.
    const TIMEOUT: &str = "10 minutes";
    let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
    let timeout = AmazonS3ConfigKey::Client(ClientConfigKey::Timeout);
    let store = AmazonS3Builder::from_env()
        .with_bucket_name(bucket)
        .with_config(timeout, TIMEOUT)
        .build()?;
    Ok(Arc::new(PrefixStore::new(store, prefix)))
}

#[cfg(not(feature = "s3"))]
fn bucket(_: &str) -> anyhow::Result<Arc<dyn ObjectStore>> {
    bail!("this build does not support S3: rebuild with the `s3` feature")
}
