//! The segments of one spool, in the order in which they are sent.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::directory::Directory;
use crate::disk;
use crate::sender::ROUND_RECORDS;

/// The size at which a segment is closed, even if it has fewer than [`ROUND_RECORDS`] records.
const SEGMENT_BYTES: u64 = 4 << 20;

/// A segment that is no longer written to.
#[derive(Clone)]
pub(super) struct Segment {
    pub(super) path: PathBuf,
    pub(super) len: u64,
    /// True if a failed write has left lines after `len`, which were not accepted.
    pub(super) has_partial_write: bool,
}

struct OpenSegment {
    segment: Segment,
    file: Arc<File>,
    records: usize,
}

#[derive(Default)]
pub(super) struct Queue {
    open: Option<OpenSegment>,
    closed: VecDeque<Segment>,
    /// The number of segments that were created, which also names them.
    created: u64,
    /// The number of segments that are completely in the ledger.
    pub(super) finished: u64,
    /// The total size of the segments.
    pub(super) bytes: u64,
    /// The files with writes that were not yet flushed to the disk.
    pub(super) unsynced: Vec<Arc<File>>,
}

impl Queue {
    /// Appends `lines` with one write. After an error, none of them is sent.
    pub(super) fn append(
        &mut self,
        directory: &Directory,
        lines: &[u8],
        records: usize,
    ) -> io::Result<()> {
        let open = if let Some(open) = &mut self.open {
            open
        } else {
            self.created += 1;
            let (path, file) = directory.create_segment(self.created)?;
            let segment = Segment {
                path,
                len: 0,
                has_partial_write: false,
            };
            self.open.insert(OpenSegment {
                segment,
                file: Arc::new(file),
                records: 0,
            })
        };

        if let Err(error) = disk::write_at(&open.file, &directory.root, lines, open.segment.len) {
            if open.file.set_len(open.segment.len).is_err() {
                // Later lines must not follow a partial one.
                open.segment.has_partial_write = true;
                self.close_segment();
            }
            return Err(error);
        }

        let len = u64::try_from(lines.len()).unwrap_or(u64::MAX);
        open.segment.len += len;
        open.records += records;
        self.bytes += len;

        let is_listed = self
            .unsynced
            .last()
            .is_some_and(|last| Arc::ptr_eq(last, &open.file));
        if !is_listed {
            self.unsynced.push(Arc::clone(&open.file));
        }

        if open.records >= ROUND_RECORDS || open.segment.len >= SEGMENT_BYTES {
            self.close_segment();
        }
        Ok(())
    }

    /// Makes the open segment available for sending.
    pub(super) fn close_segment(&mut self) {
        if let Some(open) = self.open.take() {
            self.closed.push_back(open.segment);
        }
    }

    /// Adds a segment that was taken over.
    pub(super) fn push(&mut self, segment: Segment) {
        self.bytes += segment.len;
        self.closed.push_back(segment);
    }

    pub(super) fn front(&self) -> Option<&Segment> {
        self.closed.front()
    }

    /// Removes the oldest segment, or replaces it with its `remainder`.
    pub(super) fn update_front(&mut self, remainder: Option<Segment>) {
        self.bytes -= self.closed.pop_front().map_or(0, |segment| segment.len);
        match remainder {
            Some(segment) => {
                self.bytes += segment.len;
                self.closed.push_front(segment);
            }
            None => self.finished += 1,
        }
    }

    /// Returns the value that `finished` has once all closed segments are in the ledger.
    pub(super) fn end(&self) -> u64 {
        self.finished + u64::try_from(self.closed.len()).unwrap_or(0)
    }
}
