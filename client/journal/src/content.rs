//! The value of a content in a journal: base64, or `deflate:LENGTH:` and then base64. Unstable.
//!
//! The compressed form is that of a packed content without a base, so the ledger can take it as it is.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_ledger::internal::piece::{PACKED_SIZE_MAX, Piece};

const PREFIX: &str = "deflate:";

/// A shorter content would gain little.
const COMPRESSED_LEN_MIN: usize = 1_024;

pub fn plain(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub fn compressed(bytes: &[u8]) -> String {
    if (COMPRESSED_LEN_MIN..=PACKED_SIZE_MAX).contains(&bytes.len())
        && let Some(piece) = Piece::encode(bytes, &[])
        && piece.len() < bytes.len()
    {
        return format!("{PREFIX}{}:{}", bytes.len(), STANDARD.encode(piece));
    }
    plain(bytes)
}

/// Returns the length of a value's content, to within two bytes.
pub fn len(value: &str) -> usize {
    split(value).map_or(value.len() / 4 * 3, |(len, _)| len)
}

pub(crate) fn decode(value: &str) -> Option<Vec<u8>> {
    match piece(value) {
        Some(piece) => Piece::decode(&piece, None)?.whole(),
        None => STANDARD.decode(value).ok(),
    }
}

/// Returns the compressed bytes, if the value has them.
pub(crate) fn piece(value: &str) -> Option<Vec<u8>> {
    let (_, encoded) = split(value)?;
    STANDARD.decode(encoded).ok()
}

/// Returns a value as plain base64, the only form that leaves the journal.
pub(crate) fn to_plain(value: &str) -> String {
    decode(value).map_or_else(|| value.to_owned(), |bytes| plain(&bytes))
}

fn split(value: &str) -> Option<(usize, &str)> {
    let (len, encoded) = value.strip_prefix(PREFIX)?.split_once(':')?;
    Some((len.parse().ok()?, encoded))
}
