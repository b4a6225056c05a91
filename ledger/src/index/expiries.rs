//! The expiries that an index has read. It follows them by itself, and trusts the rules to have
//! checked them.
//!
//! The file `expiries` is written before the marks that depend on it. After a crash it may be ahead
//! of them, so each part has its position. A *purge* copies the log without the expired leaves. The
//! new files have the log's size in their names, and count once `expiries` names that size.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use candor_verify::digest::sha256_parts;
use candor_verify::ids::Seq;
use candor_verify::internal::stubs::{ExpiryRecord, Positions};

use super::storage::{IndexError, Storage};
use crate::codec::{Malformed, Reader, Writer};
use crate::expiry::ExpiredSet;
use crate::rules::expiry::{read_positions, write_positions};

const FILE: &str = "expiries";
const VERSION: u8 = 1;

/// The files that each purge writes anew.
pub(super) const LEAVES: &str = "leaves";
pub(super) const SEALS: &str = "seals";
const EXPIRED: &str = "expired";

#[derive(Default)]
pub(super) struct Expiries {
    /// The size of the log at its last purge, or 0.
    purged: u64,
    /// Whether every entry was read by a release that knows expiry.
    is_whole: bool,
    /// The entry that started rules 5.
    rules_5: Option<Seq>,
    /// The newest index record that a checker could not recompute.
    unchecked: Option<Seq>,
    lists: BTreeMap<Seq, Positions>,
    /// The lists of each declaration.
    declarations: BTreeMap<Seq, Positions>,
    /// The removal of each declaration that has one.
    removals: BTreeMap<Seq, Seq>,
    expired: ExpiredSet,
    is_saved: bool,
}

impl Expiries {
    /// Reads the file. Call [`Expiries::resume`] before anything but [`Expiries::file_name`].
    pub(super) fn open(storage: &dyn Storage) -> Result<Self, IndexError> {
        let Some(bytes) = read_checked(storage, FILE)? else {
            return Ok(Self::default());
        };
        let mut expiries = Self::decode(&bytes).map_err(|_| damaged(FILE))?;

        if expiries.purged > 0 {
            let name = expiries.file_name(EXPIRED);
            let bytes = read_checked(storage, &name)?.unwrap_or_default();
            expiries.expired = ExpiredSet::decode(&bytes).map_err(|_| damaged(&name))?;
        }
        Ok(expiries)
    }

    /// Forgets what lies beyond a log of this size.
    pub(super) fn resume(&mut self, size: u64) -> Result<(), IndexError> {
        if size < self.purged {
            return Err(IndexError::Corrupt("`seals` is too short".to_owned()));
        }

        if size == 0 {
            self.is_whole = true;
            self.unchecked = None;
        }

        self.rules_5.take_if(|seq| seq.0 >= size);
        self.lists.retain(|seq, _| seq.0 < size);
        self.declarations.retain(|seq, _| seq.0 < size);
        self.removals.retain(|_, removal| removal.0 < size);

        for (declaration, removal) in self.removals.clone() {
            if removal.0 >= self.purged {
                self.expire(declaration)?;
            }
        }
        Ok(())
    }

    pub(super) fn start_rules_5(&mut self, seq: Seq) {
        self.rules_5.get_or_insert(seq);
        self.is_saved = false;
    }

    /// Takes the record at `seq`.
    pub(super) fn push(&mut self, seq: Seq, record: &ExpiryRecord) -> Result<(), IndexError> {
        let has_effect = self.rules_5.is_some();
        match record {
            ExpiryRecord::List(positions) => {
                self.lists.insert(seq, positions.clone());
            }
            ExpiryRecord::Declaration(declaration) if has_effect => {
                self.declarations.insert(seq, declaration.lists.clone());
            }
            ExpiryRecord::Removal(removal) if has_effect => {
                self.expire(removal.declaration)?;
                self.removals.insert(removal.declaration, seq);
            }
            _ => return Ok(()),
        }
        self.is_saved = false;
        Ok(())
    }

    /// Returns whether an earlier release may have read the start of rules 5, and ignored it.
    pub(super) fn may_be_incomplete(&self) -> bool {
        !self.is_whole && self.rules_5.is_none()
    }

    pub(super) fn contains(&self, seq: Seq) -> bool {
        self.expired.expiry_of(seq).is_some()
    }

    /// Returns the fields `expired` and `removal` of the run of these entries.
    pub(super) fn in_run(&self, entries: Range<u64>) -> (u64, Option<Seq>) {
        let end = entries.end;
        let mut count = 0;
        let mut newest = None;
        for (run, declaration) in self.expired.runs_in(entries) {
            count += run.end - run.start;
            newest = newest.max(self.removals.get(&declaration).copied());
        }
        (count, newest.filter(|removal| removal.0 >= end))
    }

    pub(super) fn newest_removal(&self) -> Option<Seq> {
        self.removals.values().max().copied()
    }

    pub(super) fn unchecked(&self) -> Option<Seq> {
        self.unchecked
    }

    pub(super) fn set_unchecked(&mut self, record: Seq) {
        self.unchecked = self.unchecked.max(Some(record));
        self.is_saved = false;
    }

