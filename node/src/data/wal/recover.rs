//! WAL recovery: reads the log, and distinguishes a torn write from corruption.
//!
//! A group is written only after the previous one is durable. So an unreadable group can be the
//! torn, unacknowledged last one only if nothing shows that it was durable: no later header, no
//! later segment, and no vote. Otherwise an acknowledged group is damaged, and the log is left
//! unmodified.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::env::{Disk, DiskFile, MODE_PUBLIC, OpenMode};

use super::frame::{self, GroupLink, HEADER_LEN, Header, HeaderError, LogId, Record, SECTOR_LEN};
use super::index::{EntryIndex, Location};
use super::skim::{self, PlacedRecord};
use super::vote::{Vote, VoteFile};
use super::{Limits, WalError};

/// The recovered log, with everything that the writer needs to continue.
pub(super) struct Recovery<D: Disk> {
    pub(super) vote_file: VoteFile<D>,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<Bytes>,
    pub(super) entries: EntryIndex,
    pub(super) files: BTreeMap<u64, Arc<D::File>>,
    pub(super) end: LogEnd,
    pub(super) torn: Option<TornWrite>,
}

/// The state at the end of a log.
#[derive(Clone, Debug, Default)]
pub(super) struct LogEnd {
    /// `None` if nothing was ever written.
    pub(super) log_id: Option<LogId>,
    /// The sequence number of the last group; 0 if there is none.
    pub(super) sequence: u64,
    pub(super) previous: GroupLink,
    /// The oldest segment still needed.
    pub(super) floor: u64,
    /// The number of the newest vote that a header records.
    pub(super) votes: u64,
    /// Whether the last group holds neither entries nor truncations.
    pub(super) closed: bool,
}

/// A partially written group that recovery truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornWrite {
    /// The segment that contained it.
    pub file: String,
    /// The offset at which it began.
    pub offset: u64,
    /// The length of the segment before truncation.
    pub len: u64,
}

/// Returns the path of the segment whose first group has this sequence number.
pub(super) fn segment_path(dir: &str, segment: u64) -> String {
    format!("{dir}/{segment:016}.wal")
}

/// Reads a log, truncates a torn last group, and makes the result durable.
///
/// If an fsync failed in the previous process, the page cache may hold bytes that are not on disk.
/// Another fsync does not write them, because the kernel considers them clean. Only the last group
/// and the newest vote can be affected. So the last segment and the vote are copied to new files
/// that replace them. They are never rewritten in place, because a power loss must not tear
/// acknowledged bytes. This needs free space for one segment.
///
/// Entries up to `applied` are not needed to start; see [`skim`].
///
/// # Errors
/// [`WalError::Corrupt`], which leaves every file unmodified.
pub(super) fn recover<D: Disk>(
    disk: &D,
    dir: &Arc<str>,
    limits: &Limits,
    applied: Option<u64>,
) -> Result<Recovery<D>, WalError> {
    create_dir(disk, dir)?;
    let mut vote_file = VoteFile::new(disk.clone(), Arc::clone(dir));
    let vote = vote_file.newest()?;
    let segments = open_segments(disk, dir)?;
    let floor = last_floor(&segments)?;

    let mut scan = RecoveryScan {
        dir,
        limits,
        applied,
        durable_by_vote: vote.as_ref().map_or(0, |vote| vote.sequence),
        end: LogEnd {
            log_id: vote.as_ref().map(|vote| vote.log_id),
            floor,
            ..LogEnd::default()
        },
        entries: EntryIndex::default(),
        committed: None,
    };
    let torn = scan.replay_segments(&segments)?;
    scan.check_vote(vote.as_ref())?;

    let RecoveryScan {
        end,
        entries,
        committed,
        ..
    } = scan;

    // The log is intact, except possibly for one unacknowledged group.
    let mut files = segments;
    let obsolete: Vec<u64> = files
        .range(..end.floor)
        .map(|(segment, _)| *segment)
        .collect();
    for segment in obsolete {
        files.remove(&segment);
        disk.remove_file(&segment_path(dir, segment))?;
    }

    let torn = match torn {
        Some((segment, offset)) => Some(discard_torn(disk, dir, &mut files, segment, offset)?),
        None => None,
    };

    let GroupLink {
        segment, end: len, ..
    } = end.previous;
    if let Some(last) = files.get_mut(&segment) {
        *last = rewrite(disk, &segment_path(dir, segment), &**last, len)?;
    }

    vote_file.rewrite()?;
    disk.sync_dir(dir)?;
    Ok(Recovery {
        vote_file,
        vote,
        committed,
        entries,
        files,
        end,
        torn,
    })
}

