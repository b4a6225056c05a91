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

use bytes::Bytes;
use candor_ledger::entry::Entry;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::Stub;
use candor_ledger::time::Micros;
use candor_ledger::tree::{NodeHash, verify_consistency};

use crate::data::store::archived::index::IndexBuilder;
use crate::data::store::archived::{ArchiveTier, ArchivedFile, object, write_notice};
use crate::data::store::expired::{StubSums, stub_of};
use crate::data::store::lengths::{byte_len, to_u64};
use crate::data::store::pause::yield_now;
use crate::data::store::tree::leaves_of;
use crate::data::store::{ArchiveError, ENTRY_BYTES_MAX, LedgerReader, StoreError, marker, names};
use crate::env::{Disk, MODE_PUBLIC};

/// A name that no object has, to test the access to an empty archive.
const PROBE: &str = "probe";

/// Works on one ledger's objects, and blocks its thread. Only one may move files.
pub(crate) struct Mover<D: Disk> {
    pub(in crate::data::store) reader: LedgerReader<D>,
}

/// An object that has the entries of its file.
pub(in crate::data::store) struct CheckedObject {
    index: Vec<u8>,
    /// Whether it has lines of released expiries.
    has_lines: bool,
}

impl<D: Disk> Mover<D> {
    pub(crate) fn new(reader: LedgerReader<D>) -> Self {
        Self { reader }
    }

    pub(in crate::data::store) fn archived(&self) -> &ArchiveTier {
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

        // An expired entry has no time.
        let expired = self.reader.expired();
        let mut newest_first = (self.archived().size()..end).rev().map(Seq);
        if let Some(seq) = newest_first.find(|seq| expired.expiry_of(*seq).is_none()) {
            let last = Entry::parse(&self.reader.entry(seq)?);
            if !last.is_ok_and(|last| last.time <= cutoff) {
                return Ok(false);
            }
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
            if !self.reader.find_changed_stubs(first).await?.is_empty() {
                return Err(self.reader.report_changed_stubs(first));
            }

            let object = self.compress(first).await?;
            let created = remote.objects.create(&name, object.into()).await;
            archived.track_availability(remote, created)?;
        }

        // Compression can add a little to the length, and another compressor can do worse than ours.
        let len_max = self.reader.files.stored_entry_bytes(first)? * 4 + 4_096;
        let object = self.download(&stem, first, Some(len_max)).await?;
        let checked = self.check(&stem, first, &leaves, &object).await?;
        archived.track_availability(remote, remote.objects.sync(&name).await)?;

        self.replace_with_index(stem, first, &checked.index)?;

        // The object, or an older version of it, may date from before an expiry.
        let files = &*self.reader.files;
        if files.has_expired_entries(first) {
            files.expiries.examine_again(&files.disk, first)?;
        }
        Ok(name)
    }

    /// Downloads an archived file and compares it with the tree. Rewrites its index if that is
    /// damaged, or if the object has other bytes for the same entries. Cancel-safe.
    pub(crate) async fn verify(&self, first: u64) -> Result<(), StoreError> {
        let files = &*self.reader.files;
        let (_, has_lines) = self.reindex(first).await?;

        // An older copy of the object was put back, or the lock on one may have ended.
        let progress = &files.expiries.progress;
        if has_lines || progress.lock().unreached.contains_key(&first) {
            files.expiries.examine_again(&files.disk, first)?;
        }
        Ok(())
    }

    /// Does the work of [`Mover::verify`]. Returns the object, and whether it has released lines.
    pub(in crate::data::store) async fn reindex(
        &self,
        first: u64,
    ) -> Result<(Bytes, bool), StoreError> {
        let archived = self.archived();
        let (leaves, _) = self.proved_leaves(first)?;
        let stem = archived.stem(first);

        let index = archived.read_index(&self.reader.files.disk, first).ok();
        let len_max = index.map(|(index, _)| index.object_len() * 2);
        let object = self.download(&stem, first, len_max).await?;
        let checked = self.check(&stem, first, &leaves, &object).await?;

        self.update_index(&stem, first, &checked.index)?;
        Ok((object, checked.has_lines))
    }

