//! The state store on sled 0.34.
//!
//! sled is not trusted: its `flush` issues no fsync, and corruption can make it panic, on opening
//! or later. So panics are caught, and all data is verified by checksum and digest.
//!
//! One tree holds the records, and the claim under the key 0x00, which is a prefix of no other key.

use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

use super::Claim;
use super::adapter::{CLAIM, catch_panic, decode_claim};
use super::directory::StoreDir;
use super::store::{Change, Engine, RawPairs, StateStore, StateStoreError};
use crate::env::Disk;

/// The maximum number of records in one sled batch, about 20 MiB. A larger flush removes the claim
/// and restores it in the last batch, so a restart in between finds no valid store.
const BATCH_MAX: usize = 50_000;

/// Creates stores in the directory `state/sled.<number>/`.
pub(crate) struct SledEngine<D: Disk> {
    dir: StoreDir<D>,
    cache_bytes: u64,
    pub(super) batch_max: usize,
}

struct SledStore {
    db: ::sled::Db,
    batch_max: usize,
}

impl<D: Disk> SledEngine<D> {
    /// Creates an engine in a node's directory, with a page cache of `cache_bytes` (which sled may
    /// exceed). Returns `None` for a simulated disk.
    pub(crate) fn new(disk: &D, cache_bytes: usize) -> Option<Self> {
        Some(Self {
            dir: StoreDir::new(disk, "sled")?,
            cache_bytes: u64::try_from(cache_bytes).unwrap_or(u64::MAX),
            batch_max: BATCH_MAX,
        })
    }

    fn open_in(&self, path: PathBuf) -> Result<Arc<dyn StateStore>, StateStoreError> {
        let config = ::sled::Config::new()
            .path(path)
            .cache_capacity(self.cache_bytes)
            .flush_every_ms(None);
        Ok(Arc::new(SledStore {
            db: catch_panic(|| config.open())?,
            batch_max: self.batch_max,
        }))
    }
}

impl<D: Disk> Engine for SledEngine<D> {
    fn open(&self) -> Result<Arc<dyn StateStore>, StateStoreError> {
        self.open_in(self.dir.current()?)
    }

    fn wipe(&self) -> Result<(), StateStoreError> {
        self.dir.wipe()
    }

    fn begin_copy(&self) -> Result<Arc<dyn StateStore>, StateStoreError> {
        self.open_in(self.dir.begin_copy()?)
    }

    fn end_copy(&self, is_complete: bool) -> Result<(), StateStoreError> {
        self.dir.end_copy(is_complete)
    }
}

impl StateStore for SledStore {
    fn claim(&self) -> Result<Option<Claim>, StateStoreError> {
        let claim = catch_panic(|| self.db.get(CLAIM))?;
        claim.map(|claim| decode_claim(&claim)).transpose()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateStoreError> {
        let record = catch_panic(|| self.db.get(key))?;
        Ok(record.map(|record| record.to_vec()))
    }

    fn range(&self, from: Bound<&[u8]>, limit: usize) -> Result<RawPairs, StateStoreError> {
        let from = super::adapter::after_claim(from);
        let pair = |pair: ::sled::Result<(::sled::IVec, ::sled::IVec)>| {
            pair.map(|(key, record)| (key.to_vec(), record.to_vec()))
        };
        catch_panic(|| {
            let range = self.db.range::<&[u8], _>((from, Bound::Unbounded));
            range
                .take(limit)
                .map(pair)
                .collect::<::sled::Result<Vec<_>>>()
        })
    }

    fn keep(&self, changes: &[Change], claim: &Claim) -> Result<(), StateStoreError> {
        let mut batches = changes.chunks(self.batch_max).peekable();
        while let Some(changes) = batches.next() {
            let mut batch = ::sled::Batch::default();
            for (key, record) in changes {
                match record {
                    Some(record) => batch.insert(&key[..], &record[..]),
                    None => batch.remove(&key[..]),
                }
            }

            if batches.peek().is_some() {
                batch.remove(CLAIM);
            } else {
                batch.insert(CLAIM, claim.to_bytes());
            }
            catch_panic(|| self.db.apply_batch(std::mem::take(&mut batch)))?;
        }

        if changes.is_empty() {
            catch_panic(|| self.db.insert(CLAIM, claim.to_bytes()))?;
        }
        catch_panic(|| self.db.flush().map(drop))
    }
}
