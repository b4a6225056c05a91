//! The interface to the storage engine that persists the state.

use std::ops::Bound;
use std::sync::Arc;

use super::Claim;

/// The bytes of a key or record, shared between layers.
pub type SharedBytes = Arc<[u8]>;

/// A key and its new record, or `None` for a deletion.
pub type Change = (SharedBytes, Option<SharedBytes>);

/// A change together with the record that it replaces.
#[derive(Clone)]
pub(super) struct Delta {
    pub(super) key: SharedBytes,
    pub(super) before: Option<SharedBytes>,
    pub(super) after: Option<SharedBytes>,
}

impl Delta {
    /// Returns the change as `StateDigest::change_all` takes it.
    pub(super) fn parts(&self) -> (&[u8], [Option<&[u8]>; 2]) {
        (&self.key, [self.before.as_deref(), self.after.as_deref()])
    }
}

/// A key and its record.
pub type Pair = (SharedBytes, SharedBytes);

/// Keys and their stored bytes, as a store returns them.
pub type RawPairs = Vec<(Vec<u8>, Vec<u8>)>;

/// The result of looking up a key in one layer.
pub(super) enum Lookup {
    /// The key has no record.
    Nothing,
    /// The record.
    Record(SharedBytes),
    /// This layer does not know the key: try the next one.
    Unknown,
}

impl From<&Option<SharedBytes>> for Lookup {
    fn from(record: &Option<SharedBytes>) -> Self {
        record.clone().map_or(Self::Nothing, Self::Record)
    }
}

/// The memory overhead of a cache entry: two allocations, their reference counts, and its places in
/// the map and the queue.
pub(super) const OVERHEAD_BYTES: usize = 128;

/// The number of records read at a time when verifying the store.
pub(super) const CHECK_RECORDS: usize = 1_024;

/// Creates, opens and deletes a node's state store.
pub trait Engine: Send + Sync + 'static {
    /// Opens the existing store, or creates an empty one.
    ///
    /// # Errors
    /// [`StateStoreError`] if the existing store cannot be opened.
    fn open(&self) -> Result<Arc<dyn StateStore>, StateStoreError>;

    /// Deletes the store, even if it cannot be opened. An open store keeps running in isolation:
    /// nothing that it does affects the next one.
    ///
    /// # Errors
    /// [`StateStoreError`] if the store cannot be deleted.
    fn wipe(&self) -> Result<(), StateStoreError>;

    /// Creates an empty store beside the open one, to copy that into. A restart deletes it, unless
    /// [`Engine::end_copy`] has made it the current one.
    ///
    /// # Errors
    /// [`StateStoreError`] if it cannot be created.
    fn begin_copy(&self) -> Result<Arc<dyn StateStore>, StateStoreError> {
        Err(unreadable("this engine cannot copy its store"))
    }

    /// Durably deletes the original if the copy is complete, and otherwise the copy. Close that
    /// store first.
    ///
    /// # Errors
    /// [`StateStoreError`], after which a restart finds either of them.
    fn end_copy(&self, _is_complete: bool) -> Result<(), StateStoreError> {
        Ok(())
    }
}

