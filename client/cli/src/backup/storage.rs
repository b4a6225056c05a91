//! Where a backup lies: files by name, each written whole or not at all.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _};

/// A folder, or with feature `s3` a bucket.
pub(super) struct Place {
    store: Arc<dyn ObjectStore>,
    /// As the user named it.
    name: String,
}

impl Place {
    /// The place that the user named; a folder is made where `make` says so.
    pub(super) fn open(name: &str, make: bool) -> anyhow::Result<Self> {
        let store = match name.split_once("://") {
            None => folder(name, make),
            Some(("s3", place)) => bucket(place),
            Some(_) => {
                bail!("`{name}` is neither a folder nor an address like `s3://bucket/prefix`")
            }
        };
        let (store, name) = (
            store.with_context(|| format!("cannot open `{name}`"))?,
            name.to_owned(),
        );
        Ok(Self { store, name })
    }

    /// A file's bytes; `None` when there is none.
    pub(super) async fn read(&self, file: &str) -> anyhow::Result<Option<Bytes>> {
        let read = async { self.store.get(&Path::from(file)).await?.bytes().await };
        match read.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", self.of(file))),
        }
    }

    /// Writes a file, durable on return.
    pub(super) async fn write(&self, file: &str, bytes: Bytes) -> anyhow::Result<()> {
        let written = self.store.put(&Path::from(file), bytes.into()).await;
        written.with_context(|| format!("cannot write {}", self.of(file)))?;
        Ok(())
    }

    /// Removes a file, if it is there.
    pub(super) async fn remove(&self, file: &str) -> anyhow::Result<()> {
        match self.store.delete(&Path::from(file)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error).with_context(|| format!("cannot remove {}", self.of(file))),
        }
    }

    /// A file as an error names it.
    pub(super) fn of(&self, file: &str) -> String {
        format!("`{}/{file}`", self.name.trim_end_matches('/'))
    }
}

fn folder(path: &str, make: bool) -> anyhow::Result<Arc<dyn ObjectStore>> {
    if make {
        std::fs::create_dir_all(path)?;
    }
    let folder = LocalFileSystem::new_with_prefix(path)?;
    Ok(Arc::new(folder.with_fsync(true)))
}

/// The rest is said by the usual variables: `AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT_URL` and so on.
#[cfg(feature = "s3")]
fn bucket(place: &str) -> anyhow::Result<Arc<dyn ObjectStore>> {
    use object_store::ClientConfigKey;
    use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
    use object_store::prefix::PrefixStore;

    /// A file of 40 MiB passes a line of 1 Mbit/s.
    const TIMEOUT: &str = "10 minutes";
    let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
    let timeout = AmazonS3ConfigKey::Client(ClientConfigKey::Timeout);
    let store = AmazonS3Builder::from_env()
        .with_bucket_name(bucket)
        .with_config(timeout, TIMEOUT)
        .build()?;
    Ok(Arc::new(PrefixStore::new(store, prefix)))
}

#[cfg(not(feature = "s3"))]
fn bucket(_: &str) -> anyhow::Result<Arc<dyn ObjectStore>> {
    bail!("this build knows no buckets: it lacks the feature `s3`")
}
