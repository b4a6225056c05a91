//! Compressed entry files, which replace closed entry files and their offsets in a compact directory.
//!
//! ```text
//! ledger/entries/<first seq, 12 digits>.jsonl.gz     blocks (archive/object.rs) | table (table.rs)
//! ```
//!
//! `gunzip` restores the entry file. The table is part of the file, so one rename replaces both, and
//! a file is never changed in place.

mod file;
mod table;
mod writer;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use parking_lot::RwLock;

use self::file::CompressedFile;
pub(super) use self::writer::CompressedWriter;
use super::lengths::to_usize;
use super::names;
use super::open_files::OpenFiles;
use crate::env::Disk;

/// The number of files held open, each with about 130 kB for its table and its last block.
const OPEN_FILES_MAX: usize = 64;

/// The compressed files of one ledger.
pub(super) struct CompressedFiles<D: Disk> {
    disk: D,
    per_file: u64,
    /// The first entry of each. A reader holds the lock while it opens a file, so that it cannot
    /// cache one that was replaced meanwhile.
    firsts: RwLock<BTreeSet<u64>>,
    open: OpenFiles<u64, CompressedFile<D::File>>,
}

impl<D: Disk> CompressedFiles<D> {
    /// Lists the compressed files of a ledger that is durable up to `size`. One whose lines and
    /// offsets both still exist does not count, because it may not be durable.
    pub(super) fn list(disk: &D, per_file: u64, size: u64) -> io::Result<Self> {
        let paths: BTreeSet<String> = disk
            .list(names::ENTRIES)?
            .iter()
            .map(|file| format!("{}/{}", names::ENTRIES, file.name))
            .collect();

        let is_plain =
            |first| paths.contains(&names::lines(first)) && paths.contains(&names::offsets(first));
        let closed = (0..size - size % per_file).step_by(to_usize(per_file));
        let firsts =
            closed.filter(|first| paths.contains(&names::compressed(*first)) && !is_plain(*first));

        Ok(Self {
            disk: disk.clone(),
            per_file,
            firsts: RwLock::new(firsts.collect()),
            open: OpenFiles::new(OPEN_FILES_MAX),
        })
    }

    fn file_start(&self, seq: u64) -> u64 {
        seq - seq % self.per_file
    }

    /// Returns whether the file of an entry is compressed.
    pub(super) fn holds(&self, seq: u64) -> bool {
        self.firsts.read().contains(&self.file_start(seq))
    }

    /// Returns the first file from `from` on that is not compressed.
    pub(super) fn first_plain(&self, from: u64) -> u64 {
        let mut first = from;
        for compressed in self.firsts.read().range(from..) {
            if *compressed != first {
                break;
            }
            first += self.per_file;
        }
        first
    }

    /// Opens the compressed file of an entry.
    pub(super) fn file(&self, seq: u64) -> io::Result<Arc<CompressedFile<D::File>>> {
        let first = self.file_start(seq);
        let open = || CompressedFile::open(&self.disk, &(first..first + self.per_file));
        let _unchanged = self.firsts.read();
        self.open.file(first, open)
    }

    /// Makes the next read of a file come from the disk.
    pub(super) fn close(&self, first: u64) {
        let _no_opening = self.firsts.write();
        self.open.close(&first);
    }

    /// Durably puts a finished file in place, and switches readers to it.
    pub(super) fn commit(&self, first: u64, writer: &CompressedWriter<D>) -> io::Result<()> {
        writer.rename()?;
        self.firsts.write().insert(first);
        self.close(first);
        Ok(())
    }

    /// Atomically and durably replaces a compressed file with one that has `entries` from `from` on.
    /// The caller must hold `LedgerFiles::repairing`.
    pub(super) fn rewrite(&self, from: u64, entries: &[Vec<u8>]) -> io::Result<()> {
        let first = self.file_start(from);
        let old = self.file(first)?;
        let mut writer = CompressedWriter::create(&self.disk, first)?;
        old.copy_with(from, entries, &mut writer)
            .and_then(|()| writer.finish())
            .and_then(|()| self.commit(first, &writer))
            .inspect_err(|_| writer.abandon())
    }
}
