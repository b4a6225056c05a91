//! A temporary directory that behaves like a small disk, which can be full or fail.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use candor_runtime::locked;
use tempfile::TempDir;

use crate::disk::Space;
use crate::file::byte_count;

const TOTAL_BYTES: u64 = 1 << 20;

/// The size of the journal's reserve on this disk.
pub(crate) const RESERVE_BYTES: usize = 64 << 10;

static DISKS: Mutex<BTreeMap<PathBuf, Faults>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy, Default)]
struct Faults {
    capacity: Option<u64>,
    fails_sync: bool,
}

pub(crate) struct Disk(TempDir);

impl Disk {
    pub(crate) fn new() -> Self {
        let disk = Self(tempfile::tempdir().unwrap());
        disk.repair();
        disk
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Lets another program take all space but `free` bytes.
    pub(crate) fn fill(&self, free: u64) {
        let capacity = Some(used(self.path()) + free);
        self.set(Faults {
            capacity,
            fails_sync: false,
        });
    }

    /// Fails each flush, after its write has succeeded.
    pub(crate) fn fail_sync(&self) {
        self.set(Faults {
            capacity: None,
            fails_sync: true,
        });
    }

    pub(crate) fn repair(&self) {
        self.set(Faults::default());
    }

    fn set(&self, faults: Faults) {
        locked(&DISKS).insert(self.path().to_owned(), faults);
    }
}

pub(crate) fn space(location: &Path) -> Option<Space> {
    let (root, faults) = find(location)?;
    let free = faults
        .capacity
        .unwrap_or(u64::MAX)
        .saturating_sub(used(&root));
    Some(Space {
        total: TOTAL_BYTES,
        free,
    })
}

/// Fails a write that does not fit, after writing the part that does.
pub(crate) fn check_write(file: &File, location: &Path, bytes: &[u8], at: u64) -> io::Result<()> {
    let Some(Space { free, .. }) = space(location) else {
        return Ok(());
    };
    let room = free.saturating_add(file.metadata()?.len()) - at;
    if byte_count(bytes) <= room {
        return Ok(());
    }
    file.write_all_at(&bytes[..usize::try_from(room).unwrap()], at)?;
    Err(io::ErrorKind::StorageFull.into())
}

pub(crate) fn check_sync(location: &Path) -> io::Result<()> {
    match find(location) {
        Some((_, faults)) if faults.fails_sync => Err(io::Error::other("input/output error")),
        _ => Ok(()),
    }
}

fn find(location: &Path) -> Option<(PathBuf, Faults)> {
    let disks = locked(&DISKS);
    let (root, faults) = disks.iter().find(|(root, _)| location.starts_with(root))?;
    Some((root.clone(), *faults))
}

fn used(root: &Path) -> u64 {
    let files = super::files(root).into_iter();
    files
        .filter_map(|path| Some(path.metadata().ok()?.len()))
        .sum()
}
