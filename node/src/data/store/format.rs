//! Converts a plain data directory to a compact one.
//!
//! | | plain | compact |
//! | --- | --- | --- |
//! | closed entry files | stay as they are | are compressed (`compression.rs`) |
//! | frames of values | each start a sector | follow each other (`values/frame.rs`) |
//! | packs with many erased values | stay | are replaced (`compaction.rs`) |
//!
//! A directory is compact if it has the file `compact`. A node creates that file at each start, and so
//! converts the plain directories that earlier releases wrote.

use super::{Marker, StoreError, marker, names};
use crate::env::{Disk, MODE_PUBLIC};

/// Makes a directory compact, unless its format is unknown.
pub(crate) fn make_compact<D: Disk>(disk: &D) -> Result<(), StoreError> {
    marker::read(disk)?;
    if disk.stat(names::COMPACT)?.is_none() {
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
    make_compact(disk)?;
    marker::upgrade(disk)
}
