//! The location to which nodes move old ledger files.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use candor_macros::compiled_once;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _, PutMode};

use crate::storage::{is_missing_bucket, put};

/// Interrupted uploads to a directory leave `<name>#1`, `<name>#2` and so on.
const LEFTOVERS_MAX: u32 = 32;
/// No upload takes this long, so an older one of those files is no longer being written.
const LEFTOVER_AGE: Duration = Duration::from_hours(1);

/// A directory or bucket whose objects are read by range. It has no way to remove one.
#[derive(Debug)]
pub struct Archive(Location);

#[derive(Debug)]
enum Location {
    /// Never created here: a missing directory may be a volume that is not mounted.
    Directory(PathBuf),
    #[cfg(feature = "s3")]
    Bucket(Box<crate::Remote>),
}

impl Archive {
    /// Parses a directory's path or a bucket's address, without accessing it.
    pub fn open(location: &str) -> anyhow::Result<Self> {
        if !location.contains("://") {
            return Ok(Self(Location::Directory(location.into())));
        }

        #[cfg(feature = "s3")]
        {
            // Readers are waiting, so an outage is reported quickly.
            let retry = object_store::RetryConfig {
                max_retries: 2,
                ..object_store::RetryConfig::default()
            };
            let remote = crate::Remote::open_with(location, retry)?;
            Ok(Self(Location::Bucket(Box::new(remote))))
        }
        #[cfg(not(feature = "s3"))]
        bail!("cannot open `{location}`: this build does not support buckets")
    }

    /// Reads a range, or as much of it as the object has. Returns `None` if there is no such object.
    pub async fn read(&self, name: &str, range: Range<u64>) -> anyhow::Result<Option<Bytes>> {
        let store = self.open_store().await?;
        let path = Path::from(name);
        let start = range.start;
        match store.get_range(&path, range).await {
            Ok(bytes) => Ok(Some(bytes)),
            // A mistyped bucket has not lost any object.
            Err(error) if is_missing_bucket(&error) => bail!("the bucket does not exist"),
            Err(Error::NotFound { .. }) => Ok(None),
            // A range that starts past the end fails with an error of no particular kind.
            Err(error) => match store.head(&path).await {
                Ok(object) if object.size <= start => Ok(Some(Bytes::new())),
                _ => Err(error.into()),
            },
        }
    }

    /// Creates an object atomically. Does nothing if the name is taken.
    pub async fn create(&self, name: &str, bytes: Bytes) -> anyhow::Result<()> {
        let store = self.open_store().await?;
        let path = Path::from(name);
        match put(&*store, &path, bytes, PutMode::Create).await {
            Ok(_) | Err(Error::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Replaces an object atomically. A bucket may keep the old version.
    pub async fn replace(&self, name: &str, bytes: Bytes) -> anyhow::Result<()> {
        let store = self.open_store().await?;
        put(&*store, &Path::from(name), bytes, PutMode::Overwrite).await?;
        Ok(())
    }

    /// Removes all versions of an object but the newest, and what interrupted uploads left of it.
    /// Returns the reason if the bucket keeps a version, or does not tell whether it does.
    ///
    /// # Errors
    /// Fails without removing a version unless the newest has exactly the bytes `newest`.
    #[compiled_once]
    pub async fn remove_old_versions(
        &self,
        name: &str,
        newest: &[u8],
    ) -> anyhow::Result<Option<String>> {
        // Only a bucket has versions.
        #[cfg(not(feature = "s3"))]
        let _ = newest;

        match &self.0 {
            Location::Directory(directory) => {
                remove_leftovers(directory, name).await.map(|()| None)
            }
            #[cfg(feature = "s3")]
            Location::Bucket(remote) => remote.remove_old_versions(name, newest).await,
        }
    }

    /// Makes an existing object durable. In a bucket, every visible object is.
    pub async fn sync(&self, name: &str) -> anyhow::Result<()> {
        match &self.0 {
            Location::Directory(directory) => {
                for path in [&directory.join(name), directory] {
                    tokio::fs::File::open(path).await?.sync_all().await?;
                }
            }
            #[cfg(feature = "s3")]
            Location::Bucket(_) => {}
        }
        Ok(())
    }

    /// Returns whether this is a bucket that locks new objects in compliance mode. Fails if
    /// that is unknown.
    #[cfg_attr(feature = "s3", compiled_once)]
    #[cfg_attr(
        not(feature = "s3"),
        expect(clippy::unused_async, reason = "only a bucket is asked")
    )]
    pub async fn is_locked(&self) -> anyhow::Result<bool> {
        match &self.0 {
            Location::Directory(_) => Ok(false),
            #[cfg(feature = "s3")]
            Location::Bucket(remote) => {
                let bucket = remote.s3().context("only the locks of S3 can be read")?;
                bucket.is_locked().await
            }
        }
    }

    async fn open_store(&self) -> anyhow::Result<Arc<dyn ObjectStore>> {
        match &self.0 {
            Location::Directory(directory) => {
                // Opening resolves the path, which blocks on a hung network mount.
                let directory = directory.clone();
                let open = move || LocalFileSystem::new_with_prefix(directory);
                let opened = tokio::task::spawn_blocking(open)
                    .await?
                    .context("cannot open the directory")?;
                Ok(Arc::new(opened.with_fsync(true)))
            }
            #[cfg(feature = "s3")]
            Location::Bucket(remote) => Ok(remote.store()),
        }
    }
}

async fn remove_leftovers(directory: &std::path::Path, name: &str) -> anyhow::Result<()> {
    for number in 1..=LEFTOVERS_MAX {
        let path = directory.join(format!("{name}#{number}"));
        let written = match tokio::fs::metadata(&path).await {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata?.modified()?,
        };

        // Another upload would take the name, and its writer would then rename a partial file.
        let is_abandoned = written.elapsed().is_ok_and(|age| age > LEFTOVER_AGE);
        ensure!(is_abandoned, "`{name}#{number}` may still be an upload");
        tokio::fs::remove_file(&path).await?;
    }
    Ok(())
}
