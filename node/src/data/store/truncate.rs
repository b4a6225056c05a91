//! Removes what a marker does not cover from a directory.

use std::collections::BTreeMap;
use std::io;

use crate::env::{DirEntry, Disk, DiskFile, OpenMode};

/// Removes the files that are not in `keep`, and truncates the others to the given lengths.
/// A file whose length is `None` stays as it is.
pub(super) fn truncate_dir<D: Disk>(
    disk: &D,
    dir: &str,
    keep: &BTreeMap<String, Option<u64>>,
) -> io::Result<()> {
    for entry in disk.list(dir)? {
        let path = format!("{dir}/{}", entry.name);
        match keep.get(&path) {
            None => remove(disk, &path, entry.is_dir)?,
            Some(Some(len)) if entry.len > *len => {
                disk.open(&path, OpenMode::ReadWrite)?.set_len(*len)?;
            }
            Some(_) => {}
        }
    }
    Ok(())
}

pub(super) fn remove<D: Disk>(disk: &D, path: &str, is_dir: bool) -> io::Result<()> {
    if is_dir {
        return disk.remove_dir_all(path);
    }
    disk.remove_file(path)
}

/// Lists a directory that need not exist.
pub(super) fn list<D: Disk>(disk: &D, dir: &str) -> io::Result<Vec<DirEntry>> {
    match disk.stat(dir)? {
        Some(_) => disk.list(dir),
        None => Ok(Vec::new()),
    }
}
