//! File operations that the parts of the replica share.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The number of digits with which the name of a segment's file starts.
const SEQ_DIGITS: usize = 12;

pub(super) fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Deletes the files whose name starts with the first entry of a selected segment.
pub(super) fn remove_numbered(
    folder: &Path,
    is_selected: impl Fn(u64) -> bool,
) -> anyhow::Result<()> {
    for file in fs::read_dir(folder).with_context(|| format!("`{}`", folder.display()))? {
        let file = file?;
        let name = file.file_name();
        let first = name
            .to_str()
            .and_then(|name| name.get(..SEQ_DIGITS)?.parse().ok());
        if first.is_some_and(&is_selected) {
            let path = file.path();
            remove_if_present(&path).with_context(|| format!("`{}`", path.display()))?;
        }
    }
    Ok(())
}

/// Lists the subdirectories. A missing directory has none.
pub(super) fn directories(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}
