//! The index from a value's hash to the frames that may hold it.
//!
//! A tenant's runs cover its packs without a gap, from the start up to a position that a durable
//! marker has reached. The slots after that position are *pending*: they are in memory, and a start
//! reads them from the packs. So memory and the time to start depend only on the pending limit.
//!
//! The index is derived data. A slot is only a hint, which the caller checks against its frame, so
//! an erasure leaves the index unchanged. A missing or damaged run is rebuilt from the packs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use super::super::StoreError;
use super::super::lengths::to_u64;
use super::super::open_files::OpenFiles;
use super::super::registry::is_unreadable;
use super::frame::{Position, Slot};
use super::merge::{self, Merge, RunError};
use super::packs::{PackLengths, Packs, end_position};
use super::run::{self, Run};
use crate::env::{Disk, OpenMode};

/// The number of runs held open.
const OPEN_RUNS_MAX: usize = 128;
/// The slots merged after one marker, as a multiple of the pending limit. By default that is 10 MB,
/// and several times what the fastest writers need.
const MERGE_BUDGET_FACTOR: u64 = 8;
/// The number of runs that one lookup rebuilds before it gives up on the disk.
const REBUILDS_MAX: usize = 64;

pub(super) struct ValueIndex<D: Disk> {
    disk: D,
    pub(super) pending_max: AtomicU64,
    pending: Mutex<BTreeMap<String, BTreeSet<Slot>>>,
    /// Each tenant's runs, oldest first. A lookup holds the lock while it reads them.
    runs: RwLock<BTreeMap<String, Vec<Run>>>,
    files: OpenFiles<String, D::File>,
    /// The merges in progress. Whoever changes the runs holds this lock.
    merges: Mutex<Vec<Merge<D>>>,
}

/// The result of indexing a part of the packs.
struct PartialIndex {
    runs: Vec<Run>,
    /// The slots after the last run.
    rest: Vec<Slot>,
    damages: Vec<StoreError>,
}

/// Selects the fewest runs that cover the packs from their start, and not beyond `end`.
pub(super) fn covering_runs(candidates: &[Run], end: Position) -> Vec<Run> {
    let mut runs = Vec::new();
    loop {
        let from = covered_until(&runs);
        let fits =
            |run: &&Run| run.span.start == from && from < run.span.end && run.span.end <= end;
        match candidates
            .iter()
            .filter(fits)
            .max_by_key(|run| run.span.end)
        {
            Some(run) => runs.push(run.clone()),
            None => return runs,
        }
    }
}

fn covered_until(runs: &[Run]) -> Position {
    runs.last().map_or(Position::default(), |run| run.span.end)
}

impl<D: Disk> ValueIndex<D> {
    pub(super) fn new(disk: D, pending_max: u64) -> Self {
        Self {
            disk,
            pending_max: AtomicU64::new(pending_max),
            pending: Mutex::default(),
            runs: RwLock::default(),
            files: OpenFiles::new(OPEN_RUNS_MAX),
            merges: Mutex::default(),
        }
    }

    fn pending_max(&self) -> u64 {
        self.pending_max.load(Ordering::Relaxed).max(1)
    }

    /// Takes over a tenant's runs, and indexes the frames from there up to `end`. Returns the damage
    /// that hid some of them.
    pub(super) fn load(
        &self,
        packs: &Packs<D>,
        tenant: &str,
        mut runs: Vec<Run>,
        end: Position,
    ) -> Result<Vec<StoreError>, StoreError> {
        let built = self.build(packs, tenant, covered_until(&runs)..end)?;
        runs.extend(built.runs);
        self.runs.write().insert(tenant.to_owned(), runs);
        self.add(tenant, built.rest);
        Ok(built.damages)
    }

    pub(super) fn add(&self, tenant: &str, slots: Vec<Slot>) {
        let mut pending = self.pending.lock();
        pending.entry(tenant.to_owned()).or_default().extend(slots);
    }

    /// Returns the pending slots of a key.
    pub(super) fn find_pending(&self, tenant: &str, key: u64) -> Vec<Slot> {
        let least = Slot {
            key,
            ..Slot::default()
        };

        let pending = self.pending.lock();
        let Some(slots) = pending.get(tenant) else {
            return Vec::new();
        };
        slots
            .range(least..)
            .take_while(|slot| slot.key == key)
            .copied()
            .collect()
    }

