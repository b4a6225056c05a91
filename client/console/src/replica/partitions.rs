//! Partitions the segments by the time of recording, for other query engines.
//!
//! ```text
//! by-time/first_day=2026-05-14/last_day=2026-05-15/<first entry>.parquet
//! ```
//!
//! The files are hard links, so no row is stored twice. A segment can span days, hence two keys.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use candor_ledger::time::Micros;
use candor_storage::file;

use super::files::{directories, remove_if_present, remove_numbered};
use super::outline::Span;

pub(crate) const DIRECTORY: &str = "by-time";

/// The partition that every query reads. Some engines have no later dates.
const ANY_TIME: &str = "first_day=1970-01-01/last_day=2149-01-01";

pub(super) struct Partitions {
    folder: PathBuf,
    has_warned: AtomicBool,
}

/// Returns the relative path of the partition for entries that were recorded in this span.
pub(crate) fn partition(recorded: Option<Span>) -> String {
    let day = |time| -> String {
        Micros(time)
            .to_string()
            .chars()
            .take("YYYY-MM-DD".len())
            .collect()
    };
    match recorded {
        Some(span) => format!("first_day={}/last_day={}", day(span.first), day(span.last)),
        None => ANY_TIME.to_owned(),
    }
}

impl Partitions {
    pub(super) fn new(replica: &Path) -> Self {
        Self {
            folder: replica.join(DIRECTORY),
            has_warned: AtomicBool::new(false),
        }
    }

    pub(super) fn exist(&self) -> bool {
        self.folder.is_dir()
    }

    /// Makes a file appear in its partition. The console does not read it there, so a file system
    /// without hard links only causes a warning.
    pub(super) fn link(&self, file: &Path, recorded: Option<Span>) {
        if let Err(error) = replace_hard_link(file, &self.link_path(file, recorded))
            && !self.has_warned.swap(true, Ordering::Relaxed)
        {
            let folder = self.folder.display();
            tracing::warn!("`{folder}` is incomplete: cannot link a segment: {error}");
        }
    }

    pub(super) fn unlink(&self, file: &Path, recorded: Option<Span>) -> io::Result<()> {
        remove_if_present(&self.link_path(file, recorded))
    }

    /// Removes the selected segments, and the partitions that are empty then.
    pub(super) fn remove(&self, is_selected: impl Fn(u64) -> bool) -> anyhow::Result<()> {
        for first_day in directories(&self.folder) {
            for last_day in directories(&first_day) {
                remove_numbered(&last_day, &is_selected)?;
                // This fails, as intended, unless the directory is empty.
                let _ = fs::remove_dir(last_day);
            }
            let _ = fs::remove_dir(first_day);
        }
        Ok(())
    }

    fn link_path(&self, file: &Path, recorded: Option<Span>) -> PathBuf {
        let name = file.file_name().unwrap_or_default();
        self.folder.join(partition(recorded)).join(name)
    }
}

/// Makes `link` a hard link to `original`, atomically, unless it is one already.
fn replace_hard_link(original: &Path, link: &Path) -> io::Result<()> {
    let inode = fs::metadata(original)?.ino();
    if fs::symlink_metadata(link).is_ok_and(|meta| meta.ino() == inode) {
        return Ok(());
    }

    fs::create_dir_all(file::parent(link))?;
    // With this name, the next writer of the directory deletes what a crash leaves behind.
    let name = format!(
        ".candor-{}-{}.tmp",
        std::process::id(),
        rand::random::<u64>()
    );
    let temporary = original.with_file_name(name);
    fs::hard_link(original, &temporary)?;

    let renamed = fs::rename(&temporary, link);
    // Renaming does nothing if another process has made the link in the meantime.
    remove_if_present(&temporary)?;
    renamed?;
    file::sync_parent(link)
}
