//! openraft's log storage, implemented on the write-ahead log.
//!
//! The write-ahead log stores only indexes and bytes; this module interprets them. An appended
//! entry is readable immediately and acknowledged once it is durable. A vote is durable before it
//! takes effect. All writes happen in request order.
//!
//! The commit index is saved with the next write, as a lower bound: a restarted node applies up to
//! it before it hears from a leader. Nothing waits for it or relies on it.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::stream::{self, Stream};
use openraft::LogState;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use parking_lot::{Mutex, MutexGuard};

use super::codec::{self, APPEND_BYTES_MAX, HardState, Reply};
use super::types::{Entry, EntryPayload, LogId, RawCommand, TypeConfig, Vote};
use crate::data::wal::{Recovered, Wal};
use crate::env::Disk;

/// The bytes read at once when applying committed entries. It equals the append limit, and bounds
/// memory use while catching up after a restart.
const APPLY_BYTES_MAX: u64 = APPEND_BYTES_MAX;

/// A handle to the Raft log. Clones share the same log.
#[derive(Clone)]
pub(super) struct LogStore<D: Disk> {
    wal: Wal<D>,
    /// Written only by openraft's core, and read by its replication tasks.
    summary: Arc<Mutex<LogSummary>>,
    /// The entries that the first truncation since this handle was made has removed. A deposed
    /// leader's replication may still ask for them. openraft discards the result, but forbids an
    /// empty one, and stops the node after an error.
    truncated: Arc<OnceLock<Vec<Entry>>>,
}

/// Log metadata that is available without reading entries.
#[derive(Clone, Copy, Default)]
struct LogSummary {
    hard: HardState,
    committed: Option<LogId>,
    /// The last entry, or the last purged entry if the log is empty.
    last: Option<LogId>,
}

impl<D: Disk> LogStore<D> {
    /// Wraps an open write-ahead log.
    ///
    /// # Errors
    ///
    /// `InvalidData` if the log cannot be decoded.
    pub(super) async fn open(wal: Wal<D>, recovered: &Recovered) -> io::Result<Self> {
        let hard = match recovered.vote.clone() {
            Some(bytes) => codec::decode_hard_state(bytes).map_err(invalid_data)?,
            None => HardState::default(),
        };
        let committed = match recovered.committed.clone() {
            Some(bytes) => Some(codec::decode_hint(bytes).map_err(invalid_data)?),
            None => None,
        };

        let store = Self {
            wal,
            summary: Arc::default(),
            truncated: Arc::default(),
        };
        let last = match recovered.last {
            Some(index) => Some(store.entry(index)?.log_id),
            None => None,
        };
        if hard.purged.is_some() && hard.purged >= last {
            // A crash may have come after the purge was recorded but before its entries were
            // dropped.
            store.wal.truncate_after(None).await?;
        }

        *store.summary() = LogSummary {
            hard,
            committed,
            last: last.max(hard.purged),
        };
        Ok(store)
    }

    /// Returns the id of the last entry.
    pub(super) fn last(&self) -> Option<LogId> {
        self.summary().last
    }

    /// Returns the id of the last purged entry.
    pub(super) fn purged(&self) -> Option<LogId> {
        self.summary().hard.purged
    }

    /// Reads one entry, which must exist.
    pub(super) fn entry(&self, index: u64) -> io::Result<Entry> {
        let next = index.checked_add(1).ok_or_else(|| gap_error(index))?;
        self.read(index..next, u64::MAX)?
            .pop()
            .ok_or_else(|| gap_error(index))
    }

    /// Reads the command of one entry, which must have one.
    pub(super) fn command(&self, index: u64) -> io::Result<Bytes> {
        match self.entry(index)?.payload {
            EntryPayload::Normal(command) => Ok(command.0),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the raft log has no command at `{index}`"),
            )),
        }
    }

    fn summary(&self) -> MutexGuard<'_, LogSummary> {
        self.summary.lock()
    }

    /// Reads up to `bytes_max` from the start of `range`, and at least one entry if the first
    /// exists.
    fn read(&self, range: Range<u64>, bytes_max: u64) -> io::Result<Vec<Entry>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }

        let records = self.wal.read(range, bytes_max)?;
        let mut entries: Vec<Entry> = Vec::with_capacity(records.len());
        for (index, bytes) in records {
            let entry = codec::decode_entry(bytes).map_err(invalid_data)?;
            let follows = entries
                .last()
                .is_none_or(|last| last.log_id.index + 1 == index);
            if entry.log_id.index != index || !follows {
                return Err(gap_error(index));
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Returns the part of `range` that the log contains.
    fn clamp(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let summary = *self.summary();
        let first = summary.hard.purged.map_or(0, |id| id.index + 1);
        let end = summary.last.map_or(0, |id| id.index + 1);

        let from = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        from.max(first)..to.min(end)
    }

    async fn save(&self, hard: HardState) -> io::Result<()> {
        self.wal.save_vote(codec::encode_hard_state(&hard)).await?;
        self.summary().hard = hard;
        Ok(())
    }
}

impl<R: Reply, D: Disk> RaftLogReader<TypeConfig<R>> for LogStore<D> {
    async fn try_get_log_entries<B>(&mut self, range: B) -> io::Result<Vec<Entry>>
    where
        B: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.read(self.clamp(&range), u64::MAX)
    }

    /// Yields the entries to apply, with empty commands. openraft collects a whole batch before it
    /// applies any, and for a node that catches up, that can be the whole log. The state machine
    /// reads each command when its turn comes.
    async fn entries_stream<B>(&mut self, range: B) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        B: RangeBounds<u64> + Clone + Debug + Send,
    {
        let cursor = EntryCursor {
            store: self.clone(),
            remaining: self.clamp(&range),
            page: VecDeque::new(),
        };
        stream::unfold(cursor, |mut cursor| async move {
            let item = cursor.next()?;
            Some((item, cursor))
        })
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.summary().hard.vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.read(self.clamp(&(start..end)), APPEND_BYTES_MAX)?;
        let is_first = |entry: &Entry| entry.log_id.index == start;
        if start >= end || entries.first().is_some_and(is_first) {
            return Ok(entries);
        }

        let mut truncated = self.truncated.get().into_iter().flatten();
        match truncated.find(|entry| is_first(entry)) {
            Some(entry) => Ok(vec![entry.clone()]),
            None => Err(gap_error(start)),
        }
    }
}

