//! Replaces closed entry files with compressed ones.
//!
//! | step | after a crash |
//! | --- | --- |
//! | write the compressed file under a temporary name | startup deletes it |
//! | rename it | the same |
//! | delete the offsets and the lines, of which the first is the commit point | startup deletes the other |

use candor_ledger::ids::Seq;

use super::compressed::CompressedWriter;
use super::files::LedgerFiles;
use super::{LedgerReader, StoreError, marker, names};
use crate::env::{Disk, MODE_PUBLIC};

/// The bytes of entries that one step compresses, in a few milliseconds.
const STEP_BYTES: u64 = 256 << 10;

/// The compression of one file. A ledger has at most one at a time, and it blocks its thread.
pub(crate) struct Compression<D: Disk> {
    reader: LedgerReader<D>,
    first: u64,
    writer: CompressedWriter<D>,
}

impl<D: Disk> Compression<D> {
    /// Compresses every file that is due, without a pause.
    pub(crate) fn run_all(reader: &LedgerReader<D>) -> Result<(), StoreError> {
        while let Some(mut compression) = Self::begin(reader)? {
            while compression.step()? {}
        }
        Ok(())
    }

    /// Begins with the oldest plain file, if both markers are beyond it. No restart then truncates
    /// any part of it. A plain directory compresses only the files with stubs, to free their padding.
    pub(crate) fn begin(reader: &LedgerReader<D>) -> Result<Option<Self>, StoreError> {
        let files = &*reader.files;
        let oldest = if files.is_compact {
            Some(files.compressed.first_plain(files.archived.size()))
        } else {
            let mut with_stubs = reader.local_files_with_stubs().into_iter();
            with_stubs.find(|first| !files.compressed.holds(*first))
        };
        let Some(first) = oldest else {
            return Ok(None);
        };

        let end = first + files.archived.per_file;
        if reader.size().0 <= end {
            return Ok(None);
        }

        let no_marker = files.repairing.lock();
        let is_final = marker::size_in_both(&files.disk)?.0 > end;
        drop(no_marker);

        // Apply must not run out of space because of this.
        if !is_final || files.disk.free_bytes()? < files.stored_entry_bytes(first)? {
            return Ok(None);
        }

        Ok(Some(Self {
            writer: CompressedWriter::create(&files.disk, first)?,
            reader: reader.clone(),
            first,
        }))
    }

    /// Begins with a file that both markers are beyond, compressed or not, to store its stubs.
    pub(super) fn for_stubs(reader: &LedgerReader<D>, first: u64) -> Result<Self, StoreError> {
        // A repair of the compressed file may use the usual temporary name meanwhile.
        let temporary = names::replacement(first);
        Ok(Self {
            writer: CompressedWriter::create_at(&reader.files.disk, first, temporary)?,
            reader: reader.clone(),
            first,
        })
    }

    /// Does the next part of the work; `false` once nothing is left.
    ///
    /// # Errors
    /// The compression is abandoned, and every entry stays readable.
    pub(crate) fn step(&mut self) -> Result<bool, StoreError> {
        let continues = match self.try_step() {
            Err(_) if self.is_archived() => Ok(false),
            continues => continues,
        };
        if !matches!(continues, Ok(true)) {
            self.writer.abandon();
        }
        continues
    }

    fn is_archived(&self) -> bool {
        self.reader.files.archived.holds(self.first)
    }

    fn try_step(&mut self) -> Result<bool, StoreError> {
        let next = self.writer.next_seq();
        let end = self.first + self.reader.files.archived.per_file;
        if next == end {
            self.replace_plain_files()?;
            return Ok(false);
        }

        // The reader compares each entry with the tree.
        for entry in self.reader.entries(Seq(next)..Seq(end), STEP_BYTES)? {
            self.writer.push(entry)?;
        }
        if self.writer.next_seq() == end {
            self.writer.finish()?;
        }
        Ok(true)
    }

    fn replace_plain_files(&self) -> Result<(), StoreError> {
        let files = &*self.reader.files;
        let disk = &files.disk;
        let _no_repair_or_archiving = files.repairing.lock();
        if self.is_archived() {
            return Ok(());
        }

        files.warn_earlier_auditors()?;

        // If a crash brought back the record of an earlier repair, startup would create a plain file.
        disk.sync_dir("")?;
        files.compressed.commit(self.first, &self.writer)?;
        files.remove_plain_entries(self.first)?;
        disk.sync_dir(names::ENTRIES)?;

        let file = names::compressed(self.first);
        tracing::info!(file, "compressed an entry file");
        Ok(())
    }
}

impl<D: Disk> LedgerFiles<D> {
    /// Call this for a directory that has compressed files, or is about to. The auditor of 4111a6b
    /// then takes it for an archived one, and says that it cannot check it. That auditor would
    /// otherwise report the compressed entries as missing.
    pub(super) fn warn_earlier_auditors(&self) -> Result<(), StoreError> {
        let disk = &self.disk;
        let path = format!("{}/{}", names::ARCHIVED, names::AUDITOR_NOTICE);
        if self.archived.size() > 0 || disk.stat(&path)?.is_some() {
            return Ok(());
        }

        disk.create_dir_all(names::ARCHIVED)?;
        disk.sync_dir("ledger")?;
        Ok(disk.write_durable(&path, b"", MODE_PUBLIC)?)
    }
}
