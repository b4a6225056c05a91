//! The writes that callers request of the writer thread.

use crate::file::byte_count;
use crate::record::PendingRecord;

/// A requested write. Callers encode their own lines if they can, because the writer is serial.
pub(super) enum Operation {
    /// A call's initial fields. It gets a number only if the write succeeds, which leaves no gaps.
    Begin(String),
    /// A call's number, and the line with its outcome.
    End(u64, Vec<u8>),
    /// Lines, and their count.
    Ingest(Vec<u8>, usize),
    /// Ingested records that get the next call number.
    IngestNumbered(Vec<PendingRecord>),
    /// Keeps an outcome in memory until the disk takes it.
    Defer(u64, Vec<u8>),
    /// Starts a new segment.
    Seal,
    /// Ends the calls whose outcome is on a damaged line.
    Repair,
}

impl Operation {
    /// Whether the journal may refuse it, because nothing has happened yet that needs a record.
    pub(super) fn is_new_work(&self) -> bool {
        matches!(
            self,
            Self::Begin(_) | Self::Ingest(..) | Self::IngestNumbered(_)
        )
    }

    pub(super) fn encoded_len(&self) -> u64 {
        match self {
            Self::End(_, lines) | Self::Ingest(lines, _) => byte_count(lines),
            _ => 0,
        }
    }
}