/// Creates the directory. Its ancestors are synced every time, because the previous process may
/// have died before syncing them.
fn create_dir<D: Disk>(disk: &D, dir: &str) -> io::Result<()> {
    disk.create_dir_all(dir)?;
    let mut path = dir;
    while let Some((parent, _)) = path.rsplit_once('/') {
        disk.sync_dir(parent)?;
        path = parent;
    }
    disk.sync_dir("")
}

fn open_segments<D: Disk>(disk: &D, dir: &str) -> io::Result<BTreeMap<u64, Arc<D::File>>> {
    let mut segments = BTreeMap::new();
    for entry in disk.list(dir)? {
        let number = entry
            .name
            .strip_suffix(".wal")
            .and_then(|name| name.parse().ok());
        let Some(number) = number else { continue };

        // Ignore files whose names are not in the canonical form.
        let path = segment_path(dir, number);
        if path.ends_with(&entry.name) && !entry.is_dir {
            segments.insert(number, Arc::new(disk.open(&path, OpenMode::ReadWrite)?));
        }
    }
    Ok(segments)
}

/// Returns the oldest segment still needed, according to the newest readable segment: its first
/// group repeats the floor, and later groups may raise it. Segments below the floor may be deleted,
/// or may have reappeared after a crash.
fn last_floor<F: DiskFile>(segments: &BTreeMap<u64, Arc<F>>) -> Result<u64, WalError> {
    for file in segments.values().rev() {
        let len = file.len()?;
        let mut offset = 0;
        let mut floor = None;
        while let Ok(group) = read_group(&**file, offset, len)? {
            for placed in &group.records {
                if let Record::Floor(segment) = placed.record {
                    floor = floor.max(Some(segment));
                }
            }
            offset += group.header.group_len();
        }

        if let Some(floor) = floor {
            return Ok(floor);
        }
    }
    // No floor was written, so the log starts at its first segment.
    Ok(1)
}

/// Discards the torn group at `offset` of the last segment. If it was the first group, this deletes
/// the segment; otherwise the caller rewrites the segment without it.
fn discard_torn<D: Disk>(
    disk: &D,
    dir: &str,
    files: &mut BTreeMap<u64, Arc<D::File>>,
    segment: u64,
    offset: u64,
) -> io::Result<TornWrite> {
    let file = segment_path(dir, segment);
    let len = disk.stat(&file)?.map_or(0, |stat| stat.len);

    if offset == 0 {
        files.remove(&segment);
        disk.remove_file(&file)?;
    }
    Ok(TornWrite { file, offset, len })
}

/// Replaces a file with a durable copy of its first `len` bytes.
fn rewrite<D: Disk>(disk: &D, path: &str, file: &D::File, len: u64) -> io::Result<Arc<D::File>> {
    let mut bytes = vec![0; usize::try_from(len).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, 0)?;
    disk.write_durable(path, &bytes, MODE_PUBLIC)?;
    Ok(Arc::new(disk.open(path, OpenMode::ReadWrite)?))
}

/// A pass over all segments, oldest first.
struct RecoveryScan<'a> {
    dir: &'a str,
    limits: &'a Limits,
    applied: Option<u64>,
    /// The newest group that was durable according to the vote file.
    durable_by_vote: u64,
    end: LogEnd,
    entries: EntryIndex,
    committed: Option<Bytes>,
}

/// A complete group.
pub(super) struct Group {
    pub(super) header: Header,
    records: Vec<PlacedRecord>,
}

