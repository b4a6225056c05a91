//! Publishes a tenant's entries and verdicts to a bucket, for query engines on other machines.
//!
//! ```text
//! v1/entries/ledger=ID/day=DAY/BLOCK.parquet   a day's entries in one block, once none can follow
//! v1/recent/ledger=ID/NAME.parquet             the later entries, in one file for each publication
//! v1/TABLE/ledger=ID/NAME.parquet              what one block says of verdicts, reviews and marks
//! v1/manifests/ledger=ID/VERSION.json          the files that count, and their checkpoint
//! ```
//!
//! A *block* is a fixed range of sequence numbers. An entry has one possible file in `entries`, so
//! that directory never has it twice. Any other file is written once, and counts only while a
//! manifest names it. Creating the next manifest is the commit: a crash before it leaves files that
//! no reader counts, and of two publishers only one succeeds. A manifest also names the merged files,
//! so that the loss of any file is noticed.
//!
//! After an expiry, one publication writes the affected files again, and the next deletes the former.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use candor_client::Client;
use candor_ledger::digest::sha256_parts;
use candor_runtime::now;
use datafusion::arrow::array::RecordBatch;
use object_store::ObjectStore;
use serde::Serialize;
use tokio::task::block_in_place;

mod days;
pub(crate) mod manifest;
pub(crate) mod store;
pub(crate) mod tables;
#[cfg(test)]
mod tests;

use crate::governance::{Judge, Summaries};
use crate::replica::segment::Segment;
use crate::replica::{Replica, Snapshot};
use crate::uploads::{Destination, UploadStatus, Versions};
use manifest::Manifest;
use store::{LedgerStore, block_of_merged, merged_name};
use tables::{CaseChanges, FileWriter, Table};

/// The entries of a block make a file of about 100 MB.
const BLOCK_ENTRIES: u64 = 1 << 18;

const INTERVAL: Duration = Duration::from_mins(5);

/// Keeps the published tables up to date with a replica.
pub(crate) struct Publisher {
    store: Arc<dyn ObjectStore>,
    /// The same location, through which the versions of objects are deleted.
    versions: Option<Versions>,
    block_entries: u64,
    summaries: Summaries,
    /// The merged files that were uploaded since the last commit, which a retry need not repeat.
    uncommitted: HashSet<String>,
    /// The store of the last publication, until its unused files have been removed.
    to_clean: Option<LedgerStore>,
    last_publication: Option<Instant>,
}

/// A publication in progress.
struct Publication<'p> {
    store: &'p LedgerStore,
    snapshot: &'p Snapshot,
    previous: &'p Manifest,
    next: Manifest,
    /// The blocks whose files may have expired entries.
    expired_blocks: BTreeSet<u64>,
    /// A sentence about each such file that could not be deleted.
    unreached: Vec<String>,
}

impl Publisher {
    pub(crate) fn open(address: &str) -> anyhow::Result<Self> {
        let store = candor_storage::Remote::open(address)?.store();
        Ok(Self {
            versions: Some(Versions::open(address)?),
            ..Self::new(store, BLOCK_ENTRIES)
        })
    }

    fn new(store: Arc<dyn ObjectStore>, block_entries: u64) -> Self {
        Self {
            store,
            versions: None,
            block_entries,
            summaries: Summaries::default(),
            uncommitted: HashSet::new(),
            to_clean: None,
            last_publication: None,
        }
    }

    /// Publishes what is new, unless it has just done so.
    pub(crate) async fn publish_if_due(&mut self, replica: &Replica) -> anyhow::Result<()> {
        if self
            .last_publication
            .is_none_or(|time| time.elapsed() >= INTERVAL)
        {
            Box::pin(self.publish(replica)).await?;
            self.last_publication = Some(Instant::now());
        }

        // A failed deletion is retried alone, because each publication adds files.
        if let Some(store) = &self.to_clean {
            store.remove_unused(now()).await?;
        }
        self.to_clean = None;
        Ok(())
    }

