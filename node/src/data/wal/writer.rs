//! The writer thread: writes the queued jobs as one group, syncs it, and completes them.
//!
//! Group commit uses no timer: a group is whatever arrived while the previous one was being synced.
//! The only timer writes an empty group when the log is idle, so that a later header covers the
//! last entries too.
//!
//! Any error here ends the process. After a failed fsync the contents of the disk are unknown until
//! the next start reads them.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::timeout;

use crate::env::{Disk, DiskFile, Env, OpenMode};

use super::frame::{self, GroupLink, HEADER_LEN, Header, LogId, Record};
use super::index::Location;
use super::recover::{LogEnd, segment_path};
use super::shared::{DurableChange, RetiredSegments, SharedLog};
use super::vote::{Vote, VoteFile};
use super::{AppendDone, EXIT_DISK, Limits};

/// The zeros preallocated after the end of the log. The fsync of a group that overwrites them
/// writes no metadata, and takes a quarter to a half less time.
const PREALLOCATE_BYTES: u64 = 128 << 10;

/// Longer groups do not preallocate, because writing everything twice would cost more than it
/// saves.
const SMALL_GROUP_BYTES: u64 = PREALLOCATE_BYTES / 16;

/// A request to the writer thread. Jobs run in submission order.
pub(super) enum Job {
    Append {
        records: Vec<(u64, Bytes)>,
        done: AppendDone,
        space: OwnedSemaphorePermit,
    },
    Purge {
        upto: u64,
        done: oneshot::Sender<()>,
    },
    Truncate {
        from: u64,
        done: oneshot::Sender<()>,
    },
    Retire {
        segment: u64,
        done: oneshot::Sender<()>,
    },
    VerifyVote {
        repair: bool,
        done: oneshot::Sender<bool>,
    },
    Vote {
        payload: Bytes,
        done: oneshot::Sender<()>,
    },
}

pub(super) struct WalWriter<E: Env> {
    pub(super) env: E,
    pub(super) dir: Arc<str>,
    pub(super) limits: Limits,
    pub(super) shared: Arc<SharedLog<E::Disk>>,
    pub(super) log_id: LogId,
    pub(super) end: LogEnd,
    /// The current segment; `None` before the first group.
    pub(super) segment: Option<(u64, Arc<<E::Disk as Disk>::File>)>,
    /// The preallocated bytes after that segment's last group.
    pub(super) preallocated: u64,
    pub(super) vote_file: VoteFile<E::Disk>,
    /// The number of the newest vote.
    pub(super) votes: u64,
    /// The newest vote.
    pub(super) vote: Option<Bytes>,
    /// The newest commit hint written, which the first group of the next segment repeats.
    pub(super) committed: Option<Bytes>,
    /// Forces the next group to start a new segment.
    pub(super) force_roll: bool,
    pub(super) group: PendingGroup,
}

/// A group being assembled.
#[derive(Default)]
pub(super) struct PendingGroup {
    body: Vec<u8>,
    records: u32,
    /// The group's changes to the log, in order. Offsets are relative to the body.
    changes: Vec<PendingChange>,
    completions: Vec<Completion>,
}

enum PendingChange {
    Entry {
        index: u64,
        offset_in_body: usize,
        len: usize,
    },
    Truncate,
}

/// An action to run once a group is durable.
enum Completion {
    Append {
        done: AppendDone,
        _space: OwnedSemaphorePermit,
    },
    Purge {
        floor: u64,
        done: oneshot::Sender<()>,
    },
    Truncate {
        done: oneshot::Sender<()>,
    },
}

impl<E: Env> WalWriter<E> {
    /// Runs until the log is closed or every handle is dropped.
    pub(super) async fn run(mut self, mut jobs: UnboundedReceiver<Job>) {
        loop {
            let job = if self.is_covered() {
                jobs.recv().await
            } else if let Ok(job) = timeout(self.limits.idle, jobs.recv()).await {
                job
            } else {
                self.run_or_exit(Self::flush);
                continue;
            };
            let Some(job) = job else { break };
            self.run_or_exit(|writer| writer.gather(job, &mut jobs));
        }

        if !self.is_covered() || self.shared.has_hint() {
            self.run_or_exit(Self::flush);
        }
        self.run_or_exit(Self::trim);
    }