/// The reason why there is no valid group at an offset.
#[derive(Clone, Copy)]
pub(super) enum GroupError {
    /// Damage that a torn write could have caused.
    Bad(&'static str),
    /// The checksums match but the contents are invalid, which a torn write cannot cause.
    Foreign(&'static str),
    /// The group has an unsupported version.
    Version(u16),
}

impl RecoveryScan<'_> {
    /// Reads all needed segments, and returns the location of the torn group, if there is one.
    fn replay_segments<F: DiskFile>(
        &mut self,
        segments: &BTreeMap<u64, Arc<F>>,
    ) -> Result<Option<(u64, u64)>, WalError> {
        let floor = self.end.floor;
        let needed = segments.range(floor..);
        let last = segments.last_key_value().map_or(0, |(segment, _)| *segment);
        let mut expected = floor;
        for (segment, file) in needed {
            if *segment != expected {
                return Err(self.corrupt(*segment, 0, "segments before this one are missing"));
            }
            if let Some(offset) = self.replay_segment(*segment, &**file, *segment == last)? {
                return Ok(Some((*segment, offset)));
            }
            expected = self.end.sequence.saturating_add(1);
        }

        if last < floor && floor > 1 {
            return Err(self.corrupt(floor, 0, "this segment is missing"));
        }
        Ok(None)
    }

    /// Reads one segment, and returns the offset of its torn group, if there is one.
    fn replay_segment<F: DiskFile>(
        &mut self,
        segment: u64,
        file: &F,
        is_last: bool,
    ) -> Result<Option<u64>, WalError> {
        let len = file.len()?;
        // Only checksums tell a torn group from a complete one, and a short segment costs little.
        let may_skim = !is_last && len >= self.limits.segment_bytes / 2;
        let skip_upto = if may_skim { self.applied } else { None };
        let mut offset = 0;

        // An empty file is a segment whose first group was never written.
        while offset < len || len == 0 {
            let group = match skim_group(file, offset, len, skip_upto)? {
                Ok(group) => group,
                Err(GroupError::Version(version)) => {
                    let file = segment_path(self.dir, segment);
                    return Err(WalError::UnknownVersion {
                        file,
                        offset,
                        version,
                    });
                }
                Err(GroupError::Foreign(problem)) => {
                    return Err(self.corrupt(segment, offset, problem));
                }
                Err(GroupError::Bad(problem)) => {
                    if !is_last || self.is_covered(file, offset, len)? {
                        return Err(self.corrupt(segment, offset, problem));
                    }
                    let is_unused = offset > 0 && is_zeros(file, offset, len)?;
                    return Ok(if is_unused { None } else { Some(offset) });
                }
            };

            self.check_link(segment, offset, &group.header)?;
            self.replay_group(segment, offset, &group)?;
            offset += group.header.group_len();
        }
        Ok(None)
    }

    /// Returns whether a vote or a later header proves that the group at `offset` was durable.
    fn is_covered<F: DiskFile>(&self, file: &F, offset: u64, len: u64) -> io::Result<bool> {
        let unreadable_sequence = self.end.sequence.saturating_add(1);
        if self.durable_by_vote >= unreadable_sequence {
            return Ok(true);
        }

        let is_later = |header: &Header| {
            header.sequence > unreadable_sequence
                && self.end.log_id.is_none_or(|id| id == header.log_id)
        };

        let mut sector = offset + SECTOR_LEN;
        while sector < len {
            if read_header(file, sector)?.is_ok_and(|header| is_later(&header)) {
                return Ok(true);
            }
            sector += SECTOR_LEN;
        }
        Ok(false)
    }

    /// Checks that a group follows the previous one. A valid group in the wrong place is stale or
    /// misdirected data.
    fn check_link(&self, segment: u64, offset: u64, header: &Header) -> Result<(), WalError> {
        let LogEnd {
            log_id,
            sequence,
            previous,
            floor,
            votes,
            ..
        } = self.end;
        let is_oldest = sequence == 0;
        let follows = if is_oldest {
            // The groups before the oldest segment are purged, unless it is the log's first
            // segment.
            header.sequence == floor && (floor > 1 || header.previous == GroupLink::default())
        } else {
            header.sequence == sequence + 1 && header.previous == previous
        };

        if log_id.is_some_and(|id| id != header.log_id) {
            return Err(self.corrupt(segment, offset, "the group belongs to another log"));
        }

        if !follows || header.votes < votes {
            return Err(self.corrupt(
                segment,
                offset,
                "the group does not follow the previous one",
            ));
        }
        Ok(())
    }

    /// Applies a group's records to the index, and moves the end of the log past the group.
    fn replay_group(&mut self, segment: u64, offset: u64, group: &Group) -> Result<(), WalError> {
        let Group { header, records } = group;
        self.end.closed = true;
        for placed in records {
            match &placed.record {
                Record::Committed(hint) => self.committed = Some(hint.clone()),
                Record::Entry { index, .. } => {
                    self.end.closed = false;
                    if !self.entries.accepts(*index) {
                        return Err(self.corrupt(segment, offset, "an entry leaves a gap"));
                    }
                    let location = location(segment, offset, placed);
                    self.entries.push_recovered(*index, location);
                }
                Record::Floor(floor) => {
                    self.end.floor = self.end.floor.max(*floor);
                    self.entries.drop_before(*floor);
                }
                Record::Truncate(from) => {
                    self.end.closed = false;
                    self.entries.truncate(*from);
                }
            }
        }

        self.end.log_id = Some(header.log_id);
        self.end.sequence = header.sequence;
        self.end.votes = header.votes;
        let end = offset + header.group_len();
        self.end.previous = GroupLink {
            segment,
            end,
            digest: header.digest(),
        };
        Ok(())
    }

    /// Cross-checks the log and the vote, each of which records the other's progress.
    fn check_vote(&self, vote: Option<&Vote>) -> Result<(), WalError> {
        let number = vote.map_or(0, |vote| vote.number);
        let sequence = vote.map_or(0, |vote| vote.sequence);

        let problem = if number < self.end.votes {
            "the newest vote is missing"
        } else if sequence > self.end.sequence {
            "the log ends before a group that was durable when the vote was saved"
        } else if vote.is_some_and(|vote| Some(vote.log_id) != self.end.log_id) {
            "the vote belongs to another log"
        } else {
            return Ok(());
        };
        Err(WalError::Corrupt {
            file: format!("{}/vote", self.dir),
            offset: 0,
            problem,
        })
    }

    fn corrupt(&self, segment: u64, offset: u64, problem: &'static str) -> WalError {
        WalError::Corrupt {
            file: segment_path(self.dir, segment),
            offset,
            problem,
        }
    }
}

/// Reads the group at `offset`. The outer error is an I/O error.
pub(super) fn read_group<F: DiskFile>(
    file: &F,
    offset: u64,
    len: u64,
) -> io::Result<Result<Group, GroupError>> {
    skim_group(file, offset, len, None)
}

/// Like [`read_group`], but may skip the payloads of entries up to `skip_upto`.
fn skim_group<F: DiskFile>(
    file: &F,
    offset: u64,
    len: u64,
    skip_upto: Option<u64>,
) -> io::Result<Result<Group, GroupError>> {
    let header = match read_header(file, offset)? {
        Ok(header) => header,
        Err(HeaderError::Bad) => return Ok(Err(GroupError::Bad("the header is damaged"))),
        Err(HeaderError::Version(version)) => return Ok(Err(GroupError::Version(version))),
    };
    if header.group_len() > len - offset {
        return Ok(Err(GroupError::Bad("the group is truncated")));
    }

    if let Some(applied) = skip_upto
        && let Some(records) = skim::records(file, offset, &header, applied)?
    {
        return Ok(Ok(Group { header, records }));
    }

    let body_len = usize::try_from(header.body_len).map_err(io::Error::other)?;
    let mut body = vec![0; body_len];
    let header_len = u64::try_from(HEADER_LEN).expect("invariant: 88 fits");
    file.read_exact_at(&mut body, offset + header_len)?;
    if crc32c::crc32c(&body) != header.body_crc {
        return Ok(Err(GroupError::Bad("the records are damaged")));
    }

    let Some(records) = frame::records(&Bytes::from(body), header.records) else {
        return Ok(Err(GroupError::Foreign(
            "the records are invalid for this format version",
        )));
    };
    let records = records.into_iter().map(PlacedRecord::new).collect();
    Ok(Ok(Group { header, records }))
}

/// Returns whether only zeros follow `offset`, which is unused preallocated space.
fn is_zeros<F: DiskFile>(file: &F, offset: u64, len: u64) -> io::Result<bool> {
    let mut bytes = vec![0; usize::try_from(len - offset).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, offset)?;
    Ok(bytes.iter().all(|byte| *byte == 0))
}

fn read_header<F: DiskFile>(file: &F, offset: u64) -> io::Result<Result<Header, HeaderError>> {
    let mut bytes = [0; HEADER_LEN];
    let read = file.read_at(&mut bytes, offset)?;
    Ok(if read == HEADER_LEN {
        Header::decode(&bytes)
    } else {
        Err(HeaderError::Bad)
    })
}

/// Returns the location of a record of the group at `offset`.
fn location(segment: u64, offset: u64, placed: &PlacedRecord) -> Location {
    let invariant = "invariant: a segment is below 4 GiB";
    let offset_in_group = u64::try_from(HEADER_LEN + placed.offset).expect(invariant);
    Location {
        segment,
        offset: u32::try_from(offset + offset_in_group).expect(invariant),
        len: u32::try_from(placed.payload_len).expect(invariant),
    }
}
