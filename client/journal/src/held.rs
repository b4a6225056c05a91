//! Segments that are held back, because they have the only copy of a dead letter that the disk did
//! not take. Renaming a segment needs no space, and lets the later ones be sent.
//!
//! Sending a held segment again adds nothing to the ledger. It yields the same dead letters, less
//! what was erased in the meantime.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use candor_runtime::now;

use crate::file::{Event, EventOutline, Lines, byte_count, decode};

const PREFIX: &str = "held-";

/// A valid event without effect. It has no checksum, so spaces can pad it to any length.
const BLANK: &[u8] = br#"{"recorded":[]}"#;

/// Returns a new name for a held segment.
pub(crate) fn new_path(folder: &Path) -> PathBuf {
    folder.join(format!("{PREFIX}{}.jsonl", now().0))
}

/// Lists the held segments of a journal.
pub(crate) fn list(folder: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut paths = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            paths.insert(entry.path());
        }
    }
    Ok(paths)
}

/// Overwrites all lines but those of these batches, because no erasure would reach them here. It
/// works in place: there is no room for a copy.
pub(crate) fn blank_except(path: &Path, batches: &BTreeSet<u64>) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    let mut lines = Lines::open(path)?;

    let mut offset = 0;
    while let Some(line) = lines.read()? {
        let is_needed = matches!(decode::<EventOutline>(line),
            Some((_, Event::Finished(number, _) | Event::Ingested(number, _)))
                if batches.contains(&number));
        if !is_needed && line.len() >= BLANK.len() && !line.starts_with(BLANK) {
            let mut blank = BLANK.to_vec();
            blank.resize(line.len(), b' ');
            file.write_all_at(&blank, offset)?;
        }
        offset += byte_count(line) + 1;
    }
    file.sync_data()
}
