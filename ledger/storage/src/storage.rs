//! Named files, each written atomically.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, GetResult, ObjectStore, ObjectStoreExt as _, PutMode, PutResult};

use crate::mount;

mod probe;
mod versions;

pub use probe::Probed;

/// Attempts of a conditional write that collides with another request.
const CONFLICT_ATTEMPTS: u32 = 5;
const CONFLICT_PAUSE: Duration = Duration::from_millis(100);

/// The time for which a bucket may be silent. The library's own read timeout also limits the length
/// of an upload, so it cannot be used.
const SILENCE_MAX: Duration = Duration::from_mins(1);
/// The slowest upload that still gets through, in bytes a second.
const UPLOAD_RATE_MIN: u64 = 100_000;

/// A local directory or, with the `s3` feature, a bucket.
#[derive(Debug)]
pub struct Storage {
    store: Arc<dyn ObjectStore>,
    kind: Kind,
    /// The location as the user gave it.
    name: String,
    /// Where the disk of a directory was mounted when it was opened.
    mount_point: Option<PathBuf>,
    /// Whether an upload was given a version.
    has_versions: AtomicBool,
    bytes_read: AtomicU64,
    bytes_written: AtomicU64,
}

#[derive(Debug)]
enum Kind {
    Directory(PathBuf),
    #[cfg(feature = "s3")]
    Bucket(Box<crate::Remote>),
}

impl Storage {
    /// Opens a location. If `create` is set, a missing directory is created.
    pub fn open(name: &str, create: bool) -> anyhow::Result<Self> {
        // A mistyped bucket must not become a directory.
        let is_bucket = ["s3:", "az:", "gs:"]
            .iter()
            .any(|scheme| name.starts_with(scheme));
        let (store, kind) = if is_bucket || name.contains("://") {
            open_bucket(name)?
        } else {
            let store =
                open_directory(name, create).with_context(|| format!("cannot open `{name}`"))?;
            (store, Kind::Directory(name.into()))
        };

        let mount_point = match &kind {
            Kind::Directory(root) => Some(mount::point_of(root)?),
            #[cfg(feature = "s3")]
            Kind::Bucket(_) => None,
        };
        Ok(Self {
            store,
            kind,
            mount_point,
            name: name.to_owned(),
            has_versions: AtomicBool::new(false),
            bytes_read: AtomicU64::new(0),
            bytes_written: AtomicU64::new(0),
        })
    }

    /// Same as [`Storage::open`] with `create`.
    pub fn open_locked(name: &str) -> anyhow::Result<Self> {
        Self::open(name, true)
    }

    /// Reads a file, or returns `None` if it does not exist.
    pub async fn read(&self, file: &str) -> anyhow::Result<Option<Bytes>> {
        let Some(found) = self.get(file).await? else {
            return Ok(None);
        };

        let bytes = self.download(found).await;
        let bytes = bytes.map_err(|error| self.failure("read", file, error))?;
        self.bytes_read.fetch_add(bytes.len().try_into()?, Relaxed);
        Ok(Some(bytes))
    }

    /// Returns a file's length, or `None` if it does not exist.
    pub async fn len(&self, file: &str) -> anyhow::Result<Option<u64>> {
        Ok(self.get(file).await?.map(|found| found.meta.size))
    }