    /// Writes a group that covers the previous process's last write, before any of it is reported
    /// as durable. If a failed fsync left that write only in the page cache, its loss then shows as
    /// corruption, never as the end of the log.
    pub(super) fn cover(&mut self) -> io::Result<()> {
        if self.is_covered() {
            Ok(())
        } else {
            self.flush()
        }
    }

    /// Returns whether a later header proves that every entry, truncation and vote was durable.
    fn is_covered(&self) -> bool {
        (self.end.closed || self.end.sequence == 0) && self.end.votes == self.votes
    }

    fn run_or_exit(&mut self, step: impl FnOnce(&mut Self) -> io::Result<()>) {
        if let Err(error) = step(self) {
            self.env.exit(
                EXIT_DISK,
                &format!("the raft log cannot be written: {error}"),
            );
        }
    }

    /// Handles a job and all that are queued behind it, and then writes what they added.
    fn gather(&mut self, job: Job, jobs: &mut UnboundedReceiver<Job>) -> io::Result<()> {
        let mut next = Some(job);
        while let Some(job) = next {
            self.handle(job)?;
            next = jobs.try_recv().ok();
        }
        self.flush_gathered()
    }

    fn handle(&mut self, job: Job) -> io::Result<()> {
        match job {
            Job::Append {
                records,
                done,
                space,
            } => {
                for (index, payload) in records {
                    self.group.push(&Record::Entry { index, payload });
                    if self.group.body.len() >= self.limits.group_bytes {
                        self.flush_gathered()?;
                    }
                }
                self.group.completions.push(Completion::Append {
                    done,
                    _space: space,
                });
            }
            Job::Purge { upto, done } => {
                self.flush_gathered()?;
                let floor = self.floor_for(upto);
                if floor > self.end.floor {
                    self.group.push(&Record::Floor(floor));
                }
                self.group
                    .completions
                    .push(Completion::Purge { floor, done });
            }
            Job::Truncate { from, done } => {
                self.group.push(&Record::Truncate(from));
                self.group.completions.push(Completion::Truncate { done });
            }
            Job::Retire { segment, done } => {
                self.retire_segment(segment)?;
                let _ = done.send(());
            }
            Job::VerifyVote { repair, done } => {
                let _ = done.send(self.verify_vote(repair)?);
            }
            Job::Vote { payload, done } => {
                // A vote must not become durable before the appends that were queued ahead of it.
                self.flush_gathered()?;
                self.write_vote(payload)?;
                // The requester may have gone away.
                let _ = done.send(());
            }
        }
        Ok(())
    }

    fn write_vote(&mut self, payload: Bytes) -> io::Result<()> {
        let number = self.votes + 1;
        let began = self.env.monotonic();
        self.shared.writes().begin(began);
        self.vote_file.write(&Vote {
            log_id: self.log_id,
            number,
            sequence: self.end.sequence,
            payload: payload.clone(),
        })?;

        let ended = self.env.monotonic();
        self.shared.writes().end(ended);

        self.votes = number;
        self.vote = Some(payload);
        self.shared.count_sync();
        Ok(())
    }

    /// Starts a new segment, unless `segment` is already retired.
    fn retire_segment(&mut self, segment: u64) -> io::Result<()> {
        self.flush_gathered()?;
        let is_retired = |retired: RetiredSegments| segment < retired.segment;
        if self.shared.state().retired.is_some_and(is_retired) {
            return Ok(());
        }

        self.force_roll = true;
        self.flush()?;
        self.force_roll = false;

        let mut state = self.shared.state();
        state.retired = Some(RetiredSegments {
            segment: self.end.previous.segment,
            upto: state.durable.unwrap_or(0),
        });
        Ok(())
    }

    /// Returns whether both vote slots are intact. If they are not and `repair` is set, rewrites
    /// both.
    fn verify_vote(&mut self, repair: bool) -> io::Result<bool> {
        let Some(payload) = self.vote.clone() else {
            return Ok(true);
        };
        if self.vote_file.holds(self.votes, &payload) {
            return Ok(true);
        }

        if repair {
            self.flush_gathered()?;
            // Votes alternate between the slots, so two writes replace both.
            self.write_vote(payload.clone())?;
            self.write_vote(payload)?;
        }
        Ok(false)
    }

