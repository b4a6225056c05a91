//! Tells a disk from the directory that is left when it is unmounted.

use std::io;
use std::path::{Path, PathBuf};

/// Returns the directory on which the file system of a path is mounted.
pub fn point_of(path: &Path) -> io::Result<PathBuf> {
    let mut point = path.canonicalize()?;
    let device = device_of(&point)?;
    while let Some(parent) = point.parent()
        && device_of(parent)? == device
    {
        point.pop();
    }
    Ok(point)
}

/// Fails unless something is mounted on an earlier result of [`point_of`]. It compares no device
/// numbers, because a disk may come back with another.
pub fn require(point: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(
        point_of(point).is_ok_and(|found| found == point),
        "nothing is mounted on `{}`",
        point.display()
    );
    Ok(())
}

#[cfg(unix)]
fn device_of(path: &Path) -> io::Result<u64> {
    Ok(std::os::unix::fs::MetadataExt::dev(&path.metadata()?))
}

#[cfg(not(unix))]
fn device_of(path: &Path) -> io::Result<u64> {
    path.metadata().map(|_| 0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]

    use super::*;

    #[test]
    fn a_plain_directory_is_no_mounted_disk() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().canonicalize().unwrap();
        assert!(require(&path).is_err());
        require(&point_of(&path).unwrap()).unwrap();
    }
}
