//! Files with what a node has derived from the ledger, so that a restart need not read it again.
//!
//! ```text
//! file   "CANDORDV" | u32 format = 1 | u32 length | u64 size | root at that size | u32 length | JSON
//!        | SHA3-256 of all before
//! ```
//!
//! A file that is damaged, or describes other entries than this ledger's, counts as missing.

use std::io;

use candor_ledger::codec::Writer;
use candor_ledger::ids::TreeSize;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::data::store::{LedgerReader, framed};
use crate::env::{Disk, MODE_SECRET};

const MAGIC: [u8; 8] = *b"CANDORDV";
const FORMAT: u32 = 1;

/// Returns the value in a file, if it was derived from this ledger.
pub(super) fn load<T: DeserializeOwned, D: Disk>(
    disk: &D,
    file: &str,
    ledger: &LedgerReader<D>,
) -> Option<T> {
    let bytes = disk.read(file).ok()??;
    let mut body = framed::decode(&bytes, MAGIC, FORMAT).ok()?;
    let size = TreeSize(body.u64_le().ok()?);
    let root = body.array::<32>().ok()?;
    if size > ledger.size() || ledger.root_at(size).ok()?.0 != root {
        return None;
    }
    serde_json::from_slice(body.bytes_le().ok()?).ok()
}

/// Saves a value that was derived from the first `size` entries. A failure only costs time later.
pub(super) fn save<D: Disk>(
    disk: &D,
    file: &str,
    ledger: &LedgerReader<D>,
    size: TreeSize,
    value: &impl Serialize,
) {
    let write = || {
        let root = ledger.root_at(size).map_err(io::Error::other)?;
        let mut body = Writer::default();
        body.u64_le(size.0)
            .raw(&root.0)
            .bytes_le(&serde_json::to_vec(value)?);
        disk.write_durable(
            file,
            &framed::encode(MAGIC, FORMAT, &body.finish()),
            MODE_SECRET,
        )
    };

    if let Err(error) = write() {
        tracing::warn!(problem = %error, "cannot write `{file}`");
    }
}
