//! Converts between in-memory lengths and `u64` file lengths.

pub(super) fn byte_len(bytes: &[u8]) -> u64 {
    to_u64(bytes.len())
}

pub(super) fn to_u64(count: usize) -> u64 {
    u64::try_from(count).expect("invariant: a usize is 64 bits")
}

/// Converts a length of something that is in memory, or is about to be.
pub(super) fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