    /// Returns all slots of a key, newest first.
    pub(super) fn find(
        &self,
        packs: &Packs<D>,
        tenant: &str,
        key: u64,
    ) -> Result<Vec<Slot>, StoreError> {
        // A slot enters a run before it stops being pending, so this order misses none.
        let mut slots = self.find_pending(tenant, key);
        let mut found = self.find_in_runs(tenant, key);
        if found.is_err() {
            let mut merges = self.merges.lock();
            // Another reader may have rebuilt the run meanwhile.
            found = self.find_in_runs(tenant, key);
            for _ in 0..REBUILDS_MAX {
                let Err(error) = found else { break };
                self.rebuild(&mut merges, packs, tenant, error)?;
                found = self.find_in_runs(tenant, key);
            }
        }

        slots.extend(found.map_err(|failed| failed.error)?);
        slots.sort_by(|a, b| b.cmp(a));
        slots.dedup();
        Ok(slots)
    }

    /// Like [`ValueIndex::find`] in any order, but replaces damaged runs only in memory. The
    /// pending slots must have no limit.
    pub(super) fn find_without_repair(
        &self,
        packs: &Packs<D>,
        tenant: &str,
        key: u64,
    ) -> Result<Vec<Slot>, StoreError> {
        let Ok(mut slots) = self.find_in_runs(tenant, key) else {
            let end = packs.change(tenant, |stored| end_position(&stored.lengths));
            self.load(packs, tenant, Vec::new(), end)?;
            return Ok(self.find_pending(tenant, key));
        };
        slots.extend(self.find_pending(tenant, key));
        Ok(slots)
    }

    fn find_in_runs(&self, tenant: &str, key: u64) -> Result<Vec<Slot>, RunError> {
        let mut found = Vec::new();
        for run in self.runs.read().get(tenant).into_iter().flatten() {
            let open = || self.disk.open(&run.path, OpenMode::Read);
            let file = self.files.file(run.path.clone(), open);
            let read = file.and_then(|file| run.find(&*file, key, &mut found));
            read.map_err(|error| RunError::reading(run, error))?;
        }
        Ok(found)
    }

    /// Writes pending slots to runs while there are too many, and continues the merges. `durable`
    /// holds the lengths in the newest marker.
    pub(super) fn maintain(
        &self,
        packs: &Packs<D>,
        durable: &PackLengths,
    ) -> Result<(), StoreError> {
        let mut merges = self.merges.lock();
        let mut budget = self.pending_max().saturating_mul(MERGE_BUDGET_FACTOR);
        for tenant in self.tenants_to_flush() {
            let end = durable.get(&tenant).map(end_position).unwrap_or_default();
            budget = budget.saturating_add(self.flush(&tenant, end)? * MERGE_BUDGET_FACTOR);
            if let Err(error) = self.begin_merge(&mut merges, &tenant) {
                self.rebuild(&mut merges, packs, &tenant, error)?;
            }
        }

        // The smallest first, so that new runs do not pile up behind a merge that takes minutes.
        merges.sort_by_key(|merge| std::cmp::Reverse(merge.output.run.slots));
        while let Some(mut merge) = merges.pop() {
            let result = match merge.step(&self.disk, &mut budget) {
                Ok(None) => {
                    merges.push(merge);
                    break;
                }
                Ok(Some(run)) => {
                    self.replace(&merge.tenant, &run.span.clone(), vec![run]);
                    self.begin_merge(&mut merges, &merge.tenant)
                }
                Err(error) => {
                    merge.output.abandon(&self.disk);
                    Err(error)
                }
            };
            if let Err(error) = result {
                self.rebuild(&mut merges, packs, &merge.tenant, error)?;
            }
        }
        Ok(())
    }

    /// Returns the tenants with the most pending slots, without which the rest is below the limit.
    fn tenants_to_flush(&self) -> Vec<String> {
        let pending = self.pending.lock();
        let mut counts: Vec<_> = pending
            .iter()
            .map(|(name, slots)| (slots.len(), name))
            .collect();
        counts.sort();

        let mut sum = 0;
        let over = counts.into_iter().skip_while(|(count, _)| {
            sum += to_u64(*count);
            sum < self.pending_max()
        });
        over.map(|(_, tenant)| tenant.clone()).collect()
    }

    /// Moves a tenant's pending slots before `end` to a new run, and returns their number.
    fn flush(&self, tenant: &str, end: Position) -> io::Result<u64> {
        let is_durable = |slot: &Slot| slot.position() < end;
        let slots: Vec<Slot> = match self.pending.lock().get(tenant) {
            Some(slots) => slots.iter().copied().filter(is_durable).collect(),
            None => Vec::new(),
        };
        if slots.is_empty() {
            return Ok(0);
        }

        let from = self.runs.read().get(tenant).map(|runs| covered_until(runs));
        let run = run::write(&self.disk, tenant, from.unwrap_or_default()..end, &slots)?;
        let mut runs = self.runs.write();
        runs.entry(tenant.to_owned()).or_default().push(run);
        drop(runs);

        if let Some(pending) = self.pending.lock().get_mut(tenant) {
            pending.retain(|slot| !is_durable(slot));
        }
        Ok(to_u64(slots.len()))
    }

