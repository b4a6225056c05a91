//! Decides whether a data directory is plain or compact.
//!
//! | | plain | compact |
//! | --- | --- | --- |
//! | closed entry files | stay as they are | are compressed (`compression.rs`) |
//! | frames of values | each start a sector | follow each other (`values/frame.rs`) |
//! | packs with many erased values | stay | are replaced (`compaction.rs`) |
//!
//! A directory is compact if it has the file `compact`. Earlier releases read only plain ones, so the
//! node creates that file only in a new directory, and the operator in any other.

use super::{Marker, StoreError, marker, names};
use crate::env::{Disk, MODE_PUBLIC};

/// Makes a directory that has no ledger yet compact, unless it has the file `plain`.
pub(crate) fn make_compact_if_new<D: Disk>(disk: &D) -> Result<(), StoreError> {
    if marker::read(disk)?.is_none() && disk.stat(names::PLAIN)?.is_none() {
        disk.write_durable(names::COMPACT, b"", MODE_PUBLIC)?;
    }
    Ok(())
}

/// Returns whether a directory is compact. Once a marker says so, removing the file changes nothing.
pub(super) fn is_compact<D: Disk>(disk: &D, marker: &Marker) -> Result<bool, StoreError> {
    Ok(marker.unused.is_some() || disk.stat(names::COMPACT)?.is_some())
}

/// Locks out earlier releases, which would take a compact directory for a damaged one.
pub(super) fn lock_out_earlier_releases<D: Disk>(disk: &D) -> Result<(), StoreError> {
    if disk.stat(names::COMPACT)?.is_none() {
        disk.write_durable(names::COMPACT, b"", MODE_PUBLIC)?;
    }
    marker::upgrade(disk)
}
