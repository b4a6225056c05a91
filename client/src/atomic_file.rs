//! Crash-safe replacement of small files.

use std::collections::BTreeSet;
use std::fs::{self, DirEntry, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Counter that makes temporary file names unique: several clients in one process may share a file.
static NEXT_TEMP_ID: AtomicU64 = AtomicU64::new(0);

/// Files whose stale temporary files this process has already removed.
static CLEANED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Age at which a temporary file is stale: writing a small file never takes this long, so its
/// writer was killed.
const STALE_AFTER: Duration = Duration::from_hours(1);

/// Replaces a file atomically: a crash leaves either the old or the new file. The new file is
/// durable on return.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    let number = NEXT_TEMP_ID.fetch_add(1, Ordering::Relaxed);
    let mut cleaned = CLEANED.lock().unwrap_or_else(PoisonError::into_inner);
    let is_first = cleaned.insert(path.to_owned());
    drop(cleaned);
    if is_first {
        remove_stale_files(path);
    }
    name.push(format!(".{}-{number}.tmp", std::process::id()));
    let temp = path.with_file_name(name);
    let replaced = write(&temp, bytes).and_then(|()| fs::rename(&temp, path));
    if replaced.is_err() {
        // The disk may be full, so do not leave the partial file on it.
        drop(fs::remove_file(&temp));
    }
    replaced?;
    let dir = path.parent().filter(|dir| *dir != Path::new(""));
    File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
}

/// Removes the temporary files of processes that were killed while replacing `path`.
fn remove_stale_files(path: &Path) {
    let dir = path.parent().filter(|dir| *dir != Path::new(""));
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_stale = |entry: &DirEntry| {
        let other = entry.file_name();
        let other = other.to_string_lossy();
        let number = other
            .strip_prefix(&*name)
            .and_then(|rest| rest.strip_suffix(".tmp"));
        let is_ours = number.is_some_and(|number| {
            number.starts_with('.')
                && number
                    .bytes()
                    .skip(1)
                    .all(|b| b.is_ascii_digit() || b == b'-')
        });
        let written = entry.metadata().and_then(|metadata| metadata.modified());
        let age = written.ok().and_then(|written| written.elapsed().ok());
        is_ours && age.is_some_and(|age| age > STALE_AFTER)
    };
    let entries = fs::read_dir(dir.unwrap_or(Path::new("."))).into_iter();
    for stale in entries.flatten().flatten().filter(is_stale) {
        drop(fs::remove_file(stale.path()));
    }
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn clients_in_one_process_can_replace_a_file_concurrently() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("checkpoint.note");
        std::thread::scope(|scope| {
            for client in 0..8_u8 {
                let path = &path;
                scope.spawn(move || {
                    for _ in 0..20 {
                        replace(path, &[client; 100]).unwrap();
                    }
                });
            }
        });
        let stored = fs::read(&path).unwrap();
        assert!(stored.len() == 100 && stored.iter().all(|byte| stored.first() == Some(byte)));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        let taken = dir.path().join("taken");
        fs::create_dir(&taken).unwrap();
        replace(&taken, b"no file can stand here").unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn only_stale_temporary_files_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("checkpoint.note");
        let names = [
            "checkpoint.note.17-0.tmp",
            "checkpoint.note.18-3.tmp",
            "checkpoint.note.old.tmp",
            "other.17-0.tmp",
        ];
        for name in names {
            let file = File::create(dir.path().join(name)).unwrap();
            if !name.contains("18") {
                let then = std::time::SystemTime::now() - 2 * STALE_AFTER;
                file.set_modified(then).unwrap();
            }
        }
        replace(&dir.path().join("first"), b"another file").unwrap();
        replace(&path, b"new").unwrap();
        for name in names {
            let is_stale = name.contains("note.17");
            assert_eq!(dir.path().join(name).exists(), !is_stale, "{name}");
        }
    }
}