    /// Returns the oldest segment that must remain if entries up to `upto` are purged.
    fn floor_for(&self, upto: u64) -> u64 {
        let current = self.segment.as_ref().map_or(1, |(segment, _)| *segment);
        let needed = self.shared.state().entries.oldest_segment_above(upto);
        needed.unwrap_or(current).max(self.end.floor)
    }

    /// Writes the assembled group unless it is empty, and completes its jobs.
    fn flush_gathered(&mut self) -> io::Result<()> {
        if self.group.records > 0 {
            self.flush()?;
        }

        // A purge may have had nothing to write, but must still be completed.
        let completions = std::mem::take(&mut self.group.completions);
        completions
            .into_iter()
            .try_for_each(|completion| self.complete(completion))
    }

    /// Writes the assembled group, which may be empty, and returns once it is durable and
    /// published.
    fn flush(&mut self) -> io::Result<()> {
        let hint = self.shared.take_hint();
        let group = std::mem::take(&mut self.group);
        let starts_segment = self.needs_new_segment(group.body.len());
        let (prefix, prefix_records) = self.prefix(starts_segment, hint);
        let header = Header {
            log_id: self.log_id,
            sequence: self.end.sequence + 1,
            body_len: len_to_u32(prefix.len() + group.body.len()),
            records: prefix_records + group.records,
            body_crc: crc32c::crc32c_append(crc32c::crc32c(&prefix), &group.body),
            votes: self.votes,
            previous: self.end.previous,
        };

        let began = self.env.monotonic();
        self.shared.writes().begin(began);

        let file = self.current_file(starts_segment, header.sequence)?;
        let segment = self
            .segment
            .as_ref()
            .map_or(header.sequence, |(segment, _)| *segment);
        let start = if starts_segment {
            0
        } else {
            self.end.previous.end
        };
        self.preallocate(&*file, start, header.group_len())?;
        file.write_all_at(&assemble(&header, &prefix, &group.body), start)?;
        file.sync_data()?;

        let ended = self.env.monotonic();
        self.shared.writes().end(ended);

        // The group is durable. A crash from here on loses only the completions.
        let end = start + header.group_len();
        let digest = header.digest();
        self.end.previous = GroupLink {
            segment,
            end,
            digest,
        };
        self.end.sequence = header.sequence;
        self.end.votes = header.votes;
        self.end.closed = group.changes.is_empty();

        let body_offset = offset_to_u32(start)
            .checked_add(len_to_u32(HEADER_LEN + prefix.len()))
            .expect("invariant: a segment is below 4 GiB");
        let changes = group
            .changes
            .iter()
            .map(|change| change.to_durable(segment, body_offset));
        self.shared.mark_written(
            changes,
            self.end.previous,
            header.group_len(),
            self.limits.cache_bytes,
        );

        group
            .completions
            .into_iter()
            .try_for_each(|completion| self.complete(completion))
    }

    /// Preallocates zeros after a small group that would extend the file. The zeros are written
    /// first, so if the disk has no space for them, no part of the group is written.
    fn preallocate(&mut self, file: &impl DiskFile, start: u64, group_len: u64) -> io::Result<()> {
        let end = start + group_len;
        let space = self.limits.segment_bytes.saturating_sub(end);
        if group_len <= self.preallocated || group_len > SMALL_GROUP_BYTES || space == 0 {
            self.preallocated = self.preallocated.saturating_sub(group_len);
            return Ok(());
        }

        self.preallocated = space.min(PREALLOCATE_BYTES);
        let len = usize::try_from(self.preallocated).map_err(io::Error::other)?;
        file.write_zeros_at(len, end)
    }

    /// Durably truncates unused preallocated zeros, which recovery treats as damage in any segment
    /// but the last. After an earlier crash this is still the last segment, and recovery truncates
    /// them.
    fn trim(&mut self) -> io::Result<()> {
        if self.preallocated > 0
            && let Some((_, file)) = &self.segment
        {
            file.set_len(self.end.previous.end)?;
            file.sync_data()?;
            self.shared.count_sync();
            self.preallocated = 0;
        }
        Ok(())
    }

    /// Returns whether a body of this length starts a new segment.
    fn needs_new_segment(&self, body_len: usize) -> bool {
        // This ignores the prefix, whose small hint may take a segment over its limit.
        let len = u64::from(len_to_u32(HEADER_LEN + body_len));
        self.segment.is_none()
            || self.force_roll
            || self.end.previous.end + len > self.limits.segment_bytes
    }

