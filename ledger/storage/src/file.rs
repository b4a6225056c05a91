//! Atomic, durable writes, and locks that end with their process.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, DirEntry, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, BufWriter, Write as _};
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tempfile::{NamedTempFile, TempPath};

/// Starts the name of a backup's temporary directory, which a restore may find in its target.
pub const SCRATCH_PREFIX: &str = "candor-rehearsal-";

/// Temporary files are named `.candor-<random>.tmp`. Readers of Parquet skip such names.
const TEMPORARY_PREFIX: &str = ".candor-";
const TEMPORARY_SUFFIX: &str = ".tmp";

/// A temporary file that has not changed for this long belongs to a writer that was killed.
const STALE_AFTER: Duration = Duration::from_hours(1);

/// Creates or replaces a file with the defaults of [`AtomicWrite`].
pub fn replace(path: &Path, bytes: impl AsRef<[u8]>) -> io::Result<()> {
    AtomicWrite::new(path).write(bytes)
}

/// Creates a file that only its owner can read. Fails with `AlreadyExists` if the name is taken.
pub fn create_secret(path: &Path, bytes: impl AsRef<[u8]>) -> io::Result<()> {
    AtomicWrite::new(path).private().create_new().write(bytes)
}

/// The write of a complete file. A crash leaves the old file or the new one, and the new one is
/// durable on return. A symbolic link at the path is replaced, not followed.
///
/// The bytes go to a temporary file in the same directory, whose name is unique, so writers need no
/// lock. Those of killed writers are removed when a later process first writes to the directory.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct AtomicWrite<'a> {
    path: &'a Path,
    temporary: Option<&'a Path>,
    /// See [`AtomicWrite::like`].
    like: Option<&'a Metadata>,
    is_private: bool,
    must_be_new: bool,
}

impl<'a> AtomicWrite<'a> {
    /// Prepares to create or replace `path`, with the permissions that the umask allows.
    pub fn new(path: &'a Path) -> Self {
        Self {
            path,
            temporary: None,
            like: None,
            is_private: false,
            must_be_new: false,
        }
    }

    /// Lets only the owner read the file, from its first byte on.
    pub fn private(mut self) -> Self {
        self.is_private = true;
        self
    }

    /// Gives the file the owner, group and permissions of another, usually the one it replaces.
    pub fn like(mut self, other: &'a Metadata) -> Self {
        self.like = Some(other);
        self.private()
    }

    /// Fails with `AlreadyExists` instead of replacing a file.
    pub fn create_new(mut self) -> Self {
        self.must_be_new = true;
        self
    }

    /// Names the temporary file, for a caller that is the only writer and must be able to find and
    /// erase what a crash left behind.
    pub fn temporary(mut self, path: &'a Path) -> Self {
        self.temporary = Some(path);
        self
    }

    /// Writes `bytes`.
    pub fn write(self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        // Unbuffered, so that no copy of a secret stays in freed memory.
        let written = self.write_with(|out| out.get_mut().write_all(bytes.as_ref()));
        written.map(drop)
    }

    /// Writes the output of `contents`, and returns its size. If `contents` fails, nothing changes.
    pub fn write_with(
        self,
        contents: impl FnOnce(&mut BufWriter<&File>) -> io::Result<()>,
    ) -> io::Result<u64> {
        // It is removed when dropped: it may hold secrets, and the disk may be full.
        let temporary = self.create_temporary()?;
        let size = self.write_and_sync(temporary.as_file(), contents)?;

        if self.must_be_new {
            temporary.persist_noclobber(self.path)?;
        } else {
            temporary.persist(self.path)?;
        }
        sync_parent(self.path)?;
        Ok(size)
    }

    fn create_temporary(&self) -> io::Result<NamedTempFile> {
        let mut options = write_options(self.is_private);
        options.create_new(true);
        if let Some(path) = self.temporary {
            // A leftover may have other permissions. If it cannot be removed, `open` fails.
            drop(fs::remove_file(path));
            let file = options.open(path)?;
            return Ok(NamedTempFile::from_parts(
                file,
                TempPath::try_from_path(path)?,
            ));
        }

        let directory = parent(self.path);
        remove_stale_files_once(directory);
        tempfile::Builder::new()
            .prefix(TEMPORARY_PREFIX)
            .suffix(TEMPORARY_SUFFIX)
            .make_in(directory, |path| options.open(path))
    }

    /// Writes the temporary file durably, and returns its size.
    fn write_and_sync(
        &self,
        file: &File,
        contents: impl FnOnce(&mut BufWriter<&File>) -> io::Result<()>,
    ) -> io::Result<u64> {
        let mut out = BufWriter::new(file);
        contents(&mut out)?;
        out.flush()?;

        if let Some(other) = self.like {
            #[cfg(unix)]
            fchown(file, Some(other.uid()), Some(other.gid()))?;
            file.set_permissions(other.permissions())?;
        }

        file.sync_all()?;
        Ok(file.metadata()?.len())
    }
}

