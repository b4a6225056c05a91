//! Scrubs a running log, and retires its damaged segments.
//!
//! No other node has a copy of this log, so a damaged group is not repaired. The log continues in a
//! new segment, and the earlier segments are purged once a snapshot covers all their entries. Until
//! then a start must reject the log, because acknowledged entries are unreadable.

use std::io;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::env::{Disk, DiskFile};

use super::frame::GroupLink;
use super::recover::{Group, GroupError, read_group, segment_path};
use super::writer::Job;
use super::{Wal, WalError, closed_error};

/// The position of a scrub over the durable groups. It starts at the oldest.
#[derive(Debug, Default)]
pub(crate) struct VerifyCursor {
    segment: u64,
    offset: u64,
    /// The sequence number and location of the previous group, if it was read.
    before: Option<(u64, GroupLink)>,
}

impl<D: Disk> Wal<D> {
    /// Reads the next durable group from disk, verifies its link to the previous one, and returns
    /// its length in bytes; `None` after the newest.
    ///
    /// # Errors
    /// [`WalError`] if the group is damaged. The cursor then stays before it.
    pub(crate) fn verify_next(&self, cursor: &mut VerifyCursor) -> Result<Option<usize>, WalError> {
        loop {
            let (segment, file, durable) = {
                let state = self.shared.state();
                let Some((segment, file)) = state.files.range(cursor.segment..).next() else {
                    return Ok(None);
                };
                (*segment, Arc::clone(file), state.end)
            };
            if segment > durable.segment {
                return Ok(None);
            }

            if segment != cursor.segment {
                cursor.enter(segment);
            }

            let end = if segment == durable.segment {
                durable.end
            } else {
                file.len()?
            };
            if cursor.offset < end {
                return self.verify_group(cursor, &*file, end).map(Some);
            }

            if segment == durable.segment {
                return Ok(None);
            }
            cursor.segment = segment.saturating_add(1);
            cursor.offset = 0;
        }
    }

    /// Starts a new segment, so that `segment` and those before it can be purged. Does nothing if
    /// it is already retired. [`Wal::retired_index`] returns the index to purge up to.
    ///
    /// # Errors
    /// `BrokenPipe` when the log is closed.
    pub(crate) async fn retire_segment(&self, segment: u64) -> io::Result<()> {
        let (done, retired) = oneshot::channel();
        self.send(Job::Retire { segment, done })?;
        retired.await.map_err(|_| closed_error())
    }

    /// Returns the newest entry of the segments that are retired but not purged yet.
    pub(crate) fn retired_index(&self) -> Option<u64> {
        self.shared.state().retired.map(|retired| retired.upto)
    }

    /// Rereads both vote slots, and returns whether they are intact. If they are not and `repair`
    /// is set, the vote is saved again durably.
    ///
    /// # Errors
    /// `BrokenPipe` when the log is closed.
    pub(crate) async fn verify_vote(&self, repair: bool) -> io::Result<bool> {
        let (done, intact) = oneshot::channel();
        self.send(Job::VerifyVote { repair, done })?;
        intact.await.map_err(|_| closed_error())
    }

    fn verify_group(
        &self,
        cursor: &mut VerifyCursor,
        file: &D::File,
        end: u64,
    ) -> Result<usize, WalError> {
        let problem = match read_group(file, cursor.offset, end) {
            Ok(Ok(group)) if cursor.is_next_group(&group) => return Ok(cursor.advance(&group)),
            Ok(Ok(_)) => "the group does not follow the previous one",
            Ok(Err(GroupError::Bad(problem) | GroupError::Foreign(problem))) => problem,
            Ok(Err(GroupError::Version(_))) => "the group has an unsupported version",
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => "the file is truncated",
            Err(_) => "the group cannot be read",
        };
        Err(WalError::Corrupt {
            file: segment_path(&self.dir, cursor.segment),
            offset: cursor.offset,
            problem,
        })
    }
}

impl VerifyCursor {
    /// Returns the cursor's current segment.
    pub(crate) fn segment(&self) -> u64 {
        self.segment
    }

    /// Moves to a segment. The segments in between may have been purged.
    fn enter(&mut self, segment: u64) {
        self.before = self
            .before
            .filter(|(sequence, _)| sequence.checked_add(1) == Some(segment));
        self.segment = segment;
        self.offset = 0;
    }

    fn is_next_group(&self, group: &Group) -> bool {
        let header = &group.header;
        match self.before {
            Some((sequence, previous)) => {
                header.sequence == sequence + 1 && header.previous == previous
            }
            None => header.sequence == self.segment,
        }
    }

    /// Moves past a group, and returns its length in bytes.
    fn advance(&mut self, group: &Group) -> usize {
        self.offset += group.header.group_len();
        let previous = GroupLink {
            segment: self.segment,
            end: self.offset,
            digest: group.header.digest(),
        };
        self.before = Some((group.header.sequence, previous));
        usize::try_from(group.header.group_len()).expect("invariant: a group is bounded")
    }
}
