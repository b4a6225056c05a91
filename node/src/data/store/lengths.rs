//! Converts in-memory lengths to `u64` file lengths.

pub(super) fn bytes_of(bytes: &[u8]) -> u64 {
    u64_of(bytes.len())
}

pub(super) fn u64_of(count: usize) -> u64 {
    u64::try_from(count).expect("invariant: a usize is 64 bits")
}
