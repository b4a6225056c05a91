//! The archive reader, through which every archived entry passes.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use candor_ledger::digest::sha3_256;
use candor_ledger::ids::{Seq, TreeSize};
use parking_lot::Mutex;

use crate::data::cache::Cache;
use crate::data::store::archived::{ArchiveStatus, ArchivedOutput, DOWNLOADS_MAX, Remote, object};
use crate::data::store::files::LedgerFiles;
use crate::data::store::lengths::{byte_len, to_usize};
use crate::data::store::{ArchiveError, LedgerReader, Mover, StoreError, names};
use crate::env::{Disk, Objects};

/// The number of blocks that one request fetches for a scan: 2 MiB of entries.
const SCAN_BLOCKS: usize = 8;
/// The maximum number of downloads for one read. It ends a read whose blocks are evicted faster than
/// they arrive.
const LOADS_MAX: usize = 16;
/// The memory that an entry takes besides its bytes.
const ENTRY_OVERHEAD: usize = 32;

/// The result of fetching a block.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loaded {
    Block,
    /// The object does not match its index, and a node may have replaced lines in it with stubs.
    OtherObject,
}

impl<D: Disk> LedgerReader<D> {
    /// Connects the ledger to its archive, with a cache of at most `cache_bytes`. Only the first
    /// call has an effect.
    pub(crate) fn attach_archive(&self, objects: Arc<dyn Objects>, cache_bytes: usize) {
        self.files.archived.remote.get_or_init(|| Remote {
            objects,
            blocks: Mutex::new(Cache::new(cache_bytes)),
            downloads: std::array::from_fn(|_| futures::lock::Mutex::new(())),
        });
    }

    /// States whether this node moves its packs of values to the archive.
    pub(crate) fn set_moves_values(&self, moves: bool) {
        self.files
            .archived
            .moves_values
            .store(moves, Ordering::Relaxed);
    }

    /// Returns the number of archived entries, which are the ledger's first.
    pub(crate) fn archived_size(&self) -> TreeSize {
        TreeSize(self.files.archived.size())
    }

    pub(crate) fn archive_status(&self) -> ArchiveStatus {
        self.files.archived.status()
    }

    /// Returns the location of the archive, if there is one.
    pub(crate) fn archive_location(&self) -> Option<&str> {
        Some(self.files.archived.remote.get()?.objects.location())
    }

    /// Returns the bytes of the local entry files, of the tree and of the values.
    pub(crate) fn local_bytes(&self) -> [u64; 3] {
        // A listing fails if a file is archived meanwhile.
        let list = || self.files.disk.list(names::ENTRIES);
        let files = list().or_else(|_| list()).unwrap_or_default();
        let tree = crate::data::store::tree::files(self.size().0, self.files.tree.per_file());
        [
            files.iter().map(|file| file.len).sum(),
            tree.map(|file| file.bytes()).sum(),
            self.files.values.packs.local_bytes(),
        ]
    }

    /// Returns the outputs that the file of an archived entry names, and the end of that file.
    /// Reads only its local index.
    pub(crate) fn archived_outputs(
        &self,
        seq: Seq,
    ) -> Result<(Vec<ArchivedOutput>, Seq), StoreError> {
        let archived = &self.files.archived;
        let first = Seq(self.files.entries.file_start(seq.0));
        let (_, outputs) = self.report_damage(archived.read_index(&self.files.disk, first.0))?;
        Ok((outputs, Seq(first.0 + archived.per_file)))
    }

    /// Runs a read, and repeats it after fetching each archived block that it needs. Cancel-safe.
    pub(crate) async fn fetching<T>(
        &self,
        read: impl Fn() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        for _ in 0..LOADS_MAX {
            let missing = match read() {
                Err(missing @ StoreError::Archive(_)) => missing,
                done => return done,
            };
            // Boxed, so that the callers' futures stay small.
            Box::pin(self.load_missing(missing)).await?;
        }
        read()
    }

    /// Like [`LedgerReader::fetching`], but blocks the thread. Only for startup.
    pub(crate) fn blocking<T>(
        &self,
        read: impl Fn() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        futures::executor::block_on(self.fetching(read))
    }

    /// Fetches the block that a read lacked. Returns any other error of that read unchanged.
    pub(crate) async fn load_missing(&self, error: StoreError) -> Result<(), StoreError> {
        match error {
            StoreError::Archive(ArchiveError::NotLoaded { seq, is_scan }) => {
                let loaded = self.report_damage(self.files.load(seq, is_scan).await)?;
                if loaded == Loaded::OtherObject {
                    let first = self.files.entries.file_start(seq);
                    Box::pin(Mover::new(self.clone()).verify(first)).await?;
                }
                Ok(())
            }
            other => Err(other),
        }
    }

