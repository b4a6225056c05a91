//! The state store on fjall 3, a log-structured merge tree.
//!
//! fjall is trusted as little as sled: panics are caught, and all data is verified by checksum and
//! digest. One keyspace holds the records, and the claim under the key 0x00, which is a prefix of
//! no other key. A flush batch and its claim are one journal batch, so a restart finds the store
//! either before or after the flush.

use std::ops::Bound;
use std::sync::Arc;

use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};

use super::Claim;
use super::adapter::{CLAIM, after_claim, catch_panic, decode_claim};
use super::directory::StoreDir;
use super::store::{Change, Engine, RawPairs, StateStore, StateStoreError};
use crate::env::Disk;

/// The name of the only keyspace.
const KEYSPACE: &str = "fold";

/// The journal size that forces memtables to be flushed; the minimum that fjall accepts.
const JOURNAL_BYTES: u64 = 64 << 20;

/// Creates stores in the directory `state/fjall.<number>/`.
pub struct FjallEngine<D: Disk> {
    dir: StoreDir<D>,
    cache_bytes: u64,
    /// The size at which a memtable is flushed to disk.
    pub(super) table_bytes: u64,
}

struct FjallStore {
    database: Database,
    records: Keyspace,
}

impl<D: Disk> FjallEngine<D> {
    /// Creates an engine in a node's directory. Half of `memory_bytes` is for the block cache, a
    /// quarter for the active memtable, and a quarter for memtables being flushed. Returns `None`
    /// for a simulated disk.
    pub fn new(disk: &D, memory_bytes: usize) -> Option<Self> {
        let memory_bytes = u64::try_from(memory_bytes).unwrap_or(u64::MAX);
        Some(Self {
            dir: StoreDir::new(disk, "fjall")?,
            cache_bytes: memory_bytes / 2,
            table_bytes: memory_bytes / 4,
        })
    }
}

impl<D: Disk> Engine for FjallEngine<D> {
    fn open(&self) -> Result<Arc<dyn StateStore>, StateStoreError> {
        let path = self.dir.current()?;
        catch_panic(|| {
            let database = Database::builder(path)
                .cache_size(self.cache_bytes)
                .max_journaling_size(JOURNAL_BYTES)
                .worker_threads(1)
                .open()?;
            let table = self.table_bytes;
            let options = || KeyspaceCreateOptions::default().max_memtable_size(table);
            let records = database.keyspace(KEYSPACE, options)?;
            let store: Arc<dyn StateStore> = Arc::new(FjallStore { database, records });
            Ok::<_, fjall::Error>(store)
        })
    }

    fn wipe(&self) -> Result<(), StateStoreError> {
        self.dir.wipe()
    }
}

impl StateStore for FjallStore {
    fn claim(&self) -> Result<Option<Claim>, StateStoreError> {
        let claim = catch_panic(|| self.records.get(CLAIM))?;
        claim.map(|claim| decode_claim(&claim)).transpose()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateStoreError> {
        let record = catch_panic(|| self.records.get(key))?;
        Ok(record.map(|record| record.to_vec()))
    }

    fn range(&self, from: Bound<&[u8]>, limit: usize) -> Result<RawPairs, StateStoreError> {
        let range = (after_claim(from), Bound::Unbounded);
        let pair = |guard: fjall::Guard| {
            let (key, record) = guard.into_inner()?;
            Ok::<_, fjall::Error>((key.to_vec(), record.to_vec()))
        };
        catch_panic(|| {
            self.records
                .range::<&[u8], _>(range)
                .take(limit)
                .map(pair)
                .collect()
        })
    }

    /// Uses one iterator and no copies, because startup reads millions of records.
    fn each(
        &self,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StateStoreError> {
        let range = (after_claim(Bound::Included(from)), Bound::Unbounded);
        catch_panic(|| {
            for guard in self.records.range::<&[u8], _>(range) {
                let (key, record) = guard.into_inner()?;
                if !visit(&key, &record) {
                    break;
                }
            }
            Ok::<_, fjall::Error>(())
        })
    }

    fn keep(&self, changes: &[Change], claim: &Claim) -> Result<(), StateStoreError> {
        catch_panic(|| {
            let mut batch = self.database.batch();
            for (key, record) in changes {
                match record {
                    Some(record) => batch.insert(&self.records, &key[..], &record[..]),
                    None => batch.remove(&self.records, &key[..]),
                }
            }
            batch.insert(&self.records, CLAIM, claim.to_bytes());
            batch.commit()?;
            self.database.persist(PersistMode::Buffer)
        })
    }
}