    /// Returns whether the log has leaves of expired entries.
    pub(super) fn needs_purge(&self) -> bool {
        self.newest_removal() >= Some(Seq(self.purged))
    }

    /// Returns the current name of one of the log's files.
    pub(super) fn file_name(&self, part: &str) -> String {
        file_name(part, self.purged)
    }

    /// Makes the files count that a purge has written for a log of this size.
    pub(super) fn commit_purge(&mut self, storage: &dyn Storage, size: u64) -> io::Result<()> {
        write_checked(storage, &file_name(EXPIRED, size), self.expired.encode())?;
        self.purged = size;

        // A list with an expired entry is used up, or its declaration is void.
        let expired = &self.expired;
        self.lists.retain(|_, list| {
            let mut runs = list.runs().iter().cloned();
            runs.all(|run| expired.runs_in(run).next().is_none())
        });
        let lists = &self.lists;
        self.declarations
            .retain(|_, cited| cited.iter().all(|seq| lists.contains_key(&seq)));

        self.is_saved = false;
        self.save(storage)
    }

    /// Removes the files from before the last purge, and those of one that was interrupted.
    pub(super) fn remove_unused(&self, storage: &dyn Storage) -> io::Result<()> {
        let used = [EXPIRED, LEAVES, SEALS].map(|part| self.file_name(part));
        storage.remove(&|name| is_purged_file(name) && !used.iter().any(|file| file == name))
    }

    pub(super) fn save(&mut self, storage: &dyn Storage) -> io::Result<()> {
        if !self.is_saved {
            write_checked(storage, FILE, self.encode())?;
            self.is_saved = true;
        }
        Ok(())
    }

    fn expire(&mut self, declaration: Seq) -> Result<(), IndexError> {
        let unknown = || IndexError::Corrupt(format!("it lacks the expiry of entry {declaration}"));
        let cited = self.declarations.get(&declaration).ok_or_else(unknown)?;

        let mut positions = Positions::default();
        for seq in cited.iter() {
            for run in self.lists.get(&seq).ok_or_else(unknown)?.runs() {
                positions.push_run(run.clone());
            }
        }
        self.expired.insert(declaration, &positions);
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION).varint(self.purged).flag(self.is_whole);
        for seq in [self.rules_5, self.unchecked] {
            out.option(seq.map(|seq| seq.0), Writer::varint);
        }

        for records in [&self.lists, &self.declarations] {
            out.count(records.len());
            for (seq, positions) in records {
                write_positions(out.varint(seq.0), positions);
            }
        }

        out.count(self.removals.len());
        for (declaration, removal) in &self.removals {
            out.varint(declaration.0).varint(removal.0);
        }
        out.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut input = Reader::new("expiries of the index", bytes);
        if input.u8()? != VERSION {
            return Err(input.refused("unknown version"));
        }

        let expiries = Self {
            purged: input.varint()?,
            is_whole: input.flag()?,
            rules_5: input.option(read_seq)?,
            unchecked: input.option(read_seq)?,
            lists: input.list(read_record)?.into_iter().collect(),
            declarations: input.list(read_record)?.into_iter().collect(),
            removals: input.list(read_removal)?.into_iter().collect(),
            ..Self::default()
        };
        input.finish()?;
        Ok(expiries)
    }
}

/// Returns whether a file belongs to the log of a builder or a checker.
pub fn is_log_file(name: &str) -> bool {
    name == FILE || name == "keys" || is_purged_file(name)
}

fn is_purged_file(name: &str) -> bool {
    let part = name.split_once('-').map_or(name, |(part, _)| part);
    [EXPIRED, LEAVES, SEALS].contains(&part)
}

/// Returns the name of one of the log's files after a purge at this size.
pub(super) fn file_name(part: &str, size: u64) -> String {
    if size == 0 {
        return part.to_owned();
    }
    format!("{part}-{size}")
}

fn read_seq(input: &mut Reader<'_>) -> Result<Seq, Malformed> {
    input.varint().map(Seq)
}

fn read_record(input: &mut Reader<'_>) -> Result<(Seq, Positions), Malformed> {
    Ok((read_seq(input)?, read_positions(input)?))
}

fn read_removal(input: &mut Reader<'_>) -> Result<(Seq, Seq), Malformed> {
    Ok((read_seq(input)?, read_seq(input)?))
}

fn write_checked(storage: &dyn Storage, name: &str, mut bytes: Vec<u8>) -> io::Result<()> {
    let checksum = sha256_parts(&[&bytes]);
    bytes.extend(checksum);
    storage.replace(name, &bytes)
}

/// Returns `None` for a file that was never written.
fn read_checked(storage: &dyn Storage, name: &str) -> Result<Option<Vec<u8>>, IndexError> {
    let file = storage.open(name)?;
    if file.size() == 0 {
        return Ok(None);
    }

    let mut bytes = vec![0; usize::try_from(file.size()).map_err(|_| damaged(name))?];
    file.read_at(0, &mut bytes)?;
    match bytes.split_last_chunk::<32>() {
        Some((data, checksum)) if sha256_parts(&[data]) == *checksum => Ok(Some(data.to_vec())),
        _ => Err(damaged(name)),
    }
}

fn damaged(name: &str) -> IndexError {
    IndexError::Corrupt(format!("`{name}` fails its checksum"))
}
