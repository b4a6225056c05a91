//! Serves a read-only directory through a private, temporary copy.
//!
//! A node needs locks, and replays its log into its files, even if it appends nothing. The server
//! refuses every write to the copy, and deletes it when it ends.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use super::directory::{LedgerDirectory, has_ledger, require_trusted_owner};

/// The directories that no read needs.
const UNUSED: [&str; 4] = ["console", "gateway", "lost+found", "scratch"];

/// Copies a ledger's directory, unless this user can write to it.
pub(super) fn copy_if_needed(directory: &Path) -> io::Result<Option<PathBuf>> {
    if !has_ledger(directory) || access(directory, Access::WRITE_OK).is_ok() {
        return Ok(None);
    }
    require_trusted_owner(&fs::metadata(directory)?)?;

    let name = format!("candor-read-only-{:032x}", rand::random::<u128>());
    let copy = std::env::temp_dir().join(name);
    let copied = copy_directory(directory, &copy)
        .and_then(|()| fs::write(copy.join(LedgerDirectory::READ_ONLY), ""));
    if let Err(error) = copied {
        drop(fs::remove_dir_all(&copy));
        return Err(io::Error::other(format!(
            "it is read-only, and cannot be copied to `$TMPDIR`: {error}"
        )));
    }
    Ok(Some(copy))
}

fn copy_directory(source: &Path, target: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(target)?;
    for entry in fs::read_dir(source)? {
        let name = entry?.file_name();
        let source = source.join(&name);
        let target = target.join(&name);
        if source.is_file() {
            fs::copy(&source, &target)?;
            fs::set_permissions(&target, Permissions::from_mode(0o600))?;
        } else if source.is_dir() && !UNUSED.iter().any(|unused| name == *unused) {
            copy_directory(&source, &target)?;
        }
    }
    Ok(())
}
