//! Builds runs and merges them, so that few cover the whole ledger.
//!
//! A run's files are durable before its record is added, and the file `cover` lists it only after
//! that. A crash in between leaves a correct record that no proof uses.
//!
//! After a removal every run is recorded again, so that a proof can show that its runs agree on what
//! has expired. Only those that lost leaves are computed again.

use std::io;
use std::sync::Arc;

use candor_verify::canonical::{self, Object, Value};
use candor_verify::entry::{Entry, Subject, reserved};
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::index::Run;
use candor_verify::internal::ValueExt as _;
use candor_verify::internal::stubs::ExpiryRecord;

use super::log::{IndexItem, LeafLog, SealMark};
use super::storage::{IndexError, Storage};
use super::stored::{Cover, FILE_PREFIX, RunWriter, StoredRun, file_names};
use crate::replay::ReadEntry;

const COVER_FILE: &str = "cover";

/// A run of fewer leaves costs less to recompute than to show in every proof.
const RUN_LEAVES_MIN: u64 = 1 << 12;

/// Merges stop at this size, 6 GiB, because builder and checkers stall for as long as one takes.
const MERGED_LEAVES_MAX: u64 = 1 << 27;

/// The operator's side of the index: it turns entries into runs, in bounded memory.
pub struct Builder {
    log: LeafLog,
    cover: Cover,
}

impl Builder {
    /// Opens a builder, which resumes after the last seal that was made durable.
    pub fn open(storage: impl Storage + 'static) -> Result<Self, IndexError> {
        Self::open_shared(Arc::new(storage))
    }

    fn open_shared(storage: Arc<dyn Storage>) -> Result<Self, IndexError> {
        let cover = read_cover(&*storage)?;
        let builder = Self {
            log: LeafLog::open(storage)?,
            cover,
        };
        if builder.cover.size() > builder.size() {
            return Err(IndexError::Corrupt("`seals` is too short".to_owned()));
        }

        builder.remove_unused()?;
        Ok(builder)
    }

    /// Sets how many leaves a sort holds in memory, at 48 bytes each. The default is 2^20.
    #[must_use]
    pub fn with_sort_leaves(mut self, leaves: u64) -> Self {
        self.log.sort_leaves = leaves.max(1);
        self
    }

    /// Returns the number of entries read.
    pub fn size(&self) -> TreeSize {
        TreeSize(self.log.current.size)
    }

    /// Returns the subject under which to record a run. The nodes refuse it if this builder has not
    /// read the entry that started their rules.
    pub fn subject(&self) -> Subject {
        reserved::index_subject(if self.log.current.has_rules_4 { 4 } else { 3 })
    }

    /// Returns the recorded runs.
    pub fn cover(&self) -> &Cover {
        &self.cover
    }

    /// Reads the next entry, which the caller has verified. Entries below [`Builder::size`] are
    /// skipped.
    pub fn push(&mut self, entry: &Entry) -> Result<(), IndexError> {
        self.push_item(&IndexItem::from_entry(entry))
    }

    /// Like [`Builder::push`], but much faster for lookups. A stub counts as the next entry.
    pub fn push_read(&mut self, read: &ReadEntry) -> Result<(), IndexError> {
        let next = Seq(self.log.current.size);
        IndexItem::with_read_entry(read, next, |item| self.push_item(item))
    }

    /// Like [`Builder::push`], for the stub at `seq`.
    pub fn push_stub(&mut self, seq: Seq) -> Result<(), IndexError> {
        self.push_item(&IndexItem::stub(seq))
    }

    /// Returns the newest removal of an expiry that was read.
    pub fn newest_removal(&self) -> Option<Seq> {
        self.log.expiries.newest_removal()
    }

    /// Returns whether the cover is older than a removal, and so unfit for proofs.
    pub fn is_outdated(&self) -> bool {
        self.newest_removal().is_some_and(|removal| {
            let mut records = self.cover.0.iter().map(|(record, _)| *record);
            !self.cover.size().covers(removal) || records.any(|record| record < removal)
        })
    }

    /// Returns whether an earlier release, which ignores expiries, wrote some of the files, and may
    /// have read past the start of rules 5.
    pub fn may_lack_expiries(&self) -> bool {
        self.log.expiries.may_be_incomplete()
    }

    /// Makes the progress up to the newest seal durable.
    pub fn sync(&mut self) -> Result<(), IndexError> {
        self.log.sync()
    }

    /// Returns whether a sealed entry with a name is not covered yet.
    pub fn has_new_leaves(&self) -> Result<bool, IndexError> {
        let covered = self.log.mark_at(self.cover.size().0)?;
        Ok(covered.is_none_or(|covered| covered.leaves < self.log.sealed.leaves))
    }