    async fn publish(&mut self, replica: &Replica) -> anyhow::Result<()> {
        let client = &replica.client;
        let empty = Manifest::empty(client.origin(), client.tenant());
        let store = LedgerStore::new(Arc::clone(&self.store), &empty);
        let mut previous = store.latest_manifest().await?.unwrap_or(empty);

        // Another console may have seen a later checkpoint.
        if replica.snapshot()?.tail.seqs.end < previous.entries {
            replica.refresh().await?;
        }
        let snapshot = replica.snapshot()?;
        ensure!(
            block_in_place(|| previous.is_prefix_of(&snapshot))?,
            "the ledger lacks entries that were published, as after a restore from an older \
             backup: keep those files, and choose another prefix with `--publish`"
        );

        let mut next = block_in_place(|| previous.successor(&snapshot))?;
        next.pseudonyms = sample_pseudonyms(client).await.unwrap_or_default();

        let removal = snapshot.expiries.last_removal();
        let mut status = UploadStatus::open(Destination::Published, &snapshot)?;
        let is_rewrite = status.needs_rewrite(removal);
        let mut expired_blocks = BTreeSet::new();
        if is_rewrite {
            expired_blocks = self.blocks_expired_since(&snapshot, status.finished);
            self.uncommitted.clear();
        } else if status.needs_cleanup {
            let purged = store.purge_outlived(&previous, self.versions.as_ref());
            status.note_cleanup(purged.await?);
            status.write(Destination::Published, &snapshot)?;
        }

        let merged: Vec<_> = previous.files_of(Table::Entries, None).cloned().collect();
        if let Some(path) = store.find_missing(&previous).await? {
            eprintln!("warning: the published file `{path}` is missing: uploading all files again");
            previous = Manifest::empty(client.origin(), client.tenant());
            // Those of expired entries must still be deleted.
            let is_expired = |name: &String| {
                block_of_merged(name).is_some_and(|block| expired_blocks.contains(&block))
            };
            previous.files.extend(merged.into_iter().filter(is_expired));
        }

        let mut publication = Publication {
            store: &store,
            snapshot: &snapshot,
            previous: &previous,
            next,
            expired_blocks,
            unreached: Vec::new(),
        };
        if previous.version == 0 {
            store.put_schemas().await?;
        }
        self.add_entries(&mut publication).await?;
        self.add_blocks(&mut publication).await?;

        store.commit(publication.next).await?;
        if is_rewrite {
            status.note_rewrite(removal, publication.unreached);
            status.write(Destination::Published, &snapshot)?;
        }

        self.uncommitted.clear();
        self.to_clean = Some(store);
        Ok(())
    }

    /// Returns the blocks with entries that a removal after the entry `after` has ended.
    fn blocks_expired_since(&self, snapshot: &Snapshot, after: u64) -> BTreeSet<u64> {
        let blocks = 0..snapshot.tail.seqs.end.div_ceil(self.block_entries);
        let starts = blocks.map(|block| block * self.block_entries);
        let has_expired = |start: &u64| {
            let seqs = *start..*start + self.block_entries;
            snapshot.expiries.has_any_since(seqs, after)
        };
        starts.filter(has_expired).collect()
    }

    /// Merges the entries of the days and blocks that have ended, and adds the others to `recent`.
    async fn add_entries(&mut self, publication: &mut Publication<'_>) -> anyhow::Result<()> {
        let snapshot = publication.snapshot;
        let previous = publication.previous;
        let expired_blocks = std::mem::take(&mut publication.expired_blocks);
        let first_expired = expired_blocks.first().copied().unwrap_or(u64::MAX);
        let from = previous.merged.min(first_expired);
        let from = from.max(publication.next.first_entry);
        let (ended, open) = block_in_place(|| days::split(snapshot, from, self.block_entries))?;

        // The earlier merged files stay, except those of pruned days and of expired entries.
        let first_name = merged_name(&publication.next.first_day, 0);
        let mut outdated = BTreeSet::new();
        for name in previous.files_of(Table::Entries, None) {
            if block_of_merged(name).is_some_and(|block| expired_blocks.contains(&block)) {
                outdated.insert(publication.store.path(Table::Entries, name));
            } else if name.as_str() >= first_name.as_str() {
                publication.next.files.insert(name.clone());
            }
        }

        let versions = self.versions.as_ref();
        for run in &ended {
            let is_expired = expired_blocks.contains(&run.block);
            if run.seqs.end <= previous.merged && !is_expired {
                continue;
            }

            let name = merged_name(&run.day, run.block);
            let path = publication.store.path(Table::Entries, &name);
            publication.next.files.insert(name);
            if !self.uncommitted.contains(&path) {
                let file = publication.writer(Table::Entries, "")?;
                let bytes = block_in_place(|| file.with_entries(snapshot, &run.seqs))?;
                if is_expired {
                    outdated.remove(&path);
                    let refusal = publication.store.replace(&path, bytes, versions).await?;
                    publication.unreached.extend(refusal);
                } else {
                    publication.store.put(&path, bytes).await?;
                }
                self.uncommitted.insert(path);
            }
        }

        // All entries of these have expired. One that stays is replaced by a file without rows.
        for path in outdated {
            if let Some(refusal) = publication.store.purge(&path, versions).await {
                let bytes = publication.writer(Table::Entries, "")?.finish()?;
                publication.store.put(&path, bytes).await?;
                publication.unreached.push(refusal);
            }
        }

        let Some(mut open) = open else {
            publication.next.merged = publication.next.entries;
            return Ok(());
        };
        publication.next.merged = open.seqs.start;

        // The earlier recent files all belong to one run, so either all of them count or none.
        if open.seqs.start < previous.entries && !expired_blocks.contains(&open.block) {
            let recent = previous.files_of(Table::Recent, None).cloned();
            publication.next.files.extend(recent);
            open.seqs.start = previous.entries;
        }
        if open.seqs.is_empty() {
            return Ok(());
        }

        let name = publication.next.add_file(Table::Recent, open.block);
        let file = publication.writer(Table::Recent, &name)?;
        let bytes = block_in_place(|| file.with_entries(snapshot, &open.seqs))?;
        let path = publication.store.path(Table::Recent, &name);
        publication.store.put(&path, bytes).await
    }

