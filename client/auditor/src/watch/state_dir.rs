//! The watcher's directory.
//!
//! ```text
//! checker.key, witness.key   the secret keys
//! checkpoint                 the newest checkpoint up to which the ledger was replayed
//! cosigned/<origin hash>     the newest cosigned note of each log
//! misbehaviour/<origin hash>.json
//! replay/                    everything that can be rebuilt from the ledger
//! ```

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use candor_ledger::digest::sha256_parts;
use candor_storage::file::{self, AtomicWrite};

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
            file::create_private_directory(&root.join(name)).map_err(failed)?;
        }

        let lock = file::lock(&root.join("lock"))
            .map_err(failed)?
            .ok_or_else(|| WatchError::file(root, "another watcher is using it"))?;
        for dir in [root.to_owned(), root.join("..")] {
            file::sync_directory(&dir).map_err(failed)?;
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

    /// Replaces a file durably. A crash leaves the old or the new contents.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), WatchError> {
        let path = self.path(name);
        AtomicWrite::new(&path)
            .private()
            .write(text)
            .map_err(|error| WatchError::file(&path, error))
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
