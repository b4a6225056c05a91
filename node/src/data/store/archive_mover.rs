//! Moves entry files to the archive, and verifies the objects there.
//!
//! | step | after a crash |
//! | --- | --- |
//! | create the object, unless it exists | the local file is still in use |
//! | read the object back, and compare every entry with the tree | the same |
//! | give both markers the format that earlier releases refuse | the same |
//! | write the index, which is the commit point | startup deletes the local file |
//! | delete the local file | the same |

use std::sync::Arc;
use std::sync::atomic::Ordering;

use candor_ledger::entry::Entry;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::time::Micros;
use candor_ledger::tree::{NodeHash, leaf_hashes, verify_consistency};

use super::archive::index::IndexBuilder;
use super::archive::{ArchiveTier, ArchivedFile, object, write_notice};
use super::lengths::{byte_len, to_u64};
use super::{ArchiveError, ENTRY_BYTES_MAX, LedgerReader, StoreError, marker, names};
use crate::env::{Disk, MODE_PUBLIC};

/// A name that no object has, to test the access to an empty archive.
const PROBE: &str = "probe";

/// Moves one ledger's files. There is at most one, and it blocks its thread.
pub(crate) struct Mover<D: Disk> {
    reader: LedgerReader<D>,
}

impl<D: Disk> Mover<D> {
    pub(crate) fn new(reader: LedgerReader<D>) -> Self {
        Self { reader }
    }

    fn archived(&self) -> &ArchiveTier {
        &self.reader.files.archived
    }

    /// Returns the first entry of each archived file.
    pub(crate) fn files(&self) -> impl Iterator<Item = u64> + use<D> {
        let per_file = self.archived().per_file;
        (0..self.archived().size() / per_file).map(move |number| number * per_file)
    }

    /// Checks that the archive responds, and that it is the one that this node has used. An empty
    /// mount point or a wrong prefix must not receive the next file.
    pub(crate) async fn probe(&self) -> Result<(), StoreError> {
        let archived = self.archived();
        let remote = archived.remote()?;

        // Either the newest or the oldest object identifies the archive.
        let mut missing = None;
        for first in [self.files().last(), self.files().next()] {
            let stem = first.map_or(PROBE.to_owned(), |first| archived.stem(first));
            let found = archived.download(&stem, 0..1).await?;
            missing = if found.is_none() { first } else { None };
            let Some(first) = missing else { break };
            // Raises the alarm, even if the other object turns out to exist.
            archived.report_damaged(&stem, first, "is missing");
        }

        if let Some(first) = missing {
            let problem = "is missing, so nothing more is archived";
            let stem = archived.stem(first);
            return Err(archived.report_damaged(&stem, first, problem).into());
        }

        if archived.health.lock().locked.is_none() {
            let is_locked = remote.objects.is_locked().await;
            archived.health.lock().locked = is_locked.ok();
        }
        Ok(())
    }

    /// Raises or clears the alarm for files that the archive does not take.
    pub(crate) fn report_moves(&self, moved: Result<(), &StoreError>) {
        let mut health = self.archived().health.lock();
        match moved {
            Ok(()) => health.move_failure = None,
            // A damaged object of entries has an alarm of its own.
            Err(StoreError::Archive(ArchiveError::Damaged { last: 1.., .. })) => {}
            Err(StoreError::Archive(error)) => {
                health.move_failure = Some(format!("archiving fails: {error}"));
            }
            Err(_) => {}
        }
    }

    /// Returns whether the oldest local file is complete, and no entry in it is later than `cutoff`.
    ///
    /// Both markers must also have a checkpoint beyond it. Then no restart truncates, replays or
    /// seals any part of it.
    pub(crate) fn is_due(&self, cutoff: Micros) -> Result<bool, StoreError> {
        let end = self.archived().size() + self.archived().per_file;
        if self.reader.size().0 <= end {
            return Ok(false);
        }

        let last = Entry::parse(&self.reader.entry(Seq(end - 1))?);
        if !last.is_ok_and(|last| last.time <= cutoff) {
            return Ok(false);
        }

        let _no_marker = self.reader.files.repairing.lock();
        Ok(marker::sealed_in_both(&self.reader.files.disk)?.0 > end)
    }

    /// Moves the oldest local file, which must be due, and returns its object's name. Cancel-safe.
    pub(crate) async fn move_next(&self) -> Result<String, StoreError> {
        let archived = self.archived();
        let first = self.archived().size();
        let (leaves, root) = self.proved_leaves(first)?;
        let stem = names::stem(first, &root);
        let remote = archived.remote()?;
        let name = names::object(&stem);

        // Another node may have been first.
        if archived.download(&stem, 0..1).await?.is_none() {
            let object = self.compress(first).await?;
            let created = remote.objects.create(&name, object.into()).await;
            archived.track_availability(remote, created)?;
        }

        // Compression can add a little to the length, and another compressor can do worse than ours.
        let len_max = self.reader.files.stored_entry_bytes(first)? * 4 + 4_096;
        let index = self.read_back(&stem, first, &leaves, len_max).await?;
        archived.track_availability(remote, remote.objects.sync(&name).await)?;

        self.replace_with_index(stem, first, &index)?;
        Ok(name)
    }

