//! The state that a log's handles share with its writer thread.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::env::{Disk, DiskFile};

use super::frame::{self, GroupLink, RECORD_HEADER_LEN, Record};
use super::index::{EntryIndex, Location};
use super::latency::WriteTimes;
use super::{Counters, Limits, closed_error};

/// The state shared between the handles and the writer thread.
pub(super) struct SharedLog<D: Disk> {
    /// Held only for in-memory operations, never across a disk call. It is locked before the job
    /// sender, so that jobs are queued in the order in which they changed the state.
    pub(super) state: Mutex<LogContents<D>>,
    /// Locked separately, because the caller that wakes the writer still holds `state`, and the
    /// writer would wake only to block.
    hint: Mutex<Option<Bytes>>,
    writes: Mutex<WriteTimes>,
    /// The free space in the queue, in bytes.
    pub(super) space: Arc<Semaphore>,
    pub(super) queue_bytes: usize,
}

pub(super) struct LogContents<D: Disk> {
    pub(super) entries: EntryIndex,
    pub(super) durable: Option<u64>,
    /// Truncations that readers already see but that are not written yet. Entries that the writer
    /// writes ahead of them may already be removed.
    pub(super) truncations: VecDeque<u64>,
    pub(super) files: BTreeMap<u64, Arc<D::File>>,
    /// The end of the newest durable group; zeros before the first.
    pub(super) end: GroupLink,
    pub(super) retired: Option<RetiredSegments>,
    /// The last saved vote.
    pub(super) vote: Option<Bytes>,
    pub(super) counters: Counters,
}

/// Segments that are retired and waiting to be purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RetiredSegments {
    /// The first segment that is not retired.
    pub(super) segment: u64,
    /// The highest entry index in the retired segments.
    pub(super) upto: u64,
}

impl<D: Disk> SharedLog<D> {
    pub(super) fn new(
        entries: EntryIndex,
        files: BTreeMap<u64, Arc<D::File>>,
        end: GroupLink,
        limits: &Limits,
    ) -> Self {
        let state = LogContents {
            durable: entries.last(),
            entries,
            truncations: VecDeque::new(),
            files,
            end,
            retired: None,
            vote: None,
            counters: Counters::default(),
        };
        let queue_bytes = limits.queue_bytes.min(Semaphore::MAX_PERMITS);
        let space = Arc::new(Semaphore::new(queue_bytes));
        Self {
            state: Mutex::new(state),
            hint: Mutex::default(),
            writes: Mutex::default(),
            space,
            queue_bytes,
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, LogContents<D>> {
        self.state.lock()
    }

    /// Waits for space in the queue. An append above the limit takes the whole queue.
    pub(super) async fn reserve_space(&self, bytes: usize) -> io::Result<OwnedSemaphorePermit> {
        let wanted = u32::try_from(bytes.min(self.queue_bytes)).unwrap_or(u32::MAX);
        Arc::clone(&self.space)
            .acquire_many_owned(wanted)
            .await
            .map_err(|_| closed_error())
    }

    pub(super) fn hint(&self) -> MutexGuard<'_, Option<Bytes>> {
        self.hint.lock()
    }

    pub(super) fn writes(&self) -> MutexGuard<'_, WriteTimes> {
        self.writes.lock()
    }

    pub(super) fn has_hint(&self) -> bool {
        self.hint().is_some()
    }

    pub(super) fn take_hint(&self) -> Option<Bytes> {
        self.hint().take()
    }

    pub(super) fn count_sync(&self) {
        self.state().counters.syncs += 1;
    }

    /// Records that a group is durable, and applies its changes in order.
    pub(super) fn mark_written(
        &self,
        changes: impl Iterator<Item = DurableChange>,
        end: GroupLink,
        bytes: u64,
        cache_bytes: usize,
    ) {
        let mut state = self.state();
        state.end = end;
        for change in changes {
            match change {
                DurableChange::Entry(index, location) => state.entry_written(index, location),
                DurableChange::Truncate => drop(state.truncations.pop_front()),
            }
        }

        state.entries.evict(cache_bytes);
        state.counters.groups += 1;
        state.counters.syncs += 1;
        state.counters.bytes += bytes;
    }

    /// Removes the segments before this one from the state, and returns their numbers.
    pub(super) fn drop_before(&self, segment: u64) -> Vec<u64> {
        let mut state = self.state();
        state.entries.drop_before(segment);
        state.retired = state.retired.filter(|retired| retired.segment > segment);

        let retained = state.files.split_off(&segment);
        std::mem::replace(&mut state.files, retained)
            .into_keys()
            .collect()
    }

    /// Locates the payloads of a range as one consistent snapshot, up to `bytes_max` bytes.
    pub(super) fn find(&self, range: Range<u64>, bytes_max: u64) -> Vec<(u64, PayloadSource<D>)> {
        let state = self.state();
        let available = state.entries.range();

        let mut remaining = bytes_max;
        let mut sources = Vec::new();
        for index in range.start.max(available.start)..range.end.min(available.end) {
            let (len, source) = state.find(index);
            if len > remaining && !sources.is_empty() {
                break;
            }
            remaining = remaining.saturating_sub(len);
            sources.push((index, source));
        }
        sources
    }
}

impl<D: Disk> LogContents<D> {
    fn entry_written(&mut self, index: u64, location: Location) {
        self.counters.entries += 1;
        // The entry may have been truncated, and even replaced, before it was written.
        if self.truncations.iter().all(|from| index < *from) {
            self.entries.mark_written(index, location);
            self.durable = Some(index);
        }
    }

    /// Returns the length and the source of an entry's payload.
    fn find(&self, index: u64) -> (u64, PayloadSource<D>) {
        if let Some(payload) = self.entries.cached(index) {
            let len = u64::try_from(payload.len()).expect("invariant: a payload is bounded");
            return (len, PayloadSource::InMemory(payload));
        }

        let location = self
            .entries
            .location(index)
            .expect("invariant: an entry is cached or written");
        let file = self
            .files
            .get(&location.segment)
            .expect("invariant: a location refers to an open segment");
        (
            u64::from(location.len),
            PayloadSource::OnFile(location, Arc::clone(file)),
        )
    }
}

/// The source from which a payload is read.
pub(super) enum PayloadSource<D: Disk> {
    InMemory(Bytes),
    OnFile(Location, Arc<D::File>),
}

impl<D: Disk> PayloadSource<D> {
    pub(super) fn payload(self, index: u64) -> io::Result<Bytes> {
        let (location, file) = match self {
            Self::InMemory(payload) => return Ok(payload),
            Self::OnFile(location, file) => (location, file),
        };

        let len = usize::try_from(location.len).map_err(io::Error::other)?;
        let mut bytes = vec![0; RECORD_HEADER_LEN + len];
        file.read_exact_at(&mut bytes, u64::from(location.offset))?;

        match frame::decode_record(&Bytes::from(bytes)) {
            Some((
                Record::Entry {
                    index: stored_index,
                    payload,
                },
                _,
            )) if stored_index == index => Ok(payload),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("entry `{index}` of the raft log is damaged on disk"),
            )),
        }
    }
}

/// One change made by a durable group.
pub(super) enum DurableChange {
    Entry(u64, Location),
    Truncate,
}
