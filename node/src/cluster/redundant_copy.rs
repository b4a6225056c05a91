//! Redundant copies of the small files that no peer can restore: the node's identity, its record of
//! its peers, and its cosigner key.
//!
//! These files have no checksum, and may still parse after a byte has changed. The copy next to
//! each has a checksum and is written first, so an intact copy is never older than the file.
//!
//! ```text
//! <file>.copy   "CANDORCP" | u32 format = 1 | u32 length of the body | body | SHA3-256 of the preceding bytes
//! body          u32 length | boot id of the start that wrote it | u32 length | the file's bytes
//! ```
//! Integers are little-endian. Earlier releases write only the file, which the boot ID reveals.

use std::io;

use candor_ledger::codec::Writer;

use crate::data::store::framed::{self, FrameError};
use crate::env::Disk;

const MAGIC: [u8; 8] = *b"CANDORCP";
const FORMAT: u32 = 1;

/// The contents of an intact copy.
pub(super) struct RedundantCopy {
    /// The boot ID of the start that wrote it.
    pub(super) boot_id: String,
    /// The file's contents at that time.
    pub(super) bytes: Vec<u8>,
}

/// Durably writes the copy, then the file.
pub(super) fn write<D: Disk>(
    disk: &D,
    path: &str,
    boot_id: &str,
    bytes: &[u8],
    mode: u32,
) -> io::Result<()> {
    let mut body = Writer::default();
    body.bytes_le(boot_id.as_bytes()).bytes_le(bytes);
    let copy = framed::encode(MAGIC, FORMAT, &body.finish());
    disk.write_durable(&copy_path(path), &copy, mode)?;
    disk.write_durable(path, bytes, mode)
}

/// Reads a file's copy. Returns `None` if it is missing or damaged.
pub(super) fn read<D: Disk>(disk: &D, path: &str) -> Option<RedundantCopy> {
    let copy = copy_path(path);
    let problem = match disk.read(&copy) {
        Ok(None) => return None,
        Ok(Some(bytes)) => match decode(&bytes) {
            Ok(decoded) => return Some(decoded),
            Err(error) => format!("{error:?}"),
        },
        Err(error) => error.to_string(),
    };
    tracing::error!(file = copy, problem, "cannot read the redundant copy");
    None
}

fn decode(bytes: &[u8]) -> Result<RedundantCopy, FrameError> {
    let mut body = framed::decode(bytes, MAGIC, FORMAT)?;
    let boot_id = body.bytes_le()?;
    let boot_id = body.utf8(boot_id)?;
    let bytes = body.bytes_le()?.to_vec();
    body.finish()?;
    Ok(RedundantCopy { boot_id, bytes })
}

fn copy_path(path: &str) -> String {
    format!("{path}.copy")
}
