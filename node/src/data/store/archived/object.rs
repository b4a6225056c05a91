//! The format of an archived object: an entry file as a series of gzip members (RFC 1952), called
//! blocks, each of complete lines.
//!
//! `gunzip` restores the entry file, and a node reads one entry by fetching one block. A node's own
//! compressed files have the same blocks, but smaller ones.

use std::io::{self, Read as _, Write as _};

use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;

use super::super::ENTRY_BYTES_MAX;
use super::super::lengths::byte_len;

/// The uncompressed size up to which a block is filled.
pub(in crate::data::store) const BLOCK_BYTES: u64 = 256 << 10;

/// Compresses entries as one block at the end of `object`.
pub(in crate::data::store) fn append_block(
    object: &mut Vec<u8>,
    entries: &[Vec<u8>],
) -> io::Result<()> {
    // Entries are mostly digests, so the higher levels take longer and gain about 6%.
    append_block_with(object, entries, Compression::new(3))
}

/// Like [`append_block`], with another level.
pub(in crate::data::store) fn append_block_with(
    object: &mut Vec<u8>,
    entries: &[Vec<u8>],
    level: Compression,
) -> io::Result<()> {
    let mut lines = entries.join(&b'\n');
    lines.push(b'\n');

    let mut encoder = GzEncoder::new(object, level);
    encoder.write_all(&lines)?;
    encoder.try_finish()
}

/// Decompresses the block at the start of `bytes`, and advances past it. Returns `None` if that is
/// not a block.
pub(in crate::data::store) fn take_block(bytes: &mut &[u8]) -> Option<Vec<Vec<u8>>> {
    let len_max = BLOCK_BYTES + ENTRY_BYTES_MAX + 1;
    let mut lines = Vec::new();
    // One byte beyond the limit reveals an oversized block without decompressing all of it.
    let mut decoder = GzDecoder::new(bytes).take(len_max + 1);
    decoder.read_to_end(&mut lines).ok()?;
    if byte_len(&lines) > len_max || !lines.ends_with(b"\n") {
        return None;
    }

    let mut entries = Vec::new();
    let mut start = 0;
    for end in memchr::memchr_iter(b'\n', &lines) {
        entries.push(lines.get(start..end)?.to_vec());
        start = end + 1;
    }
    Some(entries)
}
