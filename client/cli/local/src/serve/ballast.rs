//! Keeps a file whose space lets the ledger start and erase after other programs have filled the disk.

use std::path::Path;
use std::{fmt, fs};

use candor_services::secrets::fill_random;
use candor_storage::volume::free_bytes;

use super::layout::BALLAST;

const BYTES: u32 = 2 << 20;

/// The file is created only while many times its size is free.
const CREATED_ABOVE_BYTES: u64 = 32 << 20;

/// Gives the space up if the disk is full, and takes it back once there is enough.
pub(super) fn adjust() -> anyhow::Result<()> {
    let free = free_bytes(Path::new("."))?;
    let exists = Path::new(BALLAST).exists();
    if exists && free < BYTES.into() {
        fs::remove_file(BALLAST)?;
    } else if !exists && free > CREATED_ABOVE_BYTES {
        // A file system that compresses would give a pattern no space.
        let mut bytes = vec![0; BYTES.try_into()?];
        fill_random(&mut bytes);
        candor_storage::file::replace(Path::new(BALLAST), bytes)?;
    }
    Ok(())
}

pub(super) fn is_disk_full(error: &impl fmt::Display) -> bool {
    format!("{error:#}").contains("No space left on device")
}

/// Replaces the node's account of a failed write with what its user can do.
pub(super) fn explain(error: anyhow::Error) -> anyhow::Error {
    if !is_disk_full(&error) {
        return error;
    }
    let remedy = if Path::new(BALLAST).exists() {
        "free some space, or start again to read and erase"
    } else {
        "free some space"
    };
    anyhow::anyhow!(
        "the disk is full, so the ledger has stopped; it has every record that it acknowledged: {remedy}"
    )
}
