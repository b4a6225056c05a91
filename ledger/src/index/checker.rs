//! Recomputes every run that a ledger records.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_verify::entry::Entry;
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::index::{MalformedRun, Run};
use candor_verify::verify::Finding;

use super::log::{IndexItem, LeafLog, SealMark};
use super::storage::{IndexError, Storage};
use crate::replay::ReadEntry;

/// A streaming check of a ledger's index records, in bounded memory.
///
/// Every index record below [`Checker::size`] is correct: the checker never moves past a false one.
/// In a ledger with stubs, that holds only for the records after [`Checker::unchecked`].
pub struct Checker {
    log: LeafLog,
    /// The newest correct runs by their start. After an expiry, most are recorded again unchanged.
    known: BTreeMap<Seq, Run>,
}

/// The progress of a [`Checker`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The number of runs that were recomputed.
    pub runs: u64,
    /// The number of leaves stored.
    pub leaves: u64,
    /// The number of entries, from the first, that those runs cover without a gap.
    pub covered: TreeSize,
}

impl Checker {
    /// Opens a checker, which resumes after the last seal that was made durable.
    pub fn open(storage: impl Storage + 'static) -> Result<Self, IndexError> {
        Ok(Self {
            log: LeafLog::open(Arc::new(storage))?,
            known: BTreeMap::new(),
        })
    }

    /// Sets how many leaves a sort holds in memory, at 48 bytes each. The default is 2^20.
    #[must_use]
    pub fn with_sort_leaves(mut self, leaves: u64) -> Self {
        self.log.sort_leaves = leaves.max(1);
        self
    }

    /// Returns the number of entries checked.
    pub fn size(&self) -> TreeSize {
        TreeSize(self.log.current.size)
    }

    /// Returns what was checked so far.
    pub fn summary(&self) -> Summary {
        let current = &self.log.current;
        Summary {
            runs: current.runs,
            leaves: current.leaves,
            covered: TreeSize(current.covered),
        }
    }

    /// Returns the newest index record that could not be recomputed, because one of its entries came
    /// as a stub and expired only after it. The checker vouches for the later records alone.
    pub fn unchecked(&self) -> Option<Seq> {
        self.log.expiries.unchecked()
    }

    /// Checks the next entry, whose place in the chain the caller has verified. Entries below
    /// [`Checker::size`] are skipped. An index record takes time in proportion to its run.
    pub fn push(&mut self, entry: &Entry) -> Result<(), IndexError> {
        self.push_item(&IndexItem::from_entry(entry))
    }

    /// Like [`Checker::push`], but much faster for lookups. A stub counts as the next entry.
    pub fn push_read(&mut self, read: &ReadEntry) -> Result<(), IndexError> {
        let next = Seq(self.log.current.size);
        IndexItem::with_read_entry(read, next, |item| self.push_item(item))
    }

    /// Like [`Checker::push`], for the stub at `seq`.
    pub fn push_stub(&mut self, seq: Seq) -> Result<(), IndexError> {
        self.push_item(&IndexItem::stub(seq))
    }

    /// Deletes the leaves of expired entries from the files, if there are any and the newest entry is
    /// a seal. That copies all other leaves, so call it once for many removals.
    pub fn purge(&mut self) -> Result<(), IndexError> {
        self.log.purge()
    }

    /// Makes the progress up to the newest seal durable.
    pub fn sync(&mut self) -> Result<(), IndexError> {
        self.log.sync()
    }

    fn push_item(&mut self, item: &IndexItem<'_>) -> Result<(), IndexError> {
        if !self.log.is_next(item)? {
            return Ok(());
        }
        if let Some(run) = item.run {
            self.check_run(item.seq, run)?;
        }
        self.log.append(item)
    }

    /// Recomputes the run that the entry at `seq` states, and counts it if the two are equal.
    fn check_run(&mut self, seq: Seq, stated: Result<Run, MalformedRun>) -> Result<(), IndexError> {
        let finding = |problem: String| Finding::tampered("index-false", seq, problem);
        let false_run = |finding| IndexError::FalseRun(Box::new(finding));
        let stated = stated.map_err(|error| false_run(finding(error.to_string())))?;

        let place = format!("the index of entries {} to {}", stated.from, stated.to);
        let start = self.log.mark_at(stated.from.0)?;
        let end = self.log.mark_at(stated.to.0 + 1)?;
        let (Some(start), Some(end)) = (start, end) else {
            let problem = format!("{place} does not start after a seal and end with one");
            return Err(false_run(finding(problem)));
        };

        if stated.expired > 0 && self.log.expiries.may_be_incomplete() {
            let problem = "an earlier release wrote it, and ignored expiries";
            return Err(IndexError::Corrupt(problem.to_owned()));
        }
        let expiry = self.log.expiries.in_run(start.size..end.size);
        if expiry != (stated.expired, stated.removal) {
            let problem = format!("{place} misstates which of them have expired");
            let stated = describe_expiry((stated.expired, stated.removal));
            return Err(false_run(
                finding(problem).diff(describe_expiry(expiry), stated),
            ));
        }

        let Some(computed) = self.recompute(&stated, (&start, &end))? else {
            self.log.expiries.set_unchecked(seq);
            return Ok(());
        };
        if computed != stated {
            let describe = |run: Run| {
                format!(
                    "{} leaves with root {} until {}",
                    run.leaves, run.root, run.until
                )
            };
            let problem = format!("{place} does not match those entries");
            let finding = finding(problem).diff(describe(computed), describe(stated));
            return Err(false_run(finding));
        }

        let absorbed = self.known.range(stated.from..=stated.to);
        let absorbed: Vec<_> = absorbed.map(|(from, _)| *from).collect();
        for from in absorbed {
            self.known.remove(&from);
        }
        self.known.insert(stated.from, stated);

        let current = &mut self.log.current;
        current.runs += 1;
        if start.size <= current.covered {
            current.covered = current.covered.max(end.size);
        }
        Ok(())
    }

    /// Returns the true run between the marks, unless a stub hides it. `stated` must have the true
    /// number of expired entries: that only grows, so the same number means the same leaves.
    fn recompute(
        &mut self,
        stated: &Run,
        marks: (&SealMark, &SealMark),
    ) -> Result<Option<Run>, IndexError> {
        if self.known.get(&stated.from) == Some(stated) {
            return Ok(Some(*stated));
        }

        // Only the root is needed, so no sink stores the run's files.
        match self.log.compute_run(marks, None) {
            Err(IndexError::AwaitsRemoval { .. }) => Ok(None),
            computed => computed.map(Some),
        }
    }
}

fn describe_expiry((expired, removal): (u64, Option<Seq>)) -> String {
    match removal {
        Some(seq) => format!("{expired} expired, the last by entry {seq}"),
        None => format!("{expired} expired"),
    }
}