    /// Lists the files directly in `folder`, by their path and with their lengths. A directory's list
    /// includes what interrupted writes left. Returns `None` if the store has no such call.
    #[cfg_attr(
        not(feature = "s3"),
        expect(clippy::unused_async, reason = "only a bucket is asked")
    )]
    pub async fn list(&self, folder: &str) -> anyhow::Result<Option<BTreeMap<String, u64>>> {
        match &self.kind {
            Kind::Directory(root) => {
                let files = list_directory(root, folder).map(Some);
                files.with_context(|| format!("cannot list {}", self.describe(folder)))
            }
            #[cfg(feature = "s3")]
            Kind::Bucket(_) => match self.list_bucket(Some(&folder.into())).await {
                Ok(found) => {
                    let files = found.objects.into_iter();
                    Ok(Some(
                        files
                            .map(|object| (object.location.into(), object.size))
                            .collect(),
                    ))
                }
                Err(error) if is_unsupported(&error) => Ok(None),
                Err(error) => Err(self.failure("list", folder, error)),
            },
        }
    }

    /// Lists the names of the folders at the top. It is empty if the store has no such call.
    #[cfg_attr(
        not(feature = "s3"),
        expect(clippy::unused_async, reason = "only a bucket is asked")
    )]
    pub async fn folders(&self) -> anyhow::Result<Vec<String>> {
        match &self.kind {
            Kind::Directory(root) => {
                let entries = std::fs::read_dir(root)?.collect::<Result<Vec<_>, _>>()?;
                let folders = entries.iter().filter(|entry| entry.path().is_dir());
                Ok(folders
                    .filter_map(|entry| entry.file_name().into_string().ok())
                    .collect())
            }
            #[cfg(feature = "s3")]
            Kind::Bucket(_) => match self.list_bucket(None).await {
                Ok(found) => Ok(found
                    .common_prefixes
                    .into_iter()
                    .map(String::from)
                    .collect()),
                Err(error) if is_unsupported(&error) => Ok(Vec::new()),
                Err(error) => Err(self.failure("list", "", error)),
            },
        }
    }

    /// Fails if a directory or its disk has gone. A write would create it again, on another disk.
    pub fn require_present(&self) -> anyhow::Result<()> {
        let Some(point) = &self.mount_point else {
            return Ok(());
        };
        let name = &self.name;
        mount::require(point).with_context(|| format!("cannot open `{name}`"))?;
        if !std::path::Path::new(name).is_dir() {
            bail!("cannot open `{name}`: there is no such directory");
        }
        Ok(())
    }

    /// Writes a file durably.
    pub async fn write(&self, file: &str, bytes: Bytes) -> anyhow::Result<()> {
        self.require_present()?;
        let written = self.put(file, bytes, PutMode::Overwrite).await;
        written.map_err(|error| self.failure("write", file, error))
    }

    /// Writes a file durably unless it exists. Returns whether it was written.
    pub async fn create(&self, file: &str, bytes: Bytes) -> anyhow::Result<bool> {
        self.require_present()?;
        match (
            self.put(file, bytes.clone(), PutMode::Create).await,
            &self.kind,
        ) {
            (Ok(()), _) => Ok(true),
            (Err(Error::AlreadyExists { .. }), _) => Ok(false),
            (Err(_), Kind::Directory(root)) => self.create_under_lock(root, file, bytes).await,
            #[cfg(feature = "s3")]
            (Err(error), Kind::Bucket(_)) => Err(self.failure("write", file, error)),
        }
    }

    /// The library creates a file by a hard link, which exFAT and many shares refuse.
    async fn create_under_lock(
        &self,
        root: &std::path::Path,
        file: &str,
        bytes: Bytes,
    ) -> anyhow::Result<bool> {
        let directory = std::fs::File::open(root)?;
        let locked = tokio::task::spawn_blocking(move || directory.lock().map(|()| directory));
        let context = || format!("cannot write {}", self.describe(file));
        let _lock = locked.await?.with_context(context)?;

        if root.join(file).try_exists().with_context(context)? {
            return Ok(false);
        }
        self.write(file, bytes).await.map(|()| true)
    }

    /// Returns whether [`Self::create`] failed because the store has no conditional writes at all.
    pub fn lacks_conditional_writes(error: &anyhow::Error) -> bool {
        let is_declared = matches!(error.downcast_ref(), Some(Error::NotImplemented { .. }));
        let text = format!("{error:#}");
        is_declared || text.contains("501 Not Implemented") || text.contains("NotImplemented")
    }

    /// Removes a file if it exists. A bucket may keep it as an old version.
    pub async fn remove(&self, file: &str) -> anyhow::Result<()> {
        match &self.kind {
            Kind::Directory(root) => match tokio::fs::remove_file(root.join(file)).await {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                result => result.with_context(|| format!("cannot remove {}", self.describe(file))),
            },
            #[cfg(feature = "s3")]
            Kind::Bucket(remote) => {
                let path = Path::from(file);
                let deleted = self.within(SILENCE_MAX, self.store.delete(&path)).await;
                // The library uses S3's bulk call, which some stores lack.
                if deleted.is_err()
                    && let Some(bucket) = remote.s3()
                    && bucket.delete(file).await.is_ok()
                {
                    return Ok(());
                }

                match deleted {
                    Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
                    Err(error) => Err(self.failure("remove", file, error)),
                }
            }
        }
    }

    /// Returns the number of bytes that were read from files so far.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Relaxed)
    }

    /// Returns the number of bytes that were written so far.
    pub fn bytes_written(&self) -> u64 {
        self.bytes_written.load(Relaxed)
    }

    /// Returns the location as it was given.
    pub fn location(&self) -> &str {
        &self.name
    }

    /// Formats a file's path for error messages.
    pub fn describe(&self, file: &str) -> String {
        format!("`{}/{file}`", self.name.trim_end_matches('/'))
    }

    async fn get(&self, file: &str) -> anyhow::Result<Option<GetResult>> {
        let path = Path::from(file);
        match self.within(SILENCE_MAX, self.store.get(&path)).await {
            Ok(found) => Ok(Some(found)),
            Err(error @ Error::NotFound { .. }) if !is_missing_bucket(&error) => Ok(None),
            Err(error) => Err(self.failure("read", file, error)),
        }
    }

    async fn put(&self, file: &str, bytes: Bytes, mode: PutMode) -> object_store::Result<()> {
        let path = Path::from(file);
        let len = bytes.len().try_into().unwrap_or(u64::MAX);
        let time = SILENCE_MAX + Duration::from_secs(len / UPLOAD_RATE_MIN);
        let upload = put(&*self.store, &path, bytes, mode);
        let result = self.within(time, upload).await?;

        self.has_versions
            .fetch_or(result.version.is_some(), Relaxed);
        self.bytes_written.fetch_add(len, Relaxed);
        Ok(())
    }

    async fn download(&self, found: GetResult) -> object_store::Result<Bytes> {
        if matches!(self.kind, Kind::Directory(_)) {
            return found.bytes().await;
        }

        let mut chunks = found.into_stream();
        let mut bytes = Vec::new();
        while let Some(chunk) = self.within(SILENCE_MAX, chunks.try_next()).await? {
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes.into())
    }

    /// A list can have many pages.
    #[cfg(feature = "s3")]
    async fn list_bucket(
        &self,
        folder: Option<&Path>,
    ) -> object_store::Result<object_store::ListResult> {
        self.within(SILENCE_MAX * 5, self.store.list_with_delimiter(folder))
            .await
    }

    /// Limits the time of a request to a bucket.
    async fn within<T>(
        &self,
        time: Duration,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> object_store::Result<T> {
        if matches!(self.kind, Kind::Directory(_)) {
            return request.await;
        }

        let outcome = tokio::time::timeout(time, request).await;
        outcome.map_err(|_| Error::Generic {
            store: "bucket",
            source: format!("no response within {} s", time.as_secs()).into(),
        })?
    }

    fn failure(&self, action: &str, file: &str, error: Error) -> anyhow::Error {
        let cause = if is_missing_bucket(&error) {
            anyhow!("the bucket does not exist")
        } else {
            error.into()
        };
        cause.context(format!("cannot {action} {}", self.describe(file)))
    }
}

