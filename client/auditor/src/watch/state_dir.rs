//! The watcher's directory.
//!
//! ```text
//! checker.key, witness.key   the secret keys
//! checkpoint                 the newest checkpoint up to which the ledger was replayed
//! cosigned/<origin hash>     the newest cosigned note of each log
//! misbehaviour/<origin hash>.json
//! replay/                    everything that can be rebuilt from the ledger
//! ```

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use candor_ledger::digest::sha256_parts;

use super::error::WatchError;

/// A state directory that no other watcher uses.
pub(super) struct StateDir {
    root: PathBuf,
    /// The operating system releases the lock when the process ends.
    _lock: File,
}

/// Returns the name of a log in paths, as in the C2SP witness protocol.
pub(super) fn origin_hash(origin: &str) -> String {
    hex::encode(sha256_parts(&[origin.as_bytes()]))
}

impl StateDir {
    /// Opens the directory, or creates it so that only its owner can read it.
    pub(super) fn open(root: &Path) -> Result<Self, WatchError> {
        let failed = |error| WatchError::file(root, error);
        for name in ["cosigned", "misbehaviour", "replay"] {
            let mut builder = fs::DirBuilder::new();
            let created = builder.recursive(true).mode(0o700).create(root.join(name));
            created.map_err(failed)?;
        }
        let lock = File::create(root.join("lock")).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => WatchError::file(root, "another watcher is using it"),
            TryLockError::Error(error) => failed(error),
        })?;
        for dir in [root.to_owned(), root.join("..")] {
            sync_dir(&dir).map_err(failed)?;
        }
        let root = root.to_owned();
        Ok(Self { root, _lock: lock })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Reads a text file, if it exists.
    pub(super) fn read(&self, name: &str) -> Result<Option<String>, WatchError> {
        read(&self.path(name))
    }

    /// Replaces a file durably. A crash leaves the old or the new contents. Each name must have only
    /// one writer at a time.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), WatchError> {
        let (path, draft) = (self.path(name), self.path(&format!("{name}.new")));
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        let written = options.open(&draft).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&draft, &path)?;
            sync_dir(path.parent().unwrap_or(&self.root))
        });
        written.map_err(|error| WatchError::file(&path, error))
    }
}

/// Reads a text file, if it exists.
pub(super) fn read(path: &Path) -> Result<Option<String>, WatchError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(WatchError::file(path, error)),
    }
}

pub(super) fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
