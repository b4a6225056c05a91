//! The layout of a spool's directory, which several processes share.
//!
//! ```text
//! source-<destination>-<name>   one for each series of numbers; see `numbering`
//! spool-<destination>-<id>/     one for each running spool, which holds an `flock` on it
//!     <id>-<number>.jsonl       a segment of which nothing was ever sent
//!     <id>-<number>.sending     a segment whose records may already be in the ledger
//! ```
//!
//! An unlocked subdirectory has no owner. Another spool takes it over by moving the segments into
//! its own, so a segment has exactly one name at every moment.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use candor_runtime::locked;
use candor_storage::file::{self, create_private_directory, sync_directory, sync_parent};

use super::numbering::{self, Source};
use crate::file::FILE_MODE;

pub(super) const PREFIX: &str = "spool-";
pub(super) const SOURCE_PREFIX: &str = "source-";
const UNSENT: &str = "jsonl";
const SENDING: &str = "sending";

/// The subdirectory that one spool owns.
pub(super) struct Directory {
    pub(super) root: PathBuf,
    path: PathBuf,
    /// Starts with the time, so that sorting by name puts older segments first.
    id: String,
    /// The start of the names of the subdirectories with the same destination.
    prefix: String,
    user: u32,
    lock: Mutex<Option<File>>,
}

impl Directory {
    /// Creates and locks a new subdirectory of `root`.
    pub(super) fn create(root: &Path, destination: &str) -> io::Result<Self> {
        let root = std::path::absolute(root)?;
        create_private_directory(&root)?;
        let prefix = format!("{PREFIX}{destination}-");

        loop {
            // Forked processes draw the same random numbers, and containers share process IDs.
            let process = std::process::id();
            let random = rand::random::<u32>();
            let id = format!("{:017}-{process}-{random:08x}", candor_runtime::now().0);
            let path = root.join(format!("{prefix}{id}"));
            create_private_directory(&path)?;

            // Until it is locked, another spool may take the directory over and remove it.
            if let Some(lock) = try_lock(&path)? {
                let user = lock.metadata()?.uid();
                let lock = Mutex::new(Some(lock));
                return Ok(Self {
                    root,
                    path,
                    id,
                    prefix,
                    user,
                    lock,
                });
            }
        }
    }

    /// Returns a subdirectory with records for a different ledger or tenant, if there is one.
    pub(super) fn other_destination(&self) -> io::Result<Option<PathBuf>> {
        Ok(self.siblings()?.into_iter().find(|path| {
            !has_prefix(path, &self.prefix) && list(path).is_ok_and(|files| !files.is_empty())
        }))
    }

    pub(super) fn create_segment(&self, number: u64) -> io::Result<(PathBuf, File)> {
        let path = self.path.join(format!("{}-{number:012}.{UNSENT}", self.id));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(FILE_MODE)
            .open(&path)?;
        Ok((path, file))
    }

    /// Takes a series of numbers that no running spool uses.
    pub(super) fn claim_source(&self) -> io::Result<Source> {
        let stem = self.root.join(self.source_prefix());
        Source::claim(&self.sources()?, &stem, &file_name(&self.path))
    }

    /// Takes over the segments that have no owner, and passes each path and size to `adopted`.
    pub(super) fn adopt(&self, mut adopted: impl FnMut(PathBuf, u64)) -> io::Result<()> {
        for sibling in self.siblings()? {
            if !has_prefix(&sibling, &self.prefix) {
                continue;
            }
            let Some(lock) = try_lock(&sibling)? else {
                continue;
            };

            let moved = self
                .settle_source(&sibling)
                .and_then(|()| self.move_segments(&sibling, &mut adopted));

            // Closing would not release a lock that a child inherited in the meantime.
            lock.unlock()?;
            moved?;
        }
        Ok(())
    }

    /// Returns the total size of the other spools' files.
    pub(super) fn bytes_of_others(&self) -> io::Result<u64> {
        // Their owners remove files and directories at any time.
        let siblings = self.siblings()?;
        let files = siblings
            .iter()
            .flat_map(|path| list(path).unwrap_or_default());
        Ok(files
            .filter_map(|path| Some(path.metadata().ok()?.len()))
            .sum())
    }