    /// Returns the records that precede the assembled ones: a new commit hint and, in a segment's
    /// first group, the floor and hint that must outlive the earlier segments.
    fn prefix(&mut self, starts_segment: bool, hint: Option<Bytes>) -> (Vec<u8>, u32) {
        let mut prefix = Vec::new();
        let mut records = 0;
        if starts_segment {
            self.end.floor = self.end.floor.max(1);
            frame::put_record(&mut prefix, &Record::Floor(self.end.floor));
            records += 1;
        }

        let is_new = hint.is_some();
        if is_new {
            self.committed = hint;
        }
        if (is_new || starts_segment)
            && let Some(hint) = &self.committed
        {
            frame::put_record(&mut prefix, &Record::Committed(hint.clone()));
            records += 1;
        }
        (prefix, records)
    }

    /// Returns the current segment or, with `starts_segment`, creates one for group `sequence`.
    fn current_file(
        &mut self,
        starts_segment: bool,
        sequence: u64,
    ) -> io::Result<Arc<<E::Disk as Disk>::File>> {
        if !starts_segment && let Some((_, file)) = &self.segment {
            return Ok(Arc::clone(file));
        }

        self.trim()?;
        let path = segment_path(&self.dir, sequence);
        let file = Arc::new(self.env.disk().open(&path, OpenMode::CreateNew)?);
        self.env.disk().sync_dir(&self.dir)?;

        self.segment = Some((sequence, Arc::clone(&file)));
        self.shared
            .state()
            .files
            .insert(sequence, Arc::clone(&file));
        Ok(file)
    }

    fn complete(&mut self, completion: Completion) -> io::Result<()> {
        // The requester may have gone away.
        match completion {
            Completion::Append { done, .. } => done(Ok(())),
            Completion::Purge { floor, done } => {
                self.remove_before(floor)?;
                let _ = done.send(());
            }
            Completion::Truncate { done } => {
                let _ = done.send(());
            }
        }
        Ok(())
    }

    /// Deletes the segments below a durable floor. If one reappears after a crash, the next start
    /// deletes it.
    fn remove_before(&mut self, floor: u64) -> io::Result<()> {
        self.end.floor = self.end.floor.max(floor);
        for segment in self.shared.drop_before(floor) {
            self.env
                .disk()
                .remove_file(&segment_path(&self.dir, segment))?;
        }
        Ok(())
    }
}

impl PendingChange {
    /// Returns the change with its location, given the offset of the assembled records in the
    /// segment.
    fn to_durable(&self, segment: u64, body_offset: u32) -> DurableChange {
        match self {
            Self::Entry {
                index,
                offset_in_body,
                len,
            } => {
                let offset = body_offset + len_to_u32(*offset_in_body);
                DurableChange::Entry(
                    *index,
                    Location {
                        segment,
                        offset,
                        len: len_to_u32(*len),
                    },
                )
            }
            Self::Truncate => DurableChange::Truncate,
        }
    }
}

impl PendingGroup {
    fn push(&mut self, record: &Record) {
        let offset_in_body = self.body.len();
        match record {
            Record::Entry { index, payload } => {
                self.changes.push(PendingChange::Entry {
                    index: *index,
                    offset_in_body,
                    len: payload.len(),
                });
            }
            Record::Truncate(_) => self.changes.push(PendingChange::Truncate),
            Record::Committed(_) | Record::Floor(_) => {}
        }

        self.records += 1;
        frame::put_record(&mut self.body, record);
    }
}

fn assemble(header: &Header, prefix: &[u8], body: &[u8]) -> Vec<u8> {
    let len = usize::try_from(header.group_len()).expect("invariant: a group is bounded");
    let mut bytes = Vec::with_capacity(len);
    bytes.extend_from_slice(&header.encode());
    bytes.extend_from_slice(prefix);
    bytes.extend_from_slice(body);
    bytes.resize(len, 0);
    bytes
}

fn len_to_u32(len: usize) -> u32 {
    u32::try_from(len).expect("invariant: a group is below 4 GiB")
}

fn offset_to_u32(offset: u64) -> u32 {
    u32::try_from(offset).expect("invariant: a segment is below 4 GiB")
}
