//! Builds runs and merges them, so that few cover the whole ledger.
//!
//! A run's files are durable before its record is added, and the file `cover` lists it only after
//! that. A crash in between leaves a correct record that no proof uses.

use std::io;
use std::sync::Arc;

use candor_verify::canonical::{self, Object, Value};
use candor_verify::entry::{Entry, Subject, reserved};
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::index::Run;

use super::log::{IndexItem, LeafLog};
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

    /// Like [`Builder::push`], but much faster for lookups.
    pub fn push_read(&mut self, read: &ReadEntry) -> Result<(), IndexError> {
        IndexItem::with_read_entry(read, |item| self.push_item(item))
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
    pub fn build(&mut self) -> Result<Option<StoredRun>, IndexError> {
        let end = self.log.sealed;
        if end.size <= self.cover.size().0 {
            return Ok(None);
        }

        self.log.sync()?;
        self.remove_unused()?;

        let mark = |size| {
            let missing = || IndexError::Corrupt("`seals` does not match `cover`".to_owned());
            self.log.mark_at(size)?.ok_or_else(missing)
        };
        let mut start = mark(self.cover.size().0)?;
        for (_, stored) in self.cover.0.iter().rev() {
            let previous = stored.run();
            let new_leaves = end.leaves - start.leaves;
            if previous.leaves > RUN_LEAVES_MIN.max(2 * new_leaves)
                || previous.leaves + new_leaves > MERGED_LEAVES_MAX
            {
                break;
            }
            start = mark(previous.from.0)?;
        }

        let mut files = RunWriter::create(&*self.log.storage, Seq(start.size), Seq(end.size - 1))?;
        let run = self.log.compute_run((&start, &end), Some(&mut files))?;
        Ok(Some(files.finish(run)?))
    }

    /// Adds a run to the cover in place of those that it absorbed. `record` is the position of its
    /// sealed record.
    pub fn commit(&mut self, run: StoredRun, record: Seq) -> Result<(), IndexError> {
        let mut cover = self.cover.clone();
        cover.0.retain(|(_, old)| old.run().from < run.run().from);
        cover.0.push((record, Arc::new(run)));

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

        self.log.append(item)
    }

    /// Removes the files of the runs that are not in the cover.
    fn remove_unused(&self) -> io::Result<()> {
        let used: Vec<String> = self
            .cover
            .runs()
            .flat_map(|run| file_names(run.from, run.to))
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
