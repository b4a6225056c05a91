//! Named files, each written atomically.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _, PutMode};

/// A local directory or, with the `s3` feature, a bucket.
#[derive(Debug)]
pub struct Storage {
    store: Arc<dyn ObjectStore>,
    /// The location as the user gave it.
    name: String,
}

impl Storage {
    /// Opens a location. If `create` is set, a missing directory is created.
    pub fn open(name: &str, create: bool) -> anyhow::Result<Self> {
        Self::open_with(name, create, false)
    }

    /// Opens a location for writing that may be a bucket with Object Lock.
    pub fn open_locked(name: &str) -> anyhow::Result<Self> {
        Self::open_with(name, true, true)
    }

    fn open_with(name: &str, create: bool, checksums: bool) -> anyhow::Result<Self> {
        let store = match name.split_once("://") {
            None => folder(name, create).with_context(|| format!("cannot open `{name}`"))?,
            Some(("s3", _)) => bucket(name, checksums)?,
            Some(_) => {
                bail!("invalid location `{name}`: expected a directory or `s3://bucket/prefix`")
            }
        };
        let name = name.to_owned();
        Ok(Self { store, name })
    }

    /// Reads a file, or returns `None` if it does not exist.
    pub async fn read(&self, file: &str) -> anyhow::Result<Option<Bytes>> {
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
    pub async fn write(&self, file: &str, bytes: Bytes) -> anyhow::Result<()> {
        let written = self.store.put(&Path::from(file), bytes.into()).await;
        written.with_context(|| format!("cannot write {}", self.describe(file)))?;
        Ok(())
    }

    /// Writes a file durably unless it exists. Returns whether it was written.
    pub async fn create(&self, file: &str, bytes: Bytes) -> anyhow::Result<bool> {
        let (path, mode) = (Path::from(file), PutMode::Create.into());
        match self.store.put_opts(&path, bytes.into(), mode).await {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => {
                Err(error).with_context(|| format!("cannot write {}", self.describe(file)))
            }
        }
    }

    /// Removes a file if it exists.
    pub async fn remove(&self, file: &str) -> anyhow::Result<()> {
        match self.store.delete(&Path::from(file)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => {
                Err(error).with_context(|| format!("cannot remove {}", self.describe(file)))
            }
        }
    }

    /// Formats a file's path for error messages.
    pub fn describe(&self, file: &str) -> String {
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

#[cfg(feature = "s3")]
fn bucket(address: &str, checksums: bool) -> anyhow::Result<Arc<dyn ObjectStore>> {
    let bucket = crate::bucket::Bucket::open(address, checksums)?;
    Ok(Arc::new(bucket.into_store()))
}

#[cfg(not(feature = "s3"))]
fn bucket(address: &str, _: bool) -> anyhow::Result<Arc<dyn ObjectStore>> {
    bail!("cannot open `{address}`: this build does not support S3; rebuild with the `s3` feature")
}