/// Uploads an object. S3 asks for a retry after a conflict, which the library reports as if the
/// object existed.
pub(crate) async fn put(
    store: &dyn ObjectStore,
    path: &Path,
    bytes: Bytes,
    mode: PutMode,
) -> object_store::Result<PutResult> {
    let mut attempt = 1;
    loop {
        let upload = store.put_opts(path, bytes.clone().into(), mode.clone().into());
        match upload.await {
            Err(Error::AlreadyExists { source, .. })
                if source.to_string().contains("ConditionalRequestConflict") =>
            {
                if attempt == CONFLICT_ATTEMPTS {
                    return Err(Error::Generic {
                        store: "S3",
                        source,
                    });
                }
            }
            result => return result,
        }
        tokio::time::sleep(CONFLICT_PAUSE * attempt).await;
        attempt += 1;
    }
}

/// Returns whether the bucket itself was not found, which the library reports like a missing object.
pub(crate) fn is_missing_bucket(error: &Error) -> bool {
    let text = error.to_string();
    text.contains("NoSuchBucket") || text.contains("ContainerNotFound")
}

/// Returns whether a list failed because the store lacks the call. Such an error has no kind.
#[cfg(feature = "s3")]
fn is_unsupported(error: &Error) -> bool {
    let text = error.to_string();
    let statuses = ["404 Not Found", "501 Not Implemented"];
    !is_missing_bucket(error) && statuses.iter().any(|status| text.contains(status))
}

fn list_directory(root: &std::path::Path, folder: &str) -> anyhow::Result<BTreeMap<String, u64>> {
    let mut files = BTreeMap::new();
    let entries = match std::fs::read_dir(root.join(folder)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(files),
        entries => entries?,
    };

    for entry in entries {
        let entry = entry?;
        let metadata = match std::fs::metadata(entry.path()) {
            // Another process may be removing files.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        if let Some(name) = entry.file_name().to_str()
            && metadata.is_file()
        {
            let path = format!("{folder}/{name}");
            files.insert(path.trim_start_matches('/').to_owned(), metadata.len());
        }
    }
    Ok(files)
}

fn open_directory(path: &str, create: bool) -> anyhow::Result<Arc<dyn ObjectStore>> {
    if create {
        std::fs::create_dir_all(path)?;
    } else if !std::path::Path::new(path).is_dir() {
        bail!("there is no such directory");
    }
    let folder = LocalFileSystem::new_with_prefix(path)?;
    Ok(Arc::new(folder.with_fsync(true)))
}

#[cfg(feature = "s3")]
fn open_bucket(address: &str) -> anyhow::Result<(Arc<dyn ObjectStore>, Kind)> {
    let remote = crate::Remote::open(address)?;
    Ok((remote.store(), Kind::Bucket(Box::new(remote))))
}

#[cfg(not(feature = "s3"))]
fn open_bucket(address: &str) -> anyhow::Result<(Arc<dyn ObjectStore>, Kind)> {
    bail!(
        "cannot open `{address}`: this build does not support buckets; rebuild with the `s3` feature"
    )
}
