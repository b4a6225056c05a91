//! Files that a crash leaves whole.

use std::collections::BTreeSet;
use std::fs::{self, DirEntry, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// How many were put in place: clients of one program may keep one file.
static REPLACED: AtomicU64 = AtomicU64::new(0);

/// Files beside which this program has looked for what others left.
static CLEARED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// No program writes a small file for so long: whoever began it was killed.
const LEFT_AFTER: Duration = Duration::from_hours(1);

/// Puts a whole new file in the place of the old one, so that a crash leaves one of the two; after the
/// return the new one.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    let number = REPLACED.fetch_add(1, Ordering::Relaxed);
    let mut cleared = CLEARED.lock().unwrap_or_else(PoisonError::into_inner);
    let is_first = cleared.insert(path.to_owned());
    drop(cleared);
    if is_first {
        clear(path);
    }
    name.push(format!(".{}-{number}.tmp", std::process::id()));
    let fresh = path.with_file_name(name);
    let replaced = write(&fresh, bytes).and_then(|()| fs::rename(&fresh, path));
    if replaced.is_err() {
        // What fills a disk must not stay on it.
        drop(fs::remove_file(&fresh));
    }
    replaced?;
    let folder = path.parent().filter(|folder| *folder != Path::new(""));
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// Removes what programs left that were killed while they replaced this file.
fn clear(path: &Path) {
    let folder = path.parent().filter(|folder| *folder != Path::new(""));
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_left = |entry: &DirEntry| {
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
        let written = entry.metadata().and_then(|about| about.modified());
        let age = written.ok().and_then(|written| written.elapsed().ok());
        is_ours && age.is_some_and(|age| age > LEFT_AFTER)
    };
    let entries = fs::read_dir(folder.unwrap_or(Path::new("."))).into_iter();
    for left in entries.flatten().flatten().filter(is_left) {
        drop(fs::remove_file(left.path()));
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
    fn clients_of_one_program_may_replace_one_file_at_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("checkpoint.note");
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
        let held = fs::read(&path).unwrap();
        assert!(held.len() == 100 && held.iter().all(|byte| held.first() == Some(byte)));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        let taken = folder.path().join("taken");
        fs::create_dir(&taken).unwrap();
        replace(&taken, b"no file can stand here").unwrap_err();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    }

    #[test]
    fn what_a_killed_program_left_goes_after_a_while_and_nothing_else_does() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("checkpoint.note");
        let names = [
            "checkpoint.note.17-0.tmp",
            "checkpoint.note.18-3.tmp",
            "checkpoint.note.old.tmp",
            "other.17-0.tmp",
        ];
        for name in names {
            let file = File::create(folder.path().join(name)).unwrap();
            if !name.contains("18") {
                let then = std::time::SystemTime::now() - 2 * LEFT_AFTER;
                file.set_modified(then).unwrap();
            }
        }
        replace(&folder.path().join("first"), b"another file").unwrap();
        replace(&path, b"new").unwrap();
        for name in names {
            let is_left = name.contains("note.17");
            assert_eq!(folder.path().join(name).exists(), !is_left, "{name}");
        }
    }
}
