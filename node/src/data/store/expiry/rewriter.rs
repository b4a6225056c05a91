//! Replaces the released lines in local entry files with their stubs.
//!
//! A closed file is compressed, again or for the first time (`compression.rs`). The open file is
//! replaced by a copy whose stubs are padded, so that its offsets stay valid. No file is changed in
//! place, so neither a crash nor a reader in another process meets half of a stub.
//!
//! | step for the open file | after a crash |
//! | --- | --- |
//! | write the copy under a temporary name | startup deletes it |
//! | stop appends, complete the copy, and sync both files | the same |
//! | remove the file's tail from the markers, if it has an expired line | startup adds it again |
//! | rename the copy, which is the commit point | the same |
//! | give the markers the copy's tail, and resume appends | nothing is left to do |

use std::io;

use candor_ledger::ids::TreeSize;

use crate::data::store::expired::{PendingFile, fit};
use crate::data::store::files::LedgerFiles;
use crate::data::store::lengths::{byte_len, to_u64};
use crate::data::store::pause::yield_now;
use crate::data::store::tails::Tail;
use crate::data::store::{Compression, LedgerReader, Marker, StoreError, marker, names, truncate};
use crate::env::{Disk, DiskFile, OpenMode};

/// The bytes of entries that one step reads.
const STEP_BYTES: u64 = 256 << 10;

/// The unfinished copy of a plain file.
struct PaddedCopy<F> {
    file: F,
    first: u64,
    /// The next entry, and its offset.
    next: u64,
    len: u64,
}

impl<D: Disk> LedgerReader<D> {
    /// Returns the local files and archived objects that may have released lines.
    pub(crate) fn files_to_rewrite(&self) -> Vec<PendingFile> {
        let progress = self.files.expiries.progress.lock();
        progress.pending.values().copied().collect()
    }

    /// Notes why a pending file still has expired lines.
    pub(crate) fn report_obstacle(&self, file: PendingFile, reason: &str) {
        let files = &*self.files;
        let name = if files.archived.holds(file.first) {
            files.archived.describe(file.first)
        } else {
            format!("the file `{}`", files.entry_path(file.first))
        };

        let sentence = format!("{name} may still have expired entries: {reason}");
        let mut progress = files.expiries.progress.lock();
        progress.obstacles.insert(file.first, sentence);
    }

    /// Rewrites a local file once for all released expiries, unless it has none of their lines. It
    /// must not run beside a [`Compression`]. Cancel-safe.
    ///
    /// # Errors
    /// After [`StoreError::NotRepaired`], the process must end. Otherwise the file stays as it is.
    pub(crate) async fn rewrite_local_file(&self, file: PendingFile) -> Result<(), StoreError> {
        let files = &*self.files;
        let first = file.first;
        let durable = {
            let _no_marker = files.repairing.lock();
            marker::size_in_both(&files.disk)?
        };

        // A snapshot's expiries are released while the older marker is still without them.
        let newest = files.expiries.view().released.last().copied();
        if newest.is_some_and(|removal| !durable.covers(removal)) {
            return Ok(());
        }

        let rewritten = self.rewrite_if_outdated(first, durable).await;
        // The file has moved meanwhile, and now its object is pending.
        if files.archived.holds(first) && !matches!(rewritten, Err(StoreError::NotRepaired { .. }))
        {
            return Ok(());
        }
        self.report_damage(rewritten)?;
        files.finish_rewriting(file)
    }

    async fn rewrite_if_outdated(&self, first: u64, durable: TreeSize) -> Result<(), StoreError> {
        let files = &*self.files;
        if !files.has_outdated_lines(first).await? {
            return Ok(());
        }

        // Apply must not run out of space because of this.
        if files.disk.free_bytes()? < files.stored_entry_bytes(first)? {
            let problem = "the disk has no room for a copy of it";
            return Err(io::Error::new(io::ErrorKind::StorageFull, problem).into());
        }

        if durable.0 > files.file_range(first).end {
            let mut compression = Compression::for_stubs(self, first)?;
            while compression.step()? {
                yield_now().await;
            }
            return Ok(());
        }

        let replaced = files.replace_with_padded_copy(first).await;
        if replaced.is_err() {
            // The copy has lines that may expire later.
            drop(files.disk.remove_file(&names::replacement(first)));
        }
        replaced
    }
}

impl<D: Disk> LedgerFiles<D> {
    /// Notes that a file or object has no released lines, and deletes what repairs saved of it.
    pub(in crate::data::store) fn finish_rewriting(
        &self,
        file: PendingFile,
    ) -> Result<(), StoreError> {
        let start = names::quarantined(&names::lines(file.first));
        let saved = truncate::list(&self.disk, names::QUARANTINE)?;
        for entry in &saved {
            if entry.name.starts_with(&start) {
                let path = format!("{}/{}", names::QUARANTINE, entry.name);
                self.disk.remove_file(&path)?;
            }
        }
        if !saved.is_empty() {
            self.disk.sync_dir(names::QUARANTINE)?;
        }

        let mut progress = self.expiries.progress.lock();
        progress.obstacles.remove(&file.first);
        if progress.pending.get(&file.first) == Some(&file) {
            progress.pending.remove(&file.first);
        }
        Ok(())
    }

