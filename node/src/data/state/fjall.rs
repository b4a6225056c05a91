//! The state store on fjall 3, a log-structured merge tree.
//!
//! fjall is trusted as little as sled: panics are caught, and all data is verified by checksum and
//! digest. One keyspace holds the records, and the claim under the key 0x00, which is a prefix of
//! no other key. A flush and its claim are one journal batch or one ingested run of tables, so a
//! restart finds the store either before or after the flush.

use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

use fjall::compaction::Leveled;
use fjall::config::{
    BloomConstructionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy, PinningPolicy,
};
use fjall::util::prefix_to_range;
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode, Readable as _};

use super::Claim;
use super::adapter::{CLAIM, after_claim, catch_panic, decode_claim};
use super::directory::StoreDir;
use super::store::{Change, Engine, RawPairs, StateStore, StateStoreError};
use crate::env::Disk;

/// The name of the only keyspace.
const KEYSPACE: &str = "fold";

/// The journal size that forces memtables to be flushed; the minimum that fjall accepts.
const JOURNAL_BYTES: u64 = 64 << 20;

/// The number of changes from which a flush is written as a table, past the journal and memtable.
const INGESTED_CHANGES_MIN: usize = 16_384;

/// The largest memtable that a stopping node leaves in the journal.
const REPLAYED_BYTES_MAX: u64 = 1 << 20;

/// The number of flushed tables that are merged into the next level together.
const LEVEL_0_TABLES: u8 = 6;

/// The size of a merged table. With the default of 64 MiB, each merge of level 0 would rewrite more
/// old keys. With much less, fjall's one merge per flush would not keep up in the deeper levels.
const MERGED_TABLE_BYTES: u64 = 32 << 20;

/// Creates stores in the directory `state/fjall.<number>/`.
pub(crate) struct FjallEngine<D: Disk> {
    dir: StoreDir<D>,
    cache_bytes: u64,
    /// The size at which a memtable is flushed to disk.
    pub(super) table_bytes: u64,
    pub(super) ingested_changes_min: usize,
}

struct FjallStore {
    database: Database,
    records: Keyspace,
    ingested_changes_min: usize,
}

impl<D: Disk> FjallEngine<D> {
    /// Creates an engine in a node's directory. Three quarters of `memory_bytes` are for the block
    /// cache, an eighth for the active memtable, and an eighth for memtables being flushed. Returns
    /// `None` for a simulated disk.
    pub(crate) fn new(disk: &D, memory_bytes: usize) -> Option<Self> {
        let memory_bytes = u64::try_from(memory_bytes).unwrap_or(u64::MAX);
        Some(Self {
            dir: StoreDir::new(disk, "fjall")?,
            cache_bytes: memory_bytes / 4 * 3,
            table_bytes: memory_bytes / 8,
            ingested_changes_min: INGESTED_CHANGES_MIN,
        })
    }

    fn open_in(&self, path: PathBuf) -> Result<Arc<dyn StateStore>, StateStoreError> {
        catch_panic(|| {
            let database = Database::builder(path)
                .cache_size(self.cache_bytes)
                .max_journaling_size(JOURNAL_BYTES)
                .worker_threads(1)
                .open()?;
            let records = database.keyspace(KEYSPACE, || options(self.table_bytes))?;

            let store: Arc<dyn StateStore> = Arc::new(FjallStore {
                database,
                records,
                ingested_changes_min: self.ingested_changes_min,
            });
            Ok::<_, fjall::Error>(store)
        })
    }
}

impl<D: Disk> Engine for FjallEngine<D> {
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

/// Returns the options of a new store. An existing store keeps those that it was created with.
///
/// Filters and indexes are split into small blocks that pass through the block cache, so neither
/// memory nor the cost of a cache miss grows with the tables.
fn options(memtable_bytes: u64) -> KeyspaceCreateOptions {
    let filter = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(10.0));
    let compaction = Leveled::default()
        .with_l0_threshold(LEVEL_0_TABLES)
        .with_table_target_size(MERGED_TABLE_BYTES);