impl<R: Reply, D: Disk> RaftLogStorage<TypeConfig<R>> for LogStore<D> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig<R>>> {
        let summary = *self.summary();
        Ok(LogState {
            last_purged_log_id: summary.hard.purged,
            last_log_id: summary.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let hard = HardState {
            vote: Some(*vote),
            ..self.summary().hard
        };
        self.save(hard).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.summary().committed = committed;
        match committed {
            Some(committed) => self.wal.save_committed(codec::encode_hint(&committed)),
            None => Ok(()),
        }
    }

    /// Trusts the commit hint only if the log contains exactly that entry. The hint may become
    /// durable before the entry does, or before the entries that it replaces are truncated, and
    /// then the end of the log may never be committed.
    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let Some(committed) = self.summary().committed else {
            return Ok(None);
        };

        let stored = self.read(self.clamp(&(committed.index..=committed.index)), u64::MAX)?;
        Ok(stored
            .first()
            .map(|entry| entry.log_id)
            .filter(|stored| *stored == committed))
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<TypeConfig<R>>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut last = self.summary().last;
        let mut records = Vec::new();
        for entry in entries {
            // An empty log may begin at any index; after that, indexes are consecutive.
            if last.is_some_and(|last| last.index + 1 != entry.log_id.index) {
                return Err(gap_error(entry.log_id.index));
            }
            last = Some(entry.log_id);
            records.push((entry.log_id.index, codec::encode_entry(&entry)));
        }

        let done = Box::new(move |result| done.io_completed(result));
        self.wal.append(records, done).await?;
        self.summary().last = last;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let summary = *self.summary();
        let last = last.max(summary.hard.purged);
        if last < summary.last {
            // Damage among these entries must not prevent their removal.
            let first = last.map_or(0, |id| id.index + 1);
            let removed = self.read(self.clamp(&(first..)), u64::MAX);
            let earlier_readers = std::mem::take(&mut self.truncated);
            earlier_readers.get_or_init(|| removed.unwrap_or_default());

            self.wal.truncate_after(last.map(|id| id.index)).await?;
            self.summary().last = last;
        }
        Ok(())
    }

    /// Records the purge first, which hides the entries from all readers. The write-ahead log
    /// deletes their segments later.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let summary = *self.summary();
        self.save(HardState {
            purged: Some(upto),
            ..summary.hard
        })
        .await?;

        if summary.last <= Some(upto) {
            // No entry follows the purged ones, so the log is emptied.
            self.wal.truncate_after(None).await?;
            self.summary().last = Some(upto);
            return Ok(());
        }
        self.wal.purge(upto.index).await
    }
}

/// Reads a range page by page, and drops its commands.
struct EntryCursor<D: Disk> {
    store: LogStore<D>,
    remaining: Range<u64>,
    page: VecDeque<Entry>,
}

impl<D: Disk> EntryCursor<D> {
    /// Returns the next entry. An error ends the iteration.
    fn next(&mut self) -> Option<io::Result<Entry>> {
        if self.page.is_empty() && !self.remaining.is_empty() {
            match self.read_page() {
                Ok(page) => self.page = page,
                Err(error) => {
                    self.remaining.start = self.remaining.end;
                    return Some(Err(error));
                }
            }
        }

        let mut entry = self.page.pop_front()?;
        if let EntryPayload::Normal(command) = &mut entry.payload {
            *command = RawCommand(Bytes::new());
        }
        self.remaining.start = entry.log_id.index + 1;
        Some(Ok(entry))
    }

    /// Reads the next page. The range is committed and in the log, and a short read would count as
    /// applied, so a short read is an error.
    fn read_page(&self) -> io::Result<VecDeque<Entry>> {
        let page = self.store.read(self.remaining.clone(), APPLY_BYTES_MAX)?;
        match page.first() {
            Some(entry) if entry.log_id.index == self.remaining.start => Ok(page.into()),
            _ => Err(gap_error(self.remaining.start)),
        }
    }
}

fn gap_error(index: u64) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the raft log has a gap at `{index}`"),
    )
}

pub(super) fn invalid_data(error: codec::CodecError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests;
