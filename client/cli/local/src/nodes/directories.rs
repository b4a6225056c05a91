//! Compares, copies and replaces directory trees.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

/// The size of each of several identical directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectorySize {
    /// The number of files.
    pub files: usize,
    /// Their total size in bytes.
    pub bytes: u64,
}

/// Checks that all directories contain the same file names and contents, recursively.
///
/// # Errors
/// Reports the first file that differs or is missing from one of them.
pub fn compare(folders: &[PathBuf]) -> anyhow::Result<DirectorySize> {
    compare_except(folders, |_| false)
}

/// Like [`compare`], but leaves out the files whose relative path `is_skipped` accepts.
pub(super) fn compare_except(
    folders: &[PathBuf],
    is_skipped: impl Fn(&Path) -> bool,
) -> anyhow::Result<DirectorySize> {
    let list = |folder: &Path| {
        let mut names = list_files(folder)?;
        names.retain(|name| !is_skipped(name));
        anyhow::Ok(names)
    };

    let (first, others) = folders.split_first().context("no directories to compare")?;
    let names = list(first)?;
    let mut bytes = 0;
    for name in &names {
        bytes += u64::try_from(read(&first.join(name))?.len())?;
    }

    for other in others {
        let other_names = list(other)?;
        if let Some(unmatched) = names.symmetric_difference(&other_names).next() {
            bail!(
                "`{}` exists in only one of `{}` and `{}`",
                unmatched.display(),
                first.display(),
                other.display()
            );
        }

        for name in &names {
            compare_files(&first.join(name), &other.join(name))?;
        }
    }

    let files = names.len();
    Ok(DirectorySize { files, bytes })
}

/// Flips one bit of a file in place, like a faulty device, so that open handles see the change.
///
/// # Errors
/// Fails on an I/O error, or if the offset is beyond the end of the file.
pub fn flip_bit(file: &Path, offset: usize) -> anyhow::Result<()> {
    let handle = fs::File::options()
        .read(true)
        .write(true)
        .open(file)
        .with_context(|| format!("cannot open `{}`", file.display()))?;
    let offset = u64::try_from(offset)?;

    let mut byte = [0];
    handle.read_exact_at(&mut byte, offset)?;
    byte[0] ^= 1;
    handle.write_all_at(&byte, offset)?;
    Ok(())
}

/// Copies a directory recursively to a path that does not exist yet.
///
/// # Errors
/// Fails on an I/O error.
pub fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir(to).with_context(|| format!("cannot create `{}`", to.display()))?;
    for entry in fs::read_dir(from).with_context(|| format!("cannot read `{}`", from.display()))? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), &target)
                .with_context(|| format!("cannot write `{}`", target.display()))?;
        }
    }

    let permissions = fs::metadata(from)?.permissions();
    Ok(fs::set_permissions(to, permissions)?)
}

/// Deletes `folder` and replaces it with a copy of `with`.
///
/// # Errors
/// Fails on an I/O error.
pub fn replace(folder: &Path, with: &Path) -> anyhow::Result<()> {
    if folder.is_dir() {
        fs::remove_dir_all(folder)
            .with_context(|| format!("cannot delete `{}`", folder.display()))?;
    }
    copy(with, folder)
}

/// Lists all files under `root` recursively, as relative paths.
///
/// # Errors
/// Fails on an I/O error.
pub fn list_files(root: &Path) -> anyhow::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(folder) = pending.pop() {
        let path = root.join(&folder);
        let entries =
            fs::read_dir(&path).with_context(|| format!("cannot read `{}`", path.display()))?;
        for entry in entries {
            let entry = entry?;
            let name = folder.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                pending.push(name);
            } else {
                files.insert(name);
            }
        }
    }
    Ok(files)
}

fn compare_files(left_path: &Path, right_path: &Path) -> anyhow::Result<()> {
    let left = read(left_path)?;
    let right = read(right_path)?;
    if left == right {
        return Ok(());
    }

    let offset = left.iter().zip(&right).take_while(|(a, b)| a == b).count();
    bail!(
        "`{}` ({} bytes) and `{}` ({} bytes) differ at byte {offset}",
        left_path.display(),
        left.len(),
        right_path.display(),
        right.len()
    )
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read `{}`", path.display()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn a_copy_is_the_same_until_a_byte_or_a_name_differs() {
        let outside = tempfile::tempdir().unwrap();
        let path = |name: &str| outside.path().join(name);
        fs::create_dir_all(path("a/tree")).unwrap();
        fs::write(path("a/tree/00-000000000000"), [1, 2, 3]).unwrap();
        fs::write(path("a/empty"), []).unwrap();
        copy(&path("a"), &path("b")).unwrap();
        let both = [path("a"), path("b")];
        assert_eq!(
            compare(&both).unwrap(),
            DirectorySize { files: 2, bytes: 3 }
        );

        fs::write(path("b/tree/00-000000000000"), [1, 2, 4]).unwrap();
        assert!(compare(&both).unwrap_err().to_string().contains("byte 2"));
        fs::write(path("b/tree/00-000000000000"), [1, 2]).unwrap();
        assert!(compare(&both).unwrap_err().to_string().contains("byte 2"));
        fs::write(path("b/tree/00-000000000000"), [1, 2, 3]).unwrap();
        fs::write(path("b/more"), []).unwrap();
        assert!(compare(&both).unwrap_err().to_string().contains("more"));
        replace(&path("b"), &path("a")).unwrap();
        assert_eq!(
            compare(&both).unwrap(),
            DirectorySize { files: 2, bytes: 3 }
        );
    }
}
