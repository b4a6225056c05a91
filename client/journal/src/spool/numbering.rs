//! Numbers a spool's records, so that a lost record leaves a gap.
//!
//! A *source* is one series of numbers, with a file `source-<destination>-<name>` in the spool's
//! root. A running spool holds an `flock` on one source. It takes a free one if there is one, so a
//! series continues after a restart, and no two processes draw from the same.
//!
//! The file holds the next number, and its *owner*: the subdirectory of the spool that uses it. A
//! record is written to the owner's segments first, and counted in the file afterwards. If the
//! process dies in between, record 8 may exist while the file still says that 8 is next. [`settle`]
//! then reads the segments, and corrects the file to 9. So no number is used twice, and none is
//! skipped for a record that was never accepted. The file is flushed before any record is sent.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use candor_storage::file::try_lock;

use super::NAME_DIGEST_BYTES;
use crate::file::{Event, EventOutline, FILE_MODE, FIRST_INGEST_NUMBER, Lines, decode};

/// A file never changes its length, so that a full disk cannot refuse a write to it.
const FILE_LEN: usize = 200;

/// The owner of a source that no spool uses. Its file has the correct next number.
const NOBODY: &str = "-";

/// The source that a running spool numbers its records from.
pub(super) struct Source {
    /// The value of the field `source`.
    pub(super) name: String,
    state: SourceState,
    /// `None` once the source is released.
    file: Option<Arc<File>>,
    /// The numbers below this one are counted on the disk.
    flushed: u64,
}

/// The contents of a source's file.
struct SourceState {
    next: u64,
    /// The name of the subdirectory of the spool that uses it, or [`NOBODY`].
    owner: String,
}

impl Source {
    /// Takes the first free source among `files`, or creates one whose path begins with `stem`.
    pub(super) fn claim(files: &[PathBuf], stem: &Path, owner: &str) -> io::Result<Self> {
        for path in files {
            let Some(file) = try_lock(open(path)?)? else {
                continue;
            };

            // The segments of an owner that still has its subdirectory may hold further numbers.
            let is_free = |state: &SourceState| {
                state.owner == NOBODY || !path.with_file_name(&state.owner).exists()
            };
            match SourceState::read(&file)?.filter(is_free) {
                Some(state) => return Self::take_ownership(path, file, state.next, owner),
                None => file.unlock()?,
            }
        }

        let mut path = stem.as_os_str().to_owned();
        // Forked processes draw the same random numbers, but their subdirectories differ.
        let digest = candor_ledger::digest::sha3_256(owner.as_bytes());
        path.push(hex::encode(&digest[..NAME_DIGEST_BYTES]));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .mode(FILE_MODE)
            .create_new(true)
            .open(&path)?;

        // This cannot block for long: another spool unlocks the file once it finds it empty.
        file.lock()?;
        Self::take_ownership(Path::new(&path), file, 1, owner)
    }

    /// Returns the number of the next record.
    pub(super) fn next(&self) -> u64 {
        self.state.next
    }

    /// Uses up numbers, whether or not their records were stored.
    pub(super) fn advance(&mut self, count: u64) {
        self.state.next += count;
        if let Some(file) = &self.file {
            // The flush that precedes sending writes it again, and reports the error.
            let _ = self.state.write(file);
        }
    }

    /// Returns the file and the next number, unless the count is on the disk. The caller flushes
    /// the file without keeping others from drawing numbers, and then calls [`Self::mark_flushed`].
    pub(super) fn start_flush(&self) -> io::Result<Option<(Arc<File>, u64)>> {
        if self.flushed >= self.next() {
            return Ok(None);
        }
        let Some(file) = &self.file else {
            return Ok(None);
        };

        self.state.write(file)?;
        Ok(Some((Arc::clone(file), self.next())))
    }

    pub(super) fn mark_flushed(&mut self, next: u64) {
        self.flushed = self.flushed.max(next);
    }

    /// Frees the source for the next spool.
    pub(super) fn release(&mut self) -> io::Result<()> {
        let Some(file) = self.file.take() else {
            return Ok(());
        };

        NOBODY.clone_into(&mut self.state.owner);
        let written = self.state.write(&file).and_then(|()| file.sync_data());
        // Closing would not release a lock that a child has inherited.
        written.and(file.unlock())
    }

    /// Closes a forked child's copy of the lock, which leaves the parent's in place.
    pub(super) fn close_inherited_lock(&mut self) {
        self.file = None;
    }

    fn take_ownership(path: &Path, file: File, next: u64, owner: &str) -> io::Result<Self> {
        let owner = owner.to_owned();
        let state = SourceState { next, owner };
        state.write(&file)?;

        // After a power failure, the file must name the owner whose segments used its numbers.
        file.sync_data()?;

        let name = path.to_string_lossy();
        Ok(Self {
            name: format!("sdk-{}", name.rsplit('-').next().unwrap_or_default()),
            state,
            file: Some(Arc::new(file)),
            flushed: next,
        })
    }
}

/// Frees the source of a dead spool, after counting the numbers in its `segments`, oldest first.
/// The caller holds the lock of the spool's subdirectory `owner`, which keeps others away.
pub(super) fn settle(files: &[PathBuf], owner: &str, segments: &[PathBuf]) -> io::Result<()> {
    for path in files {
        let file = open(path)?;
        if let Some(state) = SourceState::read(&file)?.filter(|state| state.owner == owner) {
            let next = state.next.max(last_number(segments)? + 1);
            let owner = NOBODY.to_owned();
            SourceState { next, owner }.write(&file)?;
            file.sync_data()?;
        }
    }
    Ok(())
}

/// Returns the last number that the segments drew from their source, or 0 if none.
fn last_number(segments: &[PathBuf]) -> io::Result<u64> {
    for path in segments.iter().rev() {
        let mut lines = Lines::open(path)?;
        let mut last = 0;
        while let Some(line) = lines.read()? {
            if let Some((_, Event::Spooled(number, _))) = decode::<EventOutline>(line)
                && number < FIRST_INGEST_NUMBER
            {
                last = number.max(last);
            }
        }

        if last > 0 {
            return Ok(last);
        }
    }
    Ok(0)
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(path)
}

impl SourceState {
    /// Returns `None` for a file that is new, damaged or a copy. Its series is not continued.
    fn read(file: &File) -> io::Result<Option<Self>> {
        let mut bytes = [0; FILE_LEN];
        match file.read_exact_at(&mut bytes, 0) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }

        let text = String::from_utf8_lossy(&bytes);
        let inode = file.metadata()?.ino();
        Ok(Self::parse(&text, inode))
    }

    fn parse(text: &str, inode: u64) -> Option<Self> {
        let mut words = text.split_whitespace();
        let _checksum = words.next()?;
        let state = Self {
            next: words.next()?.parse().ok()?,
            owner: words.next()?.to_owned(),
        };

        // Encoding it again verifies the checksum.
        (state.to_text(inode) == text).then_some(state)
    }

    fn write(&self, file: &File) -> io::Result<()> {
        file.write_all_at(self.to_text(file.metadata()?.ino()).as_bytes(), 0)
    }

    /// The checksum covers the inode, so that a restored or copied spool repeats no numbers.
    fn to_text(&self, inode: u64) -> String {
        let text = format!("{} {}", self.next, self.owner);
        let checksum = crc32c::crc32c(format!("{inode} {text}").as_bytes());
        let line = format!("{checksum:08x} {text}");
        format!("{line:<width$}\n", width = FILE_LEN - 1)
    }
}
