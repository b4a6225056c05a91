//! The state's memory budget.

/// The memory limits of the state's components.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// The limit for unflushed changes. Above it, apply waits.
    pub unkept_bytes: usize,
    /// The limit for the record cache.
    pub cache_bytes: usize,
    /// The first size of the Bloom filter of keys, which can grow to eight times as much.
    pub filter_bytes: usize,
    /// The limit for the storage engine.
    pub store_bytes: usize,
    pub(super) windows: WindowLimits,
    /// The largest ledger size at which startup still reads a whole atomic store.
    pub(super) checked_entries_max: u64,
}

/// The maximum number of windows, and of keys in each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WindowLimits {
    pub(super) windows_max: usize,
    pub(super) keys_max: usize,
}

impl MemoryLimits {
    /// Divides `bytes`: half for unflushed changes, an eighth each for the cache and the Bloom
    /// filter, and a quarter for the storage engine.
    pub fn of(bytes: usize) -> Self {
        Self {
            unkept_bytes: bytes / 2,
            cache_bytes: bytes / 8,
            filter_bytes: bytes / 8,
            store_bytes: bytes / 4,
            // 32 windows of 1,024 keys of 300 bytes take 10 MB. A tick reads 1,000 keys.
            windows: WindowLimits {
                windows_max: 32,
                keys_max: 1_024,
            },
            // About 200,000 keys, which take a fraction of a second.
            checked_entries_max: 20_000,
        }
    }
}
