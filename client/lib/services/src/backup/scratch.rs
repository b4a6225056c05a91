//! Temporary directories for large audits and trial restores.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::Context as _;
use tempfile::TempDir;

/// The start of a directory's name, and the file in it that is locked while it is in use.
const PREFIX: &str = "candor-rehearsal-";
const LOCK: &str = "lock";

/// A directory that is removed when this is dropped.
pub(super) struct Scratch {
    directory: TempDir,
    _lock: File,
}

impl Scratch {
    pub(super) fn create(parent: &Path) -> anyhow::Result<Self> {
        let create = || {
            // It holds every tenant's subjects, and its parent may be shared with other users.
            let directory = tempfile::Builder::new()
                .prefix(PREFIX)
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

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// Removes what killed processes left, which may hold contents that were erased since.
pub(super) fn remove_abandoned(parent: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && let Ok(lock) = File::open(entry.path().join(LOCK))
            && lock.try_lock().is_ok()
        {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}