    /// Replaces the files of each block whose marks or results have changed.
    async fn add_blocks(&mut self, publication: &mut Publication<'_>) -> anyhow::Result<()> {
        let snapshot = publication.snapshot;
        let judge = block_in_place(|| Judge::load(snapshot, snapshot.directory()))?;
        self.summaries.update(&judge, snapshot).await?;

        let block_of = |part: &Segment| part.seqs.start - part.seqs.start % self.block_entries;
        let mut parts: Vec<_> = snapshot.parts().cloned().collect();
        parts.retain(|part| !part.seqs.is_empty());

        let mut rest = parts.as_slice();
        while let Some(first) = rest.first() {
            let block = block_of(first);
            let (parts, later) =
                rest.split_at(rest.partition_point(|part| block_of(part) == block));
            rest = later;

            let end = later.first().map_or(u64::MAX, |part| part.seqs.start);
            let retracted = snapshot.retracted.in_parts(first.seqs.start..end);
            let copies = snapshot.copies.in_parts(first.seqs.start..end);
            if !publication.reuse(&[Table::Marks], block, &(&retracted, &copies))? {
                let rows = tables::marks(&retracted, &copies)?;
                publication.add(Table::Marks, block, &rows).await?;
            }

            let revisions = parts.iter().map(|part| self.summaries.revision(part));
            let revisions: Vec<_> = revisions.collect();
            if !publication.reuse(&Table::OF_CASES, block, &revisions)? {
                let mut changes = CaseChanges::default();
                for part in parts {
                    let added =
                        block_in_place(|| self.summaries.changes_by(&judge, snapshot, part));
                    changes.extend(added?);
                }
                for table in Table::OF_CASES {
                    let rows = changes.rows(table, block)?;
                    publication.add(table, block, &rows).await?;
                }
            }
        }
        Ok(())
    }
}

impl Publication<'_> {
    /// Keeps a block's files of these tables if they were made from the same `basis`.
    fn reuse(
        &mut self,
        tables: &[Table],
        block: u64,
        basis: &impl Serialize,
    ) -> anyhow::Result<bool> {
        let group = tables.first().map_or("", |table| table.name());
        let key = format!("{group}-{block}");
        let digest = sha256_parts(&[&serde_json::to_vec(basis)?]);
        let digest = hex::encode(digest.split_at(16).0);

        let is_unchanged = self.previous.bases.get(&key) == Some(&digest);
        self.next.bases.insert(key, digest);
        if is_unchanged {
            for table in tables {
                let files = self.previous.files_of(*table, Some(block));
                self.next.files.extend(files.cloned());
            }
        }
        Ok(is_unchanged)
    }

    /// Uploads a block's file of a table, unless it would be empty.
    async fn add(&mut self, table: Table, block: u64, rows: &RecordBatch) -> anyhow::Result<()> {
        if rows.num_rows() == 0 {
            return Ok(());
        }

        let name = self.next.add_file(table, block);
        let mut file = self.writer(table, &name)?;
        block_in_place(|| file.write(rows))?;
        let path = self.store.path(table, &name);
        self.store.put(&path, file.finish()?).await
    }

    fn writer(&self, table: Table, name: &str) -> anyhow::Result<FileWriter> {
        FileWriter::new(table, [&self.next.origin, &self.next.tenant, name])
    }
}

/// Returns the pseudonyms of a fixed name. A client that computes all of a ledger's has its keys
/// and spellings, and so finds any person there.
pub(crate) async fn sample_pseudonyms(client: &Client) -> anyhow::Result<Vec<String>> {
    Ok(client.pseudonyms("Candor Sample").await?)
}
