//! Temporary directories for large audits and trial restores.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::Context as _;
use candor_storage::file::SCRATCH_PREFIX;
use tempfile::TempDir;

/// The file in a directory that is locked while the directory is in use.
const LOCK: &str = "lock";

/// A directory that is removed when this is dropped.
pub struct Scratch {
    directory: TempDir,
    _lock: File,
}

impl Scratch {
    pub fn create(parent: &Path) -> anyhow::Result<Self> {
        let create = || {
            // It holds every tenant's subjects, and its parent may be shared with other users.
            let directory = tempfile::Builder::new()
                .prefix(SCRATCH_PREFIX)
                .permissions(Permissions::from_mode(0o700))
                .tempdir_in(parent)?;
            let lock = File::create(directory.path().join(LOCK))?;
            lock.lock()?;
            anyhow::Ok(Self {
                directory,
                _lock: lock,
            })
        };
        create().with_context(|| format!("cannot use `{}`", parent.display()))
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// Removes what killed processes left, which may hold contents that were erased since.
pub fn remove_abandoned(parent: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with(SCRATCH_PREFIX)
            && let Ok(lock) = File::open(entry.path().join(LOCK))
            && lock.try_lock().is_ok()
        {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}
