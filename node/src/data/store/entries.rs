//! Entry files: one entry per line, with a second file that holds the end offset of each line.
//!
//! ```text
//! ledger/entries/<first seq, 12 digits>.jsonl     entry LF entry LF ...
//! ledger/entries/<first seq, 12 digits>.offsets   u64 little-endian per entry: end of its line,
//!                                                 LF included, in the file beside it
//! ```
//!
//! A file is created with its first entry, so that equal ledgers have equal directories.

use std::io;
use std::sync::Arc;

use parking_lot::RwLock;

use super::dirty::DirtyTracker;
use super::lengths::{byte_len, to_u64, to_usize};
use super::open_files::OpenFiles;
use super::{StoreError, names};
use crate::env::{Disk, DiskFile, OpenMode};
use candor_ledger::ids::Seq;

/// The number of entries per file. At 600 bytes each, a file has 40 MiB, and 10^9 entries take
/// 15,000 files.
pub const ENTRIES_PER_FILE: u64 = 65_536;

/// The maximum length of an entry, without its LF.
pub(crate) const ENTRY_BYTES_MAX: u64 = 65_535;

/// The maximum number of entries per read: 8 KiB of offsets.
const READ_ENTRIES_MAX: u64 = 1_024;

/// The number of file pairs held open for readers.
const OPEN_FILES_MAX: usize = 64;

/// The size of one offset.
pub(super) const OFFSET_BYTES: u64 = 8;

/// Appends to the entry files; owned by apply.
pub(super) struct EntryWriter<D: Disk> {
    disk: D,
    per_file: u64,
    size: u64,
    /// The current length of the lines file that entry `size` goes to.
    end: u64,
    current: Option<FilePair<D::File>>,
}

struct FilePair<F> {
    lines: NamedFile<F>,
    offsets: NamedFile<F>,
}

struct NamedFile<F> {
    path: Arc<str>,
    file: Arc<F>,
}

impl<D: Disk> EntryWriter<D> {
    /// Resumes at `size`, where the last lines file is `end` bytes long.
    pub(super) fn new(disk: D, per_file: u64, size: u64, end: u64) -> Self {
        Self {
            disk,
            per_file,
            size,
            end,
            current: None,
        }
    }

    /// Returns the end offset of the last line in the last file.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Makes the next append open the file again, which has been replaced.
    pub(super) fn close(&mut self) {
        self.current = None;
    }

    /// Appends entries that have passed [`check`].
    pub(super) fn append<B: AsRef<[u8]>>(
        &mut self,
        dirty: &DirtyTracker<D>,
        entries: &[B],
    ) -> Result<(), StoreError> {
        let mut rest = entries;
        while !rest.is_empty() {
            let room = self.per_file - self.size % self.per_file;
            let (run, later) = rest.split_at(to_usize(room).min(rest.len()));
            self.append_run(dirty, run)?;
            rest = later;
        }
        Ok(())
    }

    /// Appends entries that all belong to one file.
    fn append_run<B: AsRef<[u8]>>(
        &mut self,
        dirty: &DirtyTracker<D>,
        run: &[B],
    ) -> Result<(), StoreError> {
        let index_in_file = self.size % self.per_file;
        if index_in_file == 0 {
            self.current = None;
            self.end = 0;
        }

        let len: usize = run.iter().map(|entry| entry.as_ref().len() + 1).sum();
        let mut lines = Vec::with_capacity(len);
        let mut offsets = Vec::with_capacity(run.len() * to_usize(OFFSET_BYTES));
        let mut end = self.end;
        for entry in run {
            lines.extend_from_slice(entry.as_ref());
            lines.push(b'\n');
            end += byte_len(entry.as_ref()) + 1;
            offsets.extend_from_slice(&end.to_le_bytes());
        }

        let start = self.end;
        let pair = self.open_pair(dirty)?;
        pair.lines.file.write_all_at(&lines, start)?;
        pair.offsets
            .file
            .write_all_at(&offsets, index_in_file * OFFSET_BYTES)?;
        dirty.mark_file(&pair.lines.path, &pair.lines.file);
        dirty.mark_file(&pair.offsets.path, &pair.offsets.file);

        self.size += to_u64(run.len());
        self.end = end;
        Ok(())
    }

