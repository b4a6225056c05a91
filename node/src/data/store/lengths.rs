//! Converts between in-memory lengths and `u64` file lengths.

pub(super) fn bytes_of(bytes: &[u8]) -> u64 {
    u64_of(bytes.len())
}

pub(super) fn u64_of(count: usize) -> u64 {
    u64::try_from(count).expect("invariant: a usize is 64 bits")
}

/// Converts a length of something that is in memory, or is about to be.
pub(super) fn usize_of(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