    /// Begins a merge of the runs that are newer than those being merged, if one is due.
    fn begin_merge(&self, merges: &mut Vec<Merge<D>>, tenant: &str) -> Result<(), RunError> {
        let busy_until = merges
            .iter()
            .filter(|merge| merge.tenant == tenant)
            .map(|merge| merge.output.run.span.end)
            .max();

        let mut idle_runs = self.runs.read().get(tenant).cloned().unwrap_or_default();
        if let Some(busy_until) = busy_until {
            idle_runs.retain(|run| run.span.start >= busy_until);
        }

        if let Some(merge) = Merge::begin(&self.disk, tenant, merge::due(&idle_runs))? {
            merges.push(merge);
        }
        Ok(())
    }

    /// Replaces the runs within a span, and deletes their files.
    fn replace(&self, tenant: &str, span: &Range<Position>, new: Vec<Run>) {
        let mut runs_by_tenant = self.runs.write();
        let runs = runs_by_tenant.entry(tenant.to_owned()).or_default();
        let from = runs.partition_point(|run| run.span.start < span.start);
        let to = runs.partition_point(|run| run.span.start < span.end);
        let mut old: Vec<Run> = runs.splice(from..to, new).collect();
        for run in &old {
            self.files.close(&run.path);
        }

        // A rebuilt run may have the name of the damaged one.
        old.retain(|run| !runs.contains(run));
        drop(runs_by_tenant);
        self.delete(&old);
    }

    /// Deletes superseded runs. If that fails, the next start does it.
    fn delete(&self, runs: &[Run]) {
        for run in runs {
            drop(self.disk.remove_file(&run.path));
        }
    }

    /// Rebuilds the run that an error shows to be damaged. Returns any other error.
    fn rebuild(
        &self,
        merges: &mut Vec<Merge<D>>,
        packs: &Packs<D>,
        tenant: &str,
        RunError { run, error }: RunError,
    ) -> Result<(), StoreError> {
        let is_damage = is_unreadable(&error) || error.kind() == io::ErrorKind::NotFound;
        let run = match run {
            Some(run) if is_damage => run,
            _ => return Err(error.into()),
        };

        tracing::error!(file = run.path, problem = %error, "rebuilding a part of the index of values");
        for merge in merges.extract_if(.., |merge| merge.tenant == tenant) {
            merge.output.abandon(&self.disk);
        }

        let mut built = self.build(packs, tenant, run.span.clone())?;
        let from = built
            .runs
            .last()
            .map_or(run.span.start, |last| last.span.end);
        built.rest.sort();
        let last = run::write(&self.disk, tenant, from..run.span.end, &built.rest)?;
        built.runs.push(last);
        self.replace(tenant, &run.span, built.runs);

        for damage in built.damages {
            tracing::error!(problem = %damage, "some values are missing from the index");
        }
        Ok(())
    }

    /// Indexes the frames in a span. It writes and merges runs as it goes, to bound its memory.
    fn build(
        &self,
        packs: &Packs<D>,
        tenant: &str,
        span: Range<Position>,
    ) -> Result<PartialIndex, StoreError> {
        let mut runs = Vec::new();
        let mut rest = Vec::new();
        let mut from = span.start;
        let damages = packs.scan(tenant, &span, &mut |slot, _| {
            if to_u64(rest.len()) >= self.pending_max() {
                rest.sort();
                runs.push(run::write(
                    &self.disk,
                    tenant,
                    from..slot.position(),
                    &rest,
                )?);
                self.merge_now(tenant, &mut runs)
                    .map_err(|failed| failed.error)?;
                from = slot.position();
                rest.clear();
            }
            rest.push(slot);
            Ok(())
        })?;

        Ok(PartialIndex {
            runs,
            rest,
            damages,
        })
    }

    /// Completes the merge that is due among runs that no reader knows yet.
    fn merge_now(&self, tenant: &str, runs: &mut Vec<Run>) -> Result<(), RunError> {
        let inputs = runs.split_off(runs.len() - merge::due(runs).len());
        if let Some(mut merge) = Merge::begin(&self.disk, tenant, &inputs)? {
            let mut unlimited_budget = u64::MAX;
            runs.extend(merge.step(&self.disk, &mut unlimited_budget)?);
            self.delete(&inputs);
        }
        Ok(())
    }
}