    fn update_index(&self, stem: &str, first: u64, index: &[u8]) -> Result<(), StoreError> {
        let archived = self.archived();
        let files = &*self.reader.files;
        let path = names::index(stem);

        let _no_other_writer = files.repairing.lock();
        if files.disk.read(&path).ok().flatten().as_deref() != Some(index) {
            files.disk.write_durable(&path, index, MODE_PUBLIC)?;
            archived.remote()?.blocks.lock().clear();
            archived.read_index(&files.disk, first)?;
            tracing::warn!(file = path, "rebuilt an index from the archive");
        }

        // A reader may also have cached the old one just after it was replaced.
        archived.indexes.lock().remove(&first);
        Ok(())
    }

    /// Returns the leaves of a complete file and the root at its end, after proving that they are
    /// part of the current tree.
    pub(in crate::data::store) fn proved_leaves(
        &self,
        first: u64,
    ) -> Result<(Vec<NodeHash>, NodeHash), StoreError> {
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
            yield_now().await;
        }
        Ok(bytes)
    }

    /// Downloads an object, of which a longer one than `len_max` cannot have the file's entries.
    async fn download(
        &self,
        stem: &str,
        first: u64,
        len_max: Option<u64>,
    ) -> Result<Bytes, StoreError> {
        let archived = self.archived();
        let len_max = match len_max {
            // The object may still have lines where this node has stubs.
            Some(len_max) if !self.reader.files.has_expired_entries(first) => len_max,
            _ => archived.per_file * (ENTRY_BYTES_MAX + 1),
        };

        let object = archived.download(stem, 0..len_max).await?;
        Ok(object.ok_or_else(|| archived.report_damaged(stem, first, "is missing"))?)
    }

    /// Checks that an object holds exactly the entries with these leaves, or their released stubs.
    pub(in crate::data::store) async fn check(
        &self,
        stem: &str,
        first: u64,
        leaves: &[NodeHash],
        object: &[u8],
    ) -> Result<CheckedObject, StoreError> {
        let archived = self.archived();
        let damaged =
            |problem: String| StoreError::from(archived.report_damaged(stem, first, problem));
        let expiries = &self.reader.files.expiries;
        let view = expiries.view();

        let permanent = self.reader.permanent_checkpoints().into_iter();
        let seals = permanent.filter_map(|size| Some(size.last()?.0));
        let mut index = IndexBuilder::new(first, seals.collect());
        let mut sums = StubSums::default();
        let mut has_lines = false;
        let mut rest = object;
        let mut leaves = leaves;
        while !leaves.is_empty() {
            let before = rest;
            let entries = object::take_block(&mut rest);
            let checked = entries.and_then(|entries| {
                let later = leaves.strip_prefix(leaves_of(&entries).as_slice())?;
                Some((entries, later))
            });
            let Some((entries, later)) = checked else {
                let seq = index.next_seq();
                return Err(damaged(format!("was changed at or after entry {seq}")));
            };

            for (seq, line) in (index.next_seq()..).zip(&entries) {
                if view.is_foreign(seq, line) && !expiries.is_importing() {
                    return Err(damaged(format!("has a stub in place of entry {seq}")));
                }
                if let Some(declaration) = view.released_under(seq)
                    && let Some(stub) = stub_of(line, declaration)
                {
                    sums.push(first, seq, &stub);
                    has_lines |= Stub::parse(line).is_none();
                }
            }

            let (compressed, _) = before.split_at(before.len() - rest.len());
            index.add(compressed, &entries);
            leaves = later;
            yield_now().await;
        }

        if !rest.is_empty() {
            return Err(damaged("was changed after its last entry".to_owned()));
        }
        if !sums.differences(&view.sums).is_empty() {
            return Err(damaged("was changed in one of its stubs".to_owned()));
        }

        archived.health.lock().damaged.remove(&first);
        Ok(CheckedObject {
            index: index.finish(),
            has_lines,
        })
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
        archived.indexes.lock().insert(first, Arc::new(index), 1);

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