    /// Makes the names of the segments durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        sync_directory(&self.path)
    }

    /// Makes the names of the subdirectory and of the root durable.
    pub(super) fn sync_parents(&self) -> io::Result<()> {
        sync_parent(&self.path)?;
        // A root that somebody else created may be in a directory that this user cannot open.
        match sync_parent(&self.root) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            result => result,
        }
    }

    /// Gives up ownership, and removes the subdirectory if it is empty.
    pub(super) fn release(&self) {
        if let Some(lock) = locked(&self.lock).take() {
            // If either fails, the takeover after this process has ended cleans up.
            let _ = fs::remove_dir(&self.path);
            let _ = lock.unlock();
        }
    }

    /// Closes a forked child's copy of the lock, which leaves the parent's in place.
    pub(super) fn close_inherited_lock(&self) {
        // The mutex is held only by a parent that is releasing the lock anyway.
        if let Ok(mut lock) = self.lock.try_lock() {
            lock.take();
        }
    }

    /// Frees the series of numbers that a dead spool used. This must precede the takeover of its
    /// subdirectory, after which its segments are sent and gone.
    fn settle_source(&self, dead: &Path) -> io::Result<()> {
        let name = file_name(dead);
        let mut segments = list(dead)?;
        // The others were taken over, and belong to sources that were settled then.
        let id = name.trim_start_matches(&self.prefix);
        segments.retain(|path| has_prefix(path, id));
        numbering::settle(&self.sources()?, &name, &segments)
    }

    /// Lists the files of this user's sources for the same destination.
    fn sources(&self) -> io::Result<Vec<PathBuf>> {
        let prefix = self.source_prefix();
        let mut paths = list(&self.root)?;
        let is_own = |metadata: fs::Metadata| metadata.is_file() && metadata.uid() == self.user;
        paths.retain(|path| has_prefix(path, &prefix) && path.symlink_metadata().is_ok_and(is_own));
        Ok(paths)
    }

    fn source_prefix(&self) -> String {
        self.prefix.replacen(PREFIX, SOURCE_PREFIX, 1)
    }

    fn move_segments(&self, from: &Path, adopted: &mut impl FnMut(PathBuf, u64)) -> io::Result<()> {
        for path in list(from)? {
            if is_segment(&path)
                && let Some(name) = path.file_name()
            {
                let file = File::open(&path)?;
                // Its owner may have died before flushing it.
                file.sync_data()?;

                let destination = self.path.join(name);
                let len = file.metadata()?.len();
                fs::rename(&path, &destination)?;
                adopted(destination, len);
            } else {
                // The remains of an interrupted compaction, whose source still exists.
                fs::remove_file(&path)?;
            }
        }

        self.sync()?;
        fs::remove_dir(from)
    }

    /// Lists the subdirectories of this user's other spools. Those of other users are ignored, so
    /// that nobody can have records added under this process's token.
    fn siblings(&self) -> io::Result<Vec<PathBuf>> {
        let mut paths = list(&self.root)?;
        paths.retain(|path| {
            let is_own = |metadata: fs::Metadata| metadata.is_dir() && metadata.uid() == self.user;
            *path != self.path
                && has_prefix(path, PREFIX)
                && path.symlink_metadata().is_ok_and(is_own)
        });
        Ok(paths)
    }
}

/// Durably marks a segment as possibly sent and updates `path`. Returns whether it was unmarked.
pub(super) fn mark_as_sending(path: &mut PathBuf) -> io::Result<bool> {
    let was_unsent = path
        .extension()
        .is_some_and(|extension| extension == UNSENT);
    if was_unsent {
        let marked = path.with_extension(SENDING);
        fs::rename(&*path, &marked)?;
        *path = marked;
    }

    sync_parent(path)?;
    Ok(was_unsent)
}

/// Removes a segment. If a power failure undoes this, its records are found to be duplicates.
pub(super) fn remove_segment(path: &Path) -> io::Result<()> {
    // A forked child may still have the file open, which would keep its data on the disk.
    OpenOptions::new().write(true).truncate(true).open(path)?;
    fs::remove_file(path)
}

/// Locks a directory. Returns `None` if it has an owner or is gone.
fn try_lock(path: &Path) -> io::Result<Option<File>> {
    let lock = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        directory => file::try_lock(directory?)?,
    };
    Ok(if path.try_exists()? { lock } else { None })
}

pub(super) fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

fn file_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

pub(super) fn is_segment(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension == UNSENT || extension == SENDING)
}

pub(super) fn has_prefix(path: &Path, prefix: &str) -> bool {
    path.file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with(prefix))
}