    /// Like [`LedgerReader::entries`], but waits for the archive.
    pub(crate) async fn fetch_entries(
        &self,
        range: Range<Seq>,
        bytes_max: u64,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        self.fetching(|| self.entries(range.clone(), bytes_max))
            .await
    }
}

impl<D: Disk> LedgerFiles<D> {
    /// Reads archived entries of one block from memory: at least one, then as many as are below
    /// `until` and within `bytes_max`. The caller verifies them against the tree.
    pub(in crate::data::store) fn archived_run(
        &self,
        from: u64,
        until: u64,
        bytes_max: u64,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let index = self
            .archived
            .index(&self.disk, self.entries.file_start(from))?;
        if let Some(entry) = index.resident.get(&from) {
            return Ok(vec![entry.clone()]);
        }

        let remote = self.archived.remote()?;
        let start = index
            .blocks
            .get(index.position(from))
            .map_or(from, |block| block.entries.start);
        let cached = remote.blocks.lock().get(&start);
        let block = cached.ok_or(ArchiveError::NotLoaded {
            seq: from,
            is_scan: until > from + 1,
        })?;

        let mut run = Vec::new();
        let mut bytes = 0;
        for (_, entry) in (start..until).zip(&*block).skip(to_usize(from - start)) {
            bytes += byte_len(entry) + 1;
            if !run.is_empty() && bytes > bytes_max {
                break;
            }
            run.push(entry.clone());
        }
        Ok(run)
    }

    /// Fetches the block of an entry into the cache, and for a scan the next blocks too.
    async fn load(&self, seq: u64, is_scan: bool) -> Result<Loaded, StoreError> {
        let archived = &self.archived;
        let first = self.entries.file_start(seq);
        let remote = archived.remote()?;
        let stem = archived.stem(first);
        let index = archived.index(&self.disk, first)?;

        let position = index.position(seq);
        let count = if is_scan {
            SCAN_BLOCKS - position % SCAN_BLOCKS
        } else {
            1
        };
        let blocks: Vec<_> = index.blocks.iter().skip(position).take(count).collect();
        let (Some(wanted), Some(last)) = (blocks.first(), blocks.last()) else {
            let path = names::index(&stem);
            let expected = "a block with this entry";
            return Err(StoreError::damaged(path, seq, expected, "none"));
        };

        // The previous holder of this lock may have fetched the same block.
        let stripe = (archived.number(first) + position / SCAN_BLOCKS) % DOWNLOADS_MAX;
        let download_lock = remote
            .downloads
            .get(stripe)
            .expect("invariant: below the length");
        let _downloading = download_lock.lock().await;
        if remote.blocks.lock().get(&wanted.entries.start).is_some() {
            return Ok(Loaded::Block);
        }

        let bytes = archived
            .download(&stem, wanted.bytes.start..last.bytes.end)
            .await?
            .ok_or_else(|| archived.report_damaged(&stem, first, "is missing"))?;

        for block in &blocks {
            let start = to_usize(block.bytes.start - wanted.bytes.start);
            let end = to_usize(block.bytes.end - wanted.bytes.start);
            let entries = match bytes.get(start..end) {
                Some(mut compressed) if sha3_256(compressed) == block.digest => {
                    object::take_block(&mut compressed)
                }
                _ => None,
            };
            let Some(entries) = entries else {
                if self.may_be_replaced(first) {
                    return Ok(Loaded::OtherObject);
                }

                let Range { start, end } = block.bytes;
                let problem = format!("was changed between bytes {start} and {end}");
                let error = archived.report_damaged(&stem, first, problem);
                // Damage in a block that was only read ahead does not fail this read.
                if block.entries == wanted.entries {
                    return Err(error.into());
                }
                continue;
            };

            let weight = entries
                .iter()
                .map(|entry| entry.len() + ENTRY_OVERHEAD)
                .sum();
            let mut cache = remote.blocks.lock();
            cache.insert(block.entries.start, Arc::new(entries), weight);
        }
        Ok(Loaded::Block)
    }

    /// An object that is known to be damaged is left to the archiver, which downloads it seldom.
    fn may_be_replaced(&self, first: u64) -> bool {
        let is_damaged = self.archived.health.lock().damaged.contains_key(&first);
        !is_damaged && (self.expiries.is_importing() || self.has_expired_entries(first))
    }
}
