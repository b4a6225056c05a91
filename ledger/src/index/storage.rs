//! The files that an index needs. Callers supply them, because this crate does no I/O.

use std::io;

use candor_verify::ids::{Seq, TreeSize};
use candor_verify::verify::Finding;

/// A file that grows at its end.
pub trait Blob: Send + Sync {
    /// Returns the length in bytes.
    fn size(&self) -> u64;

    /// Fills `target` with the bytes from `offset` on.
    fn read_at(&self, offset: u64, target: &mut [u8]) -> io::Result<()>;

    /// Appends bytes.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Drops the bytes after the first `size`.
    fn truncate(&mut self, size: u64) -> io::Result<()>;

    /// Makes the contents durable.
    fn sync(&mut self) -> io::Result<()>;
}

/// A directory of files.
pub trait Storage: Send + Sync {
    /// Opens a file, and creates it durably if it is missing.
    fn open(&self, name: &str) -> io::Result<Box<dyn Blob>>;

    /// Creates a file that disappears when it is dropped or the process dies.
    fn scratch(&self) -> io::Result<Box<dyn Blob>>;

    /// Replaces a file's contents, atomically and durably.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Removes each file whose name `is_obsolete`. One that is still open stays readable.
    fn remove(&self, is_obsolete: &dyn Fn(&str) -> bool) -> io::Result<()>;
}

/// An error from building or checking an index. Only [`IndexError::FalseRun`] blames the ledger.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IndexError {
    /// A run's record does not match the entries.
    #[error("{0}")]
    FalseRun(Box<Finding>),
    /// The caller skipped entries.
    #[error("the index needs entry {size} next, but got entry {found}")]
    Gap {
        /// The number of entries indexed.
        size: TreeSize,
        /// The entry supplied.
        found: Seq,
    },
    /// The stored index is of another ledger, or of entries that a restore has dropped.
    #[error("the stored index belongs to another history: it does not match entry {seq}")]
    OtherHistory {
        /// The entry at which the difference showed.
        seq: Seq,
    },
    /// A run needs an entry that came as a stub. Read on up to its removal.
    #[error("entry {seq} has expired, but the index has not reached its removal")]
    AwaitsRemoval {
        /// The stub.
        seq: Seq,
    },
    /// A stored file is damaged.
    #[error("the stored index is damaged: {0}")]
    Corrupt(String),
    /// A name has more entries than one proof may list.
    #[error("{found} entries match, but one proof can list at most {limit}")]
    TooManyMatches {
        /// The number of entries, as far as they were counted.
        found: u64,
        /// The limit.
        limit: u64,
    },
    /// A file could not be read or written. Open the index again before using it further.
    #[error("cannot access the stored index: {0}")]
    Io(#[from] io::Error),
}

/// Collects small appends into large ones.
pub(super) struct Buffered {
    blob: Box<dyn Blob>,
    pending: Vec<u8>,
}

impl Buffered {
    const PENDING_MAX: usize = 1 << 20;

    pub(super) fn new(blob: Box<dyn Blob>) -> Self {
        let pending = Vec::new();
        Self { blob, pending }
    }

    #[inline]
    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.pending.extend_from_slice(bytes);
        if self.pending.len() >= Self::PENDING_MAX {
            self.flush()?;
        }
        Ok(())
    }

    /// Writes what is pending, and returns the file.
    pub(super) fn flush(&mut self) -> io::Result<&mut dyn Blob> {
        if !self.pending.is_empty() {
            self.blob.append(&self.pending)?;
            self.pending.clear();
        }
        Ok(&mut *self.blob)
    }

    /// Returns the file with all bytes durable.
    pub(super) fn finish(mut self) -> io::Result<Box<dyn Blob>> {
        self.flush()?.sync()?;
        Ok(self.blob)
    }
}

pub(super) fn to_u64(number: usize) -> u64 {
    u64::try_from(number).expect("invariant: a usize has at most 64 bits")
}