    KeyspaceCreateOptions::default()
        .max_memtable_size(memtable_bytes)
        .filter_policy(FilterPolicy::all(filter))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_pinning_policy(PinningPolicy::disabled())
        .index_block_pinning_policy(PinningPolicy::disabled())
        .compaction_strategy(Arc::new(compaction))
}

impl FjallStore {
    /// Writes sorted changes directly as tables. fjall flushes the memtable first.
    fn ingest(&self, changes: &[Change], claim: &[u8]) -> fjall::Result<()> {
        let mut tables = self.records.start_ingestion()?;
        tables.write(CLAIM, claim)?;
        for (key, record) in changes {
            match record {
                Some(record) => tables.write(&key[..], &record[..])?,
                None => tables.write_tombstone(&key[..])?,
            }
        }

        tables.finish()?;

        // Unlike a batch, an ingestion neither waits for merges that are behind nor reports that
        // one has failed.
        while self.records.l0_table_count() >= 3 * usize::from(LEVEL_0_TABLES)
            && self.database.active_compactions() > 0
        {
            self.database.persist(PersistMode::Buffer)?;
            crate::env::pause_thread();
        }
        Ok(())
    }

    /// Writes changes and their claim as one journal batch.
    fn commit(&self, changes: &[Change], claim: &[u8]) -> fjall::Result<()> {
        let mut batch = self.database.batch();
        for (key, record) in changes {
            match record {
                Some(record) => batch.insert(&self.records, &key[..], &record[..]),
                None => batch.remove(&self.records, &key[..]),
            }
        }

        batch.insert(&self.records, CLAIM, claim);
        batch.commit()
    }
}

impl StateStore for FjallStore {
    /// Reads from a snapshot, which has no claim if fjall lost its journal and with it its clock.
    fn claim(&self) -> Result<Option<Claim>, StateStoreError> {
        let claim = catch_panic(|| self.database.snapshot().get(&self.records, CLAIM))?;
        claim.map(|claim| decode_claim(&claim)).transpose()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateStoreError> {
        let record = catch_panic(|| self.records.get(key))?;
        Ok(record.map(|record| record.to_vec()))
    }

    fn range(&self, from: Bound<&[u8]>, limit: usize) -> Result<RawPairs, StateStoreError> {
        let mut pairs = Vec::new();
        self.visit_range(&[], from, limit, &mut |key, record| {
            pairs.push((key.to_vec(), record.to_vec()));
            true
        })?;
        Ok(pairs)
    }

    /// Stops at the end of the prefix, because many deleted keys may follow it.
    fn visit_range(
        &self,
        prefix: &[u8],
        from: Bound<&[u8]>,
        limit: usize,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StateStoreError> {
        let (_, until) = prefix_to_range(prefix);
        let range = (after_claim(from), until.as_ref().map(|key| &key[..]));
        catch_panic(|| {
            for guard in self.records.range::<&[u8], _>(range).take(limit) {
                let (key, record) = guard.into_inner()?;
                if !visit(&key, &record) {
                    break;
                }
            }
            Ok::<_, fjall::Error>(())
        })
    }

    fn each(
        &self,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StateStoreError> {
        self.visit_range(&[], Bound::Included(from), usize::MAX, visit)
    }

    fn keep(&self, changes: &[Change], claim: &Claim) -> Result<(), StateStoreError> {
        catch_panic(|| {
            if changes.len() >= self.ingested_changes_min {
                self.ingest(changes, &claim.to_bytes())?;
            } else {
                self.commit(changes, &claim.to_bytes())?;
            }
            self.database.persist(PersistMode::Buffer)
        })
    }

    fn is_atomic(&self) -> bool {
        true
    }

    /// Tables are synced when they are written, so only the journal remains.
    fn sync(&self) -> Result<(), StateStoreError> {
        catch_panic(|| self.database.persist(PersistMode::SyncAll))
    }

    /// Empties the memtable, which the next start would otherwise fill from the journal.
    fn prepare_to_close(&self) -> Result<(), StateStoreError> {
        match self.claim()? {
            Some(claim) if self.database.write_buffer_size() > REPLAYED_BYTES_MAX => {
                catch_panic(|| self.ingest(&[], &claim.to_bytes()))
            }
            _ => Ok(()),
        }
    }
}