    fn open_pair(&mut self, dirty: &DirtyTracker<D>) -> Result<&FilePair<D::File>, StoreError> {
        if self.current.is_none() {
            let first = self.size - self.size % self.per_file;
            let pair = FilePair::open(&self.disk, first, OpenMode::Create)?;
            dirty.mark_dir(names::ENTRIES);
            self.current = Some(pair);
        }

        Ok(self
            .current
            .as_ref()
            .expect("invariant: the branch above has opened it"))
    }
}

impl<F: DiskFile> FilePair<F> {
    fn open<D: Disk<File = F>>(disk: &D, first: u64, mode: OpenMode) -> io::Result<Self> {
        let open = |path: String| -> io::Result<NamedFile<F>> {
            let file = Arc::new(disk.open(&path, mode)?);
            Ok(NamedFile {
                path: path.into(),
                file,
            })
        };
        Ok(Self {
            lines: open(names::lines(first))?,
            offsets: open(names::offsets(first))?,
        })
    }
}

/// Checks that an entry can be stored as one line.
pub(super) fn check(seq: Seq, entry: &[u8]) -> Result<(), StoreError> {
    let problem = if entry.is_empty() {
        "it is empty".to_owned()
    } else if byte_len(entry) > ENTRY_BYTES_MAX {
        format!(
            "its `{}` bytes exceed the limit of {ENTRY_BYTES_MAX}",
            entry.len()
        )
    } else if memchr::memchr(b'\n', entry).is_some() {
        "it contains a line feed".to_owned()
    } else {
        return Ok(());
    };
    Err(StoreError::BadEntry { seq, problem })
}

/// Reads entry files; shared by all readers.
///
/// Callers must request only entries that are completely appended.
pub(super) struct EntryFiles<D: Disk> {
    disk: D,
    per_file: u64,
    /// The open files, by their first sequence number.
    open: OpenFiles<u64, FilePair<D::File>>,
    /// A reader holds it while it opens a file, so that it cannot cache one that was replaced.
    opening: RwLock<()>,
}

/// An error reading a run of entries.
#[derive(Debug)]
pub(super) enum ReadError {
    /// A file is damaged, or an I/O error occurred.
    Store(StoreError),
    /// The bytes between the offsets of this entry are not one line: either file may be damaged.
    NoLine(u64),
}

impl From<StoreError> for ReadError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// The byte range of one line, including its LF, according to the offsets.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) start: u64,
    pub(super) end: u64,
}

impl<D: Disk> EntryFiles<D> {
    pub(super) fn new(disk: D, per_file: u64) -> Self {
        Self {
            disk,
            per_file,
            open: OpenFiles::new(OPEN_FILES_MAX),
            opening: RwLock::default(),
        }
    }

    /// Returns the first entry of the file that contains `seq`.
    pub(super) fn file_start(&self, seq: u64) -> u64 {
        seq - seq % self.per_file
    }

    /// Closes a file that has been deleted or replaced.
    pub(super) fn close(&self, first: u64) {
        let _no_opening = self.opening.write();
        self.open.close(&first);
    }

    /// Reads entries starting at `from`: at least one, then as many as are in the same file, below
    /// `until` and within `bytes_max`.
    pub(super) fn read_run(
        &self,
        from: u64,
        until: u64,
        bytes_max: u64,
    ) -> Result<Vec<Vec<u8>>, ReadError> {
        let file_end = self.file_start(from).saturating_add(self.per_file);
        let count = until.min(file_end).saturating_sub(from);
        let spans = self.spans(from, count.min(READ_ENTRIES_MAX))?;
        let Some(first) = spans.first().copied() else {
            return Ok(Vec::new());
        };

        let fits = |span: &&Span| span.end - first.start <= bytes_max || span.start == first.start;
        let spans: Vec<Span> = spans.iter().take_while(fits).copied().collect();
        self.read_lines(from, &spans)
    }

    /// Returns the byte range of one entry.
    pub(super) fn span(&self, seq: u64) -> Result<Span, StoreError> {
        let spans = self.spans(seq, 1)?;
        Ok(*spans
            .first()
            .expect("invariant: one offset was requested and read"))
    }