/// Creates a lock file if it is missing, and locks it until the returned file is closed or the
/// process ends. Returns `None` if it is already locked.
pub fn lock(path: &Path) -> io::Result<Option<File>> {
    try_lock(write_options(true).create(true).open(path)?)
}

/// Like [`lock`], for a file or directory that is already open.
pub fn try_lock(file: File) -> io::Result<Option<File>> {
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Creates a directory and its missing parents, which only their owner can enter.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    builder.mode(0o700);
    builder.recursive(true).create(path)
}

/// Makes the creation, renaming or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    sync_directory(parent(path))
}

/// Makes the names in a directory durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    // Other systems cannot open a directory as a file.
    if cfg!(unix) {
        File::open(path)?.sync_all()?;
    }
    Ok(())
}

/// Returns the directory that contains `path`, which is `.` for a bare name.
pub fn parent(path: &Path) -> &Path {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn write_options(is_private: bool) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    if is_private {
        #[cfg(unix)]
        options.mode(0o600);
    }
    options
}

/// Removes the temporary files of killed writers, on this process's first write to the directory.
fn remove_stale_files_once(directory: &Path) {
    static CLEANED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

    let is_first_visit = CLEANED
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .insert(directory.to_owned());
    if !is_first_visit {
        return;
    }

    let is_stale = |entry: &DirEntry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        name.starts_with(TEMPORARY_PREFIX)
            && name.ends_with(TEMPORARY_SUFFIX)
            && age().is_some_and(|age| age > STALE_AFTER)
    };

    let Ok(entries) = fs::read_dir(directory) else {
        return;
    };
    for stale in entries.flatten().filter(is_stale) {
        drop(fs::remove_file(stale.path()));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::io::ErrorKind;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn count(directory: &tempfile::TempDir) -> usize {
        fs::read_dir(directory).unwrap().count()
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn concurrent_writers_leave_one_complete_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = &dir.path().join("checkpoint.note");
        std::thread::scope(|scope| {
            for writer in 0..8_u8 {
                scope.spawn(move || (0..20).for_each(|_| replace(path, [writer; 100]).unwrap()));
            }
        });
        let stored = fs::read(path).unwrap();
        assert!(stored.len() == 100 && stored.iter().all(|byte| stored.first() == Some(byte)));
        assert_eq!(count(&dir), 1);
    }

    #[test]
    fn a_failed_write_changes_nothing_and_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        create_secret(&path, "first").unwrap();
        let error = create_secret(&path, "second").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AlreadyExists);

        let interrupted = AtomicWrite::new(&path).write_with(|out| {
            out.write_all(&[0; 10_000])?;
            Err(ErrorKind::StorageFull.into())
        });
        assert_eq!(interrupted.unwrap_err().kind(), ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"first");
        assert_eq!((count(&dir), mode(&path)), (1, 0o600));
    }

    #[test]
    fn permissions_come_from_the_caller_and_not_from_a_leftover() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let leftover = dir.path().join("file.new");
        fs::write(&leftover, "a longer text").unwrap();
        fs::set_permissions(&leftover, fs::Permissions::from_mode(0o664)).unwrap();
        let shared = fs::metadata(&leftover).unwrap();
        let write = AtomicWrite::new(&path).temporary(&leftover).private();
        assert_eq!(write.write_with(|out| out.write_all(b"new")).unwrap(), 3);
        assert_eq!((count(&dir), mode(&path)), (1, 0o600));
        AtomicWrite::new(&path).like(&shared).write("new").unwrap();
        assert_eq!(mode(&path), 0o664);
    }

    #[test]
    fn only_our_stale_temporary_files_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let long_ago = std::time::SystemTime::now() - 2 * STALE_AFTER;
        let stale = dir.path().join(".candor-0-0.tmp");
        let foreign = dir.path().join("other.tmp");
        let config = dir.path().join(".candor-rc");
        let fresh = dir.path().join(".candor-0-1.tmp");
        for old in [&stale, &foreign, &config] {
            File::create(old).unwrap().set_modified(long_ago).unwrap();
        }

        File::create(&fresh).unwrap();
        replace(&dir.path().join("file"), "new").unwrap();
        assert!(!stale.exists() && foreign.exists() && config.exists() && fresh.exists());
    }

    #[test]
    fn a_lock_has_one_holder_until_it_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let held = lock(&path).unwrap().unwrap();
        assert!(lock(&path).unwrap().is_none());
        drop(held);
        assert!(lock(&path).unwrap().is_some());
    }
}