    /// Downloads an archived file and compares it with the tree. Rewrites its index if that is
    /// damaged, or if the object was restored with a different compression. Cancel-safe.
    pub(crate) async fn verify(&self, first: u64) -> Result<(), StoreError> {
        let archived = self.archived();
        let disk = &self.reader.files.disk;
        let (leaves, _) = self.proved_leaves(first)?;
        let stem = archived.stem(first);

        let len_max = match archived.read_index(disk, first) {
            Ok((index, _)) => index.object_len() * 2,
            Err(_) => archived.per_file * (ENTRY_BYTES_MAX + 1),
        };
        let index = self.read_back(&stem, first, &leaves, len_max).await?;

        let path = names::index(&stem);
        if disk.read(&path).ok().flatten().as_ref() != Some(&index) {
            disk.write_durable(&path, &index, MODE_PUBLIC)?;
            archived.indexes.lock().remove(&first);
            archived.remote()?.blocks.lock().clear();
            archived.read_index(disk, first)?;
            tracing::warn!(file = path, "rebuilt an index from the archive");
        }
        Ok(())
    }

    /// Returns the leaves of a complete file and the root at its end, after proving that they are
    /// part of the current tree.
    fn proved_leaves(&self, first: u64) -> Result<(Vec<NodeHash>, NodeHash), StoreError> {
        let reader = &self.reader;
        let count = self.archived().per_file;
        let leaves = reader.hashes(0, first, usize::try_from(count).unwrap_or(usize::MAX))?;
        let mut frontier = reader.frontier(TreeSize(first))?;
        frontier.extend(leaves.clone());

        let end = frontier.size();
        let root = frontier.root();
        let tip = reader.tip();
        let path = reader.consistency(end, tip.size)?;
        let proved = verify_consistency(end, &root, tip.size, &tip.root, &path).map_err(|_| {
            let file = names::nodes(0, first);
            StoreError::damaged(file, first, "leaves of the current tree", "others")
        });
        reader.report_damage(proved)?;

        Ok((leaves, root))
    }

    async fn compress(&self, first: u64) -> Result<Vec<u8>, StoreError> {
        let mut next = first;
        let end = first + self.archived().per_file;
        let mut bytes = Vec::new();
        while next < end {
            let entries = self
                .reader
                .entries(Seq(next)..Seq(end), object::BLOCK_BYTES)?;
            object::append_block(&mut bytes, &entries)?;
            next += to_u64(entries.len());
            tokio::task::yield_now().await;
        }
        Ok(bytes)
    }

    /// Checks that an object holds exactly the entries with these leaves, and returns its index.
    async fn read_back(
        &self,
        stem: &str,
        first: u64,
        leaves: &[NodeHash],
        len_max: u64,
    ) -> Result<Vec<u8>, StoreError> {
        let archived = self.archived();
        let damaged =
            |problem: String| StoreError::from(archived.report_damaged(stem, first, problem));
        let object = archived.download(stem, 0..len_max).await?;
        let object = object.ok_or_else(|| damaged("is missing".to_owned()))?;

        let permanent = self.reader.permanent_checkpoints().into_iter();
        let seals = permanent.filter_map(|size| Some(size.last()?.0));
        let mut index = IndexBuilder::new(first, seals.collect());
        let mut rest = &object[..];
        let mut leaves = leaves;
        while !leaves.is_empty() {
            let before = rest;
            let entries = object::take_block(&mut rest);
            let checked = entries.and_then(|entries| {
                let later = leaves.strip_prefix(leaf_hashes(&entries).as_slice())?;
                Some((entries, later))
            });
            let Some((entries, later)) = checked else {
                let seq = index.next_seq();
                return Err(damaged(format!("was changed at or after entry {seq}")));
            };

            let (compressed, _) = before.split_at(before.len() - rest.len());
            index.add(compressed, &entries);
            leaves = later;
            tokio::task::yield_now().await;
        }

        if !rest.is_empty() {
            return Err(damaged("was changed after its last entry".to_owned()));
        }
        archived.health.lock().damaged.remove(&first);
        Ok(index.finish())
    }

    /// Replaces a local file with its index.
    fn replace_with_index(&self, stem: String, first: u64, index: &[u8]) -> Result<(), StoreError> {
        let files = &*self.reader.files;
        let archived = self.archived();
        let disk = &files.disk;

        let no_marker_or_repair = files.repairing.lock();
        disk.create_dir_all(names::ARCHIVED)?;
        disk.sync_dir("ledger")?;
        marker::upgrade(disk)?;
        disk.write_durable(&names::index(&stem), index, MODE_PUBLIC)?;

        archived.files.write().push(ArchivedFile {
            stem,
            index_bytes: byte_len(index),
            summary: None,
        });

        let end = first + archived.per_file;
        archived.size.store(end, Ordering::Release);
        drop(no_marker_or_repair);

        let (index, _) = archived.read_index(disk, first)?;
        archived.indexes.lock().insert(&first, Arc::new(index), 1);

        if files.compressed.holds(first) {
            disk.remove_file(&names::compressed(first))?;
            files.compressed.close(first);
            write_notice(disk)?;
            return Ok(disk.sync_dir(names::ENTRIES)?);
        }

        disk.remove_file(&names::offsets(first))?;
        match first {
            0 => write_notice(disk)?,
            _ => disk.remove_file(&names::lines(first))?,
        }

        // The space is freed when the last handle is closed.
        files.entries.close(first);
        Ok(disk.sync_dir(names::ENTRIES)?)
    }
}
