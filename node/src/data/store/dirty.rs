//! Tracks the files and directories written since their last fsync.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::env::{Disk, DiskFile};

/// Files and directories to sync before the next marker.
///
/// The writer marks a file dirty AFTER writing to it, and before the marker that covers those bytes
/// is drafted. So everything that a draft covers is either in this set when its marker is written,
/// or was synced for an earlier marker. A mark that comes too late belongs to a later draft.
pub(super) struct DirtyTracker<D: Disk>(Mutex<DirtySet<D::File>>);

/// A set of dirty files and directories.
pub(super) struct DirtySet<F> {
    files: BTreeMap<Arc<str>, Arc<F>>,
    dirs: BTreeSet<String>,
}

impl<F> Default for DirtySet<F> {
    fn default() -> Self {
        Self {
            files: BTreeMap::new(),
            dirs: BTreeSet::new(),
        }
    }
}

impl<D: Disk> Default for DirtyTracker<D> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<D: Disk> DirtyTracker<D> {
    /// Marks a file as written.
    pub(super) fn mark_file(&self, path: &Arc<str>, file: &Arc<D::File>) {
        let mut set = self.0.lock();
        if !set.files.contains_key(path) {
            set.files.insert(Arc::clone(path), Arc::clone(file));
        }
    }

    /// Forgets a file that a synced one has replaced.
    pub(super) fn forget_file(&self, path: &str) {
        self.0.lock().files.remove(path);
    }

    /// Marks a directory in which an entry was created or removed.
    pub(super) fn mark_dir(&self, path: &str) {
        let mut set = self.0.lock();
        if !set.dirs.contains(path) {
            set.dirs.insert(path.to_owned());
        }
    }

    /// Takes the dirty set. The caller must sync it or end the process.
    pub(super) fn take(&self) -> DirtySet<D::File> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl<F: DiskFile> DirtySet<F> {
    /// Syncs the file contents first, then the directories.
    pub(super) fn sync<D: Disk<File = F>>(self, disk: &D) -> std::io::Result<()> {
        for file in self.files.values() {
            file.sync_data()?;
        }
        for dir in &self.dirs {
            disk.sync_dir(dir)?;
        }
        Ok(())
    }
}
