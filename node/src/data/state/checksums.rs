//! The sums by which a scan notices a missing or outdated record of the store.

use std::sync::Arc;

use candor_ledger::rules::{Key, StateDigest};

use super::store::{Change, Delta, StateStore, StateStoreError, add_checksum, verify_checksum};

/// The key of the stored [`IndexChecksum`]. No [`Key`] starts with this byte.
const INDEX_CHECKSUM: &[u8] = &[0x02];

/// The sums of a set of stored records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Checksums {
    /// Covers the records that the rules read. Apply maintains it.
    pub(super) digest: StateDigest,
    /// Covers the secondary indexes. Each flush maintains it.
    pub(super) index: IndexChecksum,
}

/// The sum over all index keys, modulo 2^64, of 2^32 plus the key's CRC-32C.
///
/// A lost key would hide a record from an erasure or a legal hold, so it must be noticed. Only
/// accidents need to be, which a checksum does for a fraction of the cost of a hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IndexChecksum(u64);

impl Checksums {
    pub(super) fn add(&mut self, key: &[u8], record: &[u8]) {
        if Key::is_secondary(key) {
            self.index.add(key);
        } else if key != INDEX_CHECKSUM {
            self.digest.add(key, record);
        }
    }

    pub(super) fn add_all(&mut self, other: Self) {
        self.digest.add_all(other.digest);
        self.index.0 = self.index.0.wrapping_add(other.index.0);
    }

    pub(super) fn change(&mut self, delta: &Delta) {
        if Key::is_secondary(&delta.key) {
            self.index.change(delta);
        } else {
            self.digest.change_all([delta.parts()]);
        }
    }
}

impl IndexChecksum {
    /// Reads a store's checksum. An empty store has none.
    pub(super) fn read(store: &dyn StateStore) -> Result<Option<Self>, StateStoreError> {
        let Some(stored) = store.get(INDEX_CHECKSUM)? else {
            return Ok(None);
        };

        let bytes = verify_checksum(INDEX_CHECKSUM, &stored)?
            .try_into()
            .map_err(|_| StateStoreError("the checksum of the indexes is damaged".to_owned()))?;
        Ok(Some(Self(u64::from_le_bytes(bytes))))
    }

    /// Returns the change that stores it.
    pub(super) fn to_change(self) -> Change {
        let stored = add_checksum(INDEX_CHECKSUM, &self.0.to_le_bytes());
        (Arc::from(INDEX_CHECKSUM), Some(stored))
    }

    pub(super) fn add(&mut self, key: &[u8]) {
        self.0 = self.0.wrapping_add(term(key));
    }

    /// Returns the checksum without the keys of another.
    pub(super) fn without(self, other: Self) -> Self {
        Self(self.0.wrapping_sub(other.0))
    }

    pub(super) fn change(&mut self, delta: &Delta) {
        if delta.before.is_some() {
            self.0 = self.0.wrapping_sub(term(&delta.key));
        }
        if delta.after.is_some() {
            self.add(&delta.key);
        }
    }
}

fn term(key: &[u8]) -> u64 {
    (1 << 32) + u64::from(crc32c::crc32c(key))
}