    /// Builds the run that extends the cover to the newest seal, unless it ends there already.
    /// Record the run in the ledger, then pass it to [`Builder::commit`].
    ///
    /// The run absorbs each predecessor that is at most twice as large. Sizes therefore more than
    /// double from one run to the one before, and a proof shows a logarithmic number of runs.
    ///
    /// After a removal, this deletes the expired leaves, and first returns each earlier run again.
    /// Repeat it while [`Builder::has_new_leaves`].
    pub fn build(&mut self) -> Result<Option<StoredRun>, IndexError> {
        if self.log.sealed.size <= self.cover.size().0 {
            return Ok(None);
        }

        self.log.sync()?;
        self.log.purge()?;
        self.remove_unused()?;

        let end = self.log.sealed;
        let mut start = self.mark(self.cover.size().0)?;
        for (_, stored) in self.cover.0.iter().rev() {
            let previous = stored.run();
            let new_leaves = end.leaves - start.leaves;
            if previous.leaves > RUN_LEAVES_MIN.max(2 * new_leaves)
                || previous.leaves + new_leaves > MERGED_LEAVES_MAX
            {
                break;
            }
            start = self.mark(previous.from.0)?;
        }

        let removal = self.newest_removal();
        let mut runs = self.cover.0.iter();
        let outdated =
            runs.find(|(record, stored)| Some(*record) < removal && stored.run().to.0 < start.size);
        let Some((_, stored)) = outdated else {
            return self.compute(&start, &end).map(Some);
        };

        let run = *stored.run();
        let (expired, _) = self.log.expiries.in_run(run.from.0..run.to.0 + 1);
        if expired == run.expired {
            return Ok(Some(StoredRun::clone(stored)));
        }
        let start = self.mark(run.from.0)?;
        let end = self.mark(run.to.0 + 1)?;
        self.compute(&start, &end).map(Some)
    }

    fn mark(&self, size: u64) -> Result<SealMark, IndexError> {
        let missing = || IndexError::Corrupt("`seals` does not match `cover`".to_owned());
        self.log.mark_at(size)?.ok_or_else(missing)
    }

    fn compute(&mut self, start: &SealMark, end: &SealMark) -> Result<StoredRun, IndexError> {
        let (expired, _) = self.log.expiries.in_run(start.size..end.size);
        let names = file_names(Seq(start.size), Seq(end.size - 1), expired);
        let mut files = RunWriter::create(&*self.log.storage, names)?;
        let run = self.log.compute_run((start, end), Some(&mut files))?;
        Ok(files.finish(run)?)
    }

    /// Adds a run to the cover in place of those that it absorbed. `record` is the position of its
    /// sealed record.
    pub fn commit(&mut self, run: StoredRun, record: Seq) -> Result<(), IndexError> {
        let mut cover = self.cover.clone();
        let entries = run.run().from..=run.run().to;
        cover
            .0
            .retain(|(_, old)| !entries.contains(&old.run().from));
        cover.0.push((record, Arc::new(run)));
        cover.0.sort_by_key(|(_, stored)| stored.run().from);

        let describe = |(record, stored): &(Seq, Arc<StoredRun>)| {
            let run = stored.run().to_record().into();
            Object::from([("record", Value::number(record.0)), ("run", run)]).into()
        };
        let list = Value::Array(cover.0.iter().map(describe).collect());
        self.log.storage.replace(COVER_FILE, &list.to_bytes())?;

        self.cover = cover;
        Ok(self.remove_unused()?)
    }

    fn push_item(&mut self, item: &IndexItem<'_>) -> Result<(), IndexError> {
        if !self.log.is_next(item)? {
            return Ok(());
        }

        // A restore from a backup can drop a run's record and keep the entries that it covers.
        let mut runs = self.cover.0.iter();
        if runs.any(|(record, stored)| *record == item.seq && item.run != Some(Ok(*stored.run()))) {
            return Err(IndexError::OtherHistory { seq: item.seq });
        }

        if matches!(item.expiry, Some(ExpiryRecord::Removal(_))) && self.may_lack_expiries() {
            let problem = "an earlier release wrote it, and ignored expiries";
            return Err(IndexError::Corrupt(problem.to_owned()));
        }
        self.log.append(item)
    }

    /// Removes the files of the runs that are not in the cover.
    fn remove_unused(&self) -> io::Result<()> {
        let used: Vec<String> = self
            .cover
            .runs()
            .flat_map(|run| file_names(run.from, run.to, run.expired))
            .collect();
        let is_unused =
            |name: &str| name.starts_with(FILE_PREFIX) && !used.iter().any(|file| file == name);
        self.log.storage.remove(&is_unused)
    }
}

fn read_cover(storage: &dyn Storage) -> Result<Cover, IndexError> {
    let damaged = || IndexError::Corrupt("`cover` cannot be parsed".to_owned());
    let file = storage.open(COVER_FILE)?;
    let mut cover = Cover::default();
    if file.size() == 0 {
        return Ok(cover);
    }

    let mut bytes = vec![0; usize::try_from(file.size()).map_err(|_| damaged())?];
    file.read_at(0, &mut bytes)?;
    let list = canonical::parse(&bytes).map_err(|_| damaged())?;

    let read = |item: &Value| {
        let item = item.as_object()?;
        let run = Run::from_record(item.get("run")?.as_object()?)?;
        Some((Seq(item.get("record")?.as_u64()?), run))
    };
    for item in list.as_array().ok_or_else(damaged)? {
        let next = read(item).filter(|(_, run)| run.from.0 == cover.size().0);
        let (record, run) = next.ok_or_else(damaged)?;
        cover
            .0
            .push((record, Arc::new(StoredRun::open(storage, run)?)));
    }
    Ok(cover)
}
