//! Random bytes, and writing secrets to owner-only files.

use std::path::Path;

use anyhow::Context as _;
use candor_storage::file;
use rand::TryRng as _;

/// Returns eight random hex digits.
pub fn random_name() -> String {
    hex::encode(random::<4>())
}

/// Returns random bytes from the operating system.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    fill_random(&mut bytes);
    bytes
}

/// Fills `bytes` with random bytes from the operating system.
pub(crate) fn fill_random(bytes: &mut [u8]) {
    rand::rngs::SysRng
        .try_fill_bytes(bytes)
        .expect("invariant: the operating system gives random bytes");
}

/// Writes a secret to a new file and syncs it, as `candor ops keys install` does.
pub(crate) fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    file::create_secret(path, text).with_context(|| format!("cannot create `{}`", path.display()))
}
