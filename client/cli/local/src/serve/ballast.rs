//! Keeps a file whose space lets the ledger start and erase after other programs have filled the disk.

use std::fs;
use std::path::Path;

use candor_services::secrets::fill_random;
use candor_storage::volume::free_bytes;

const FILE: &str = "ballast";
const BYTES: u32 = 2 << 20;

/// The file is created only while many times its size is free.
const CREATED_ABOVE_BYTES: u64 = 32 << 20;

/// Gives the space up if the disk is full, and takes it back once there is enough.
pub(super) fn adjust() -> anyhow::Result<()> {
    let free = free_bytes(Path::new("."))?;
    let exists = Path::new(FILE).exists();
    if exists && free < BYTES.into() {
        fs::remove_file(FILE)?;
    } else if !exists && free > CREATED_ABOVE_BYTES {
        // A file system that compresses would give a pattern no space.
        let mut bytes = vec![0; BYTES.try_into()?];
        fill_random(&mut bytes);
        candor_storage::file::replace(Path::new(FILE), bytes)?;
    }
    Ok(())
}

/// Replaces the node's account of a failed write with what its user can do.
pub(super) fn explain(error: anyhow::Error) -> anyhow::Error {
    if !format!("{error:#}").contains("No space left on device") {
        return error;
    }
    let remedy = if Path::new(FILE).exists() {
        "free some space, or start again to read and erase"
    } else {
        "free some space"
    };
    anyhow::anyhow!(
        "the disk is full, so the ledger has stopped; it has every record that it acknowledged: {remedy}"
    )
}