/// An ordered key-value store. It is not trusted: every read verifies the record's checksum, and
/// all contents are compared with the claim's digest, at startup or in the background.
pub trait StateStore: Send + Sync + 'static {
    /// Returns the last claim written; `None` in a new store.
    ///
    /// # Errors
    /// [`StateStoreError`] if the read fails.
    fn claim(&self) -> Result<Option<Claim>, StateStoreError>;

    /// Returns the bytes stored under a key.
    ///
    /// # Errors
    /// [`StateStoreError`] if the read fails.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateStoreError>;

    /// Returns up to `limit` pairs starting at `from`, in ascending order, excluding the claim.
    ///
    /// # Errors
    /// [`StateStoreError`] if the read fails.
    fn range(&self, from: Bound<&[u8]>, limit: usize) -> Result<RawPairs, StateStoreError>;

    /// Visits the pairs of [`StateStore::range`] while `visit` returns `true`. It may stop after
    /// the last key with `prefix`.
    ///
    /// # Errors
    /// [`StateStoreError`] if a read fails.
    fn visit_range(
        &self,
        _prefix: &[u8],
        from: Bound<&[u8]>,
        limit: usize,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StateStoreError> {
        for (key, record) in self.range(from, limit)? {
            if !visit(&key, &record) {
                break;
            }
        }
        Ok(())
    }

    /// Visits the records from a key on, in ascending order, while `visit` returns `true`.
    ///
    /// # Errors
    /// [`StateStoreError`] if a read fails.
    fn each(
        &self,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StateStoreError> {
        let mut from = Bound::Included(from.to_vec());
        loop {
            let pairs = self.range(from.as_ref().map(|key| &key[..]), CHECK_RECORDS)?;
            if !pairs.iter().all(|(key, record)| visit(key, record)) {
                return Ok(());
            }

            match pairs.into_iter().next_back() {
                None => return Ok(()),
                Some((last, _)) => from = Bound::Excluded(last),
            }
        }
    }

    /// Writes changes, which are sorted by key, and the claim of the resulting records.
    ///
    /// The write is neither durable nor atomic for readers. A restart finds the store as it was
    /// before or after the write, or with a claim that does not match its records.
    ///
    /// # Errors
    /// [`StateStoreError`] if the write fails. The store's contents are then unknown.
    fn keep(&self, changes: &[Change], claim: &Claim) -> Result<(), StateStoreError>;

    /// Returns whether a restart always finds the store as it was before or after a write. Only
    /// then may startup leave the comparison with the digest to the background.
    fn is_atomic(&self) -> bool {
        false
    }

    /// Makes all writes so far durable. Only an atomic store must, because any other is verified at
    /// startup.
    ///
    /// # Errors
    /// [`StateStoreError`] if that fails.
    fn sync(&self) -> Result<(), StateStoreError> {
        Ok(())
    }

    /// Makes the next opening cheap. Called after the last write before the node stops.
    ///
    /// # Errors
    /// [`StateStoreError`] if a write fails.
    fn prepare_to_close(&self) -> Result<(), StateStoreError> {
        Ok(())
    }
}

/// A failure of the state store. The ledger is unaffected, and the state is rebuilt from it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("state store: {0}")]
pub struct StateStoreError(pub String);

/// Returns the bytes to store for a record: the record, then the CRC-32C of key and record.
///
/// A store may return corrupted bytes, and a decision based on them would diverge from the other
/// nodes.
pub(super) fn add_checksum<B: FromIterator<u8>>(key: &[u8], record: &[u8]) -> B {
    let sum = checksum(key, record).to_le_bytes();
    record.iter().copied().chain(sum).collect()
}

/// Verifies the checksum of stored bytes, and returns the record.
pub(super) fn verify_checksum<'a>(
    key: &[u8],
    stored: &'a [u8],
) -> Result<&'a [u8], StateStoreError> {
    let damaged = || StateStoreError(format!("the record of `{}` is damaged", hex::encode(key)));
    let (record, sum) = stored.split_last_chunk::<4>().ok_or_else(damaged)?;
    if checksum(key, record).to_le_bytes() == *sum {
        Ok(record)
    } else {
        Err(damaged())
    }
}

fn checksum(key: &[u8], record: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), record)
}

/// Returns the lower bound of a scan within a prefix.
pub(super) fn lower_bound<'a>(prefix: &'a [u8], after: Option<&'a [u8]>) -> Bound<&'a [u8]> {
    after.map_or(Bound::Included(prefix), Bound::Excluded)
}

pub(super) fn unreadable(error: impl std::fmt::Display) -> StateStoreError {
    StateStoreError(error.to_string())
}