    async fn has_outdated_lines(&self, first: u64) -> Result<bool, StoreError> {
        let view = self.expiries.view();
        for (mut run, _) in view.released_in(self.file_range(first)) {
            while !run.is_empty() {
                for line in self.read_verified_run(run.start, run.end, STEP_BYTES)? {
                    if view.is_outdated(run.start, &line) {
                        return Ok(true);
                    }
                    run.start += 1;
                }
                yield_now().await;
            }
        }
        Ok(false)
    }

    async fn replace_with_padded_copy(&self, first: u64) -> Result<(), StoreError> {
        let file = self
            .disk
            .open(&names::replacement(first), OpenMode::Create)?;
        file.set_len(0)?;
        let mut copy = PaddedCopy {
            file,
            first,
            next: first,
            len: 0,
        };

        // Apply waits only for what it appends from here on.
        let until = self.stored_end(first);
        while copy.next < until {
            self.extend_copy(&mut copy, until)?;
            yield_now().await;
        }
        copy.file.sync_data()?;
        self.commit_copy(&mut copy)
    }

    /// Returns the position after the last entry that a file has now.
    fn stored_end(&self, first: u64) -> u64 {
        self.file_range(first).end.min(self.published.read().size)
    }

    fn extend_copy(&self, copy: &mut PaddedCopy<D::File>, until: u64) -> Result<(), StoreError> {
        let lines = self.read_verified_run(copy.next, until, STEP_BYTES)?;
        let view = self.expiries.view();

        let mut bytes = Vec::new();
        for (seq, line) in (copy.next..).zip(&lines) {
            if let Some(stub) = view.stub(seq, line) {
                let padded = fit(&stub, line.len());
                bytes.extend(padded.ok_or_else(|| io::Error::other("a stub does not fit"))?);
            } else {
                bytes.extend_from_slice(line);
            }
            bytes.push(b'\n');
        }

        copy.file.write_all_at(&bytes, copy.len)?;
        copy.next += to_u64(lines.len());
        copy.len += byte_len(&bytes);
        Ok(())
    }

    fn commit_copy(&self, copy: &mut PaddedCopy<D::File>) -> Result<(), StoreError> {
        let _no_marker_or_repair = self.repairing.lock();
        let mut must_reopen = self.appending.lock();
        if self.archived.holds(copy.first) {
            return Err(io::Error::other("the file was archived meanwhile").into());
        }

        let until = self.stored_end(copy.first);
        while copy.next < until {
            self.extend_copy(copy, until)?;
        }
        copy.file.sync_data()?;

        let file = names::lines(copy.first);
        let outdated = self.outdated_tails(&file, &copy.file)?;
        *must_reopen = true;
        self.rename_copy(copy.first, outdated)
            .map_err(|error| StoreError::NotRepaired {
                file: file.clone(),
                problem: io::Error::other(error.to_string()),
            })?;

        tracing::info!(file, "replaced expired entries with their stubs");
        Ok(())
    }

    /// Returns the markers whose tail of a file differs from its copy, each without that tail and
    /// with the one that replaces it.
    fn outdated_tails(
        &self,
        file: &str,
        copy: &D::File,
    ) -> Result<Vec<(Marker, Tail)>, StoreError> {
        let mut outdated = Vec::new();
        for mut marker in marker::readable(&self.disk)? {
            let Some(position) = marker.tails.iter().position(|tail| tail.file == file) else {
                continue;
            };

            let old = marker.tails.remove(position);
            let mut new = old.clone();
            copy.read_exact_at(&mut new.bytes, new.offset)?;
            if new != old {
                outdated.push((marker, new));
            }
        }
        Ok(outdated)
    }

    /// A start writes its marker's tail into whichever file it finds, so during the rename the
    /// markers have none that differs between the two.
    fn rename_copy(&self, first: u64, outdated: Vec<(Marker, Tail)>) -> Result<(), StoreError> {
        let disk = &self.disk;
        let path = names::lines(first);
        if !outdated.is_empty() {
            // Without its tail, the file must not have a write that could still tear.
            disk.open(&path, OpenMode::ReadWrite)?.sync_data()?;
        }
        for (marker, _) in &outdated {
            marker::write(disk, marker)?;
        }

        // If a crash brought back the record of an earlier repair, startup would write its lines.
        disk.sync_dir("")?;
        disk.rename(&names::replacement(first), &path)?;
        self.entries.close(first);
        self.dirty.forget_file(&path);
        disk.sync_dir(names::ENTRIES)?;

        for (mut marker, tail) in outdated {
            marker.tails.push(tail);
            marker::write(disk, &marker)?;
        }
        Ok(())
    }
}
