//! Generates, writes and reads secrets. Secret files have mode 0600.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, bail};
use candor_storage::file;
use rand::TryRng as _;
use zeroize::Zeroizing;

use crate::files::read_text;

/// Fills `bytes` from the operating system's random number generator.
pub fn fill_random(bytes: &mut [u8]) {
    rand::rngs::SysRng
        .try_fill_bytes(bytes)
        .expect("invariant: the operating system provides random bytes");
}

/// Writes a secret to a new file that only its owner can read.
pub fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    file::create_secret(path, text).with_context(|| format!("cannot create `{}`", path.display()))
}

/// Reads a secret file, which must be accessible only to its owner. One that root owns may be
/// readable by its group, as systemd credentials and Kubernetes Secrets are.
pub fn read_secret(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    let name = path.display();
    let metadata = fs::metadata(path).with_context(|| format!("cannot read `{name}`"))?;

    let mode = metadata.mode();
    let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
    if mode & forbidden != 0 {
        bail!(
            "`{name}` has mode {:o}, but a secret file must have mode 600",
            mode & 0o777
        );
    }

    Ok(Zeroizing::new(read_text(path)?))
}