    /// Returns the byte ranges of up to `count` entries of one file; at least one.
    fn spans(&self, from: u64, count: u64) -> Result<Vec<Span>, StoreError> {
        let pair = self.open_pair(from)?;
        let index_in_file = from % self.per_file;

        // A line starts where the previous one ends, so that offset is read too.
        let previous = index_in_file.saturating_sub(1);
        let bytes = (index_in_file - previous + count) * OFFSET_BYTES;
        let mut buffer = vec![0; to_usize(bytes)];
        let read = pair
            .offsets
            .file
            .read_at(&mut buffer, previous * OFFSET_BYTES)?;
        if read != buffer.len() {
            let found = format!("only `{read}` of them");
            let expected = format!("`{bytes}` bytes of offsets");
            return Err(StoreError::damaged(
                &*pair.offsets.path,
                from,
                expected,
                found,
            ));
        }

        let mut ends = buffer.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        let mut start = if index_in_file == 0 {
            0
        } else {
            ends.next().unwrap_or(0)
        };
        let mut spans = Vec::new();
        for end in ends {
            // A line has at least one byte and its LF.
            let len = end.checked_sub(start);
            if len.is_none_or(|len| !(2..=ENTRY_BYTES_MAX + 1).contains(&len)) {
                // Return the preceding entries first: the wrong offset may be this start, which is
                // the previous end.
                if spans.is_empty() {
                    return Err(self.diagnose_offsets(from, start, end));
                }
                break;
            }
            spans.push(Span { start, end });
            start = end;
        }
        Ok(spans)
    }

    /// Locates the damage when `start..end` is not a valid line length: one of the two offsets is
    /// wrong.
    fn diagnose_offsets(&self, seq: u64, start: u64, end: u64) -> StoreError {
        let before = self.bytes(seq, start.saturating_sub(1), 1);
        let starts_line = start == 0 || before.is_ok_and(|byte| byte == b"\n");
        let (damaged_seq, found) = if starts_line {
            (seq, end)
        } else {
            (seq - 1, start)
        };
        let file = names::offsets(self.file_start(seq));
        StoreError::damaged(
            file,
            damaged_seq,
            "the end of its line",
            format!("`{found}`"),
        )
    }

    /// Reads the entries at consecutive spans. Each must be exactly one line.
    fn read_lines(&self, from: u64, spans: &[Span]) -> Result<Vec<Vec<u8>>, ReadError> {
        let (Some(first), Some(last)) = (spans.first(), spans.last()) else {
            return Ok(Vec::new());
        };

        // Read one byte earlier, to check that the first line starts right after an LF.
        let start = first.start.saturating_sub(1);
        let bytes = self.bytes(from, start, last.end - start)?;
        let mut rest = bytes.as_slice();
        if first.start > 0 {
            rest = match rest.split_first() {
                Some((b'\n', rest)) => rest,
                _ => return Err(ReadError::NoLine(from)),
            };
        }

        let mut entries = Vec::with_capacity(spans.len());
        for (seq, span) in (from..).zip(spans) {
            let (line, later) = rest
                .split_at_checked(to_usize(span.end - span.start))
                .ok_or(ReadError::NoLine(seq))?;
            match line.split_last() {
                Some((b'\n', entry)) if !entry.contains(&b'\n') => entries.push(entry.to_vec()),
                _ => return Err(ReadError::NoLine(seq)),
            }
            rest = later;
        }
        Ok(entries)
    }

    /// Reads bytes from the lines file of `seq`; fewer than `len` if the file ends early.
    pub(super) fn bytes(&self, seq: u64, start: u64, len: u64) -> Result<Vec<u8>, StoreError> {
        let mut buffer = vec![0; to_usize(len)];
        let read = self
            .open_pair(seq)?
            .lines
            .file
            .read_at(&mut buffer, start)?;
        buffer.truncate(read);
        Ok(buffer)
    }

    fn open_pair(&self, seq: u64) -> Result<Arc<FilePair<D::File>>, StoreError> {
        let first = self.file_start(seq);
        let open = || FilePair::open(&self.disk, first, OpenMode::Read);
        let _unchanged = self.opening.read();
        self.open
            .file(first, open)
            .map_err(|error| map_not_found(error, first))
    }
}

fn map_not_found(error: io::Error, first: u64) -> StoreError {
    if error.kind() == io::ErrorKind::NotFound {
        let file = names::lines(first);
        return StoreError::damaged(file, first, "this file and its offsets", "nothing");
    }
    error.into()
}
