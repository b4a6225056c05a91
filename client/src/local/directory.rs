//! The directory of a local ledger, and the file locks through which its processes cooperate.
//!
//! The kernel releases a lock when its process ends, however it ends, so none is ever stale.

use std::fs::{self, File, Metadata, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use candor_storage::file;

/// Holds the lock files. It is created first, and so marks a directory as a ledger's.
const LOCKS: &str = ".candor-locks";
/// The names that a new volume, or an empty directory in a repository, may have.
const PLACEHOLDERS: [&str; 4] = ["lost+found", ".gitkeep", ".keep", ".DS_Store"];

/// A lock file of a [`LedgerDirectory`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum DirectoryLock {
    /// Shared by the processes that have the ledger open.
    Clients,
    /// Held by the process that may change the directory.
    Server,
    /// Held by that process while it accepts requests.
    Ready,
    /// Held by a `candor serve` that a person started. An on-demand server gives way to it.
    Foreground,
}

/// A directory that holds a ledger, and that only the current user can enter.
#[derive(Debug)]
pub struct LedgerDirectory {
    path: PathBuf,
    /// Kept open, so that no later directory gets its inode number.
    locks: File,
}

impl LedgerDirectory {
    /// The file in which a server says what is wrong with the backup. Otherwise it does not exist.
    pub const BACKUP_PROBLEM: &str = "data/backup-problem";

    /// Exists while no person has confirmed the clock after a large step, and says why.
    pub const CLOCK_UNCONFIRMED: &str = "data/clock-unconfirmed";
    /// The same, if the node has found the clock far ahead at a start.
    pub const START_UNCONFIRMED: &str = "data/node/clock-unconfirmed";

    /// Exists while the console that a server runs keeps failing, and says how.
    pub const CONSOLE_PROBLEM: &str = "data/console-problem";

    /// Exists while another directory continues the same ledger, and says what to do.
    pub const RIVAL: &str = "data/rival";

    /// Marks the temporary copy through which a read-only directory is served.
    pub const READ_ONLY: &str = ".read-only";

    /// Returns whether a directory is a ledger's.
    pub fn exists(path: &Path) -> bool {
        path.join(LOCKS).is_dir()
    }

    /// Returns whether a configuration file is in a ledger's directory.
    pub fn exists_beside(config: &Path) -> bool {
        Self::exists(file::parent(config))
    }

    /// Opens a ledger's directory, or claims one that is empty or missing.
    pub fn open(path: &Path) -> io::Result<Self> {
        if path.is_file() {
            return Err(io::Error::other("it is a file: name a directory"));
        }

        file::create_private_directory(path)?;
        let path = path.canonicalize()?;
        let metadata = fs::metadata(&path)?;
        let is_own = require_trusted_owner(&metadata)?;

        // In this order, the files of a concurrent first start are not taken for somebody else's.
        let is_placeholder =
            |entry: fs::DirEntry| PLACEHOLDERS.iter().any(|name| entry.file_name() == *name);
        let is_empty = fs::read_dir(&path)?.all(|entry| entry.is_ok_and(is_placeholder));
        if !is_empty && !has_ledger(&path) {
            return Err(io::Error::other(
                "it contains other files: name a new or empty directory",
            ));
        }

        if is_own && metadata.mode() & 0o077 != 0 {
            fs::set_permissions(&path, Permissions::from_mode(0o700))?;
        }
        file::create_private_directory(&path.join(LOCKS))?;
        let locks = File::open(path.join(LOCKS))?;
        if !is_own && locks.metadata()?.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::Error::other("its ledger belongs to another user"));
        }
        Ok(Self { path, locks })
    }

    /// The absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Fails if the path no longer leads to this directory.
    pub fn check_in_place(&self) -> io::Result<()> {
        let identity = |metadata: Metadata| (metadata.dev(), metadata.ino());
        let opened = identity(self.locks.metadata()?);
        match fs::metadata(self.path.join(LOCKS)).map(identity) {
            Ok(found) if found == opened => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Err(io::Error::other(
                "the directory was moved or deleted while it was in use",
            )),
        }
    }

    /// Opens a lock file without locking it.
    pub fn lock_file(&self, lock: DirectoryLock) -> io::Result<LockFile> {
        let name = match lock {
            DirectoryLock::Clients => "clients",
            DirectoryLock::Server => "server",
            DirectoryLock::Ready => "ready",
            DirectoryLock::Foreground => "foreground",
        };

        self.check_in_place()?;
        File::options()
            .read(true)
            .append(true)
            .create(true)
            .open(self.path.join(LOCKS).join(name))
            .map(LockFile)
    }

    /// Returns whether a process holds a lock exclusively.
    pub fn is_held(&self, lock: DirectoryLock) -> io::Result<bool> {
        self.lock_file(lock)?.is_held()
    }
}

/// An open lock file. Its lock lasts until this process and its forks have all closed it.
#[derive(Debug)]
pub struct LockFile(File);

impl LockFile {
    /// Takes the lock exclusively if it is free. [`Self::is_held`] occupies it for a moment.
    pub fn try_lock(&self) -> io::Result<bool> {
        is_acquired(self.0.try_lock())
    }

    /// Returns whether another process holds the lock exclusively.
    pub fn is_held(&self) -> io::Result<bool> {
        let is_free = self.try_lock_shared()?;
        self.unlock()?;
        Ok(!is_free)
    }

    /// Releases the lock, even if a fork has copied the descriptor.
    pub fn unlock(&self) -> io::Result<()> {
        self.0.unlock()
    }

    pub(super) fn try_lock_shared(&self) -> io::Result<bool> {
        is_acquired(self.0.try_lock_shared())
    }
}

fn is_acquired(attempt: Result<(), TryLockError>) -> io::Result<bool> {
    match attempt {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// A copy, such as that of `cp ledger/*`, may lack the locks.
pub(super) fn has_ledger(path: &Path) -> bool {
    LedgerDirectory::exists(path) || path.join("services/anchor.token").is_file()
}

/// Returns whether a directory is this user's. A container's mount is often root's, who can read
/// and change everything anyway.
pub(super) fn require_trusted_owner(metadata: &Metadata) -> io::Result<bool> {
    let is_own = metadata.uid() == rustix::process::geteuid().as_raw();
    if !is_own && metadata.uid() != 0 {
        return Err(io::Error::other("it belongs to another user"));
    }
    Ok(is_own)
}
