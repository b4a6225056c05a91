//! Merges neighbouring runs in steps, so that their number grows only with the logarithm of the
//! number of values.

use std::io;

use super::frame::Slot;
use super::run::{Run, RunWriter};
use crate::env::{Disk, OpenMode};

/// The number of equally large runs that are merged into one.
const RATIO: u64 = 4;

/// A merge in progress.
pub(super) struct Merge<D: Disk> {
    pub(super) tenant: String,
    inputs: Vec<Input<D>>,
    pub(super) output: RunWriter<D>,
}

struct Input<D: Disk> {
    run: Run,
    file: D::File,
    next_block: u64,
    /// The rest of the current block, in descending order.
    slots: Vec<Slot>,
}

/// An error in an operation on runs.
pub(super) struct RunError {
    /// The run that could not be read; `None` if writing failed.
    pub(super) run: Option<Run>,
    pub(super) error: io::Error,
}

impl RunError {
    pub(super) fn reading(run: &Run, error: io::Error) -> Self {
        let run = Some(run.clone());
        Self { run, error }
    }
}

impl From<io::Error> for RunError {
    fn from(error: io::Error) -> Self {
        Self { run: None, error }
    }
}

/// Returns the newest runs, from the oldest that the later ones have outgrown; empty if there is no
/// such run.
pub(super) fn due(mut runs: &[Run]) -> &[Run] {
    let mut slots: u64 = runs.iter().map(|run| run.slots).sum();
    while let Some((oldest, later)) = runs.split_first() {
        if !later.is_empty() && oldest.slots * RATIO <= slots {
            break;
        }
        slots -= oldest.slots;
        runs = later;
    }
    runs
}

impl<D: Disk> Merge<D> {
    /// Begins to merge consecutive runs; `None` if there are none.
    pub(super) fn begin(disk: &D, tenant: &str, runs: &[Run]) -> Result<Option<Self>, RunError> {
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else {
            return Ok(None);
        };

        let mut inputs = Vec::new();
        for run in runs {
            let file = disk.open(&run.path, OpenMode::Read);
            let mut input = Input {
                run: run.clone(),
                file: file.map_err(|error| RunError::reading(run, error))?,
                next_block: 0,
                slots: Vec::new(),
            };
            input.refill()?;
            inputs.push(input);
        }

        let slots = runs.iter().map(|run| run.slots).sum();
        let run = Run::new(tenant, first.span.start..last.span.end, slots);
        Ok(Some(Self {
            tenant: tenant.to_owned(),
            inputs,
            output: RunWriter::create(disk, run)?,
        }))
    }

    /// Merges as many slots as `budget` allows, and deducts them. Returns the run once it is durable.
    pub(super) fn step(&mut self, disk: &D, budget: &mut u64) -> Result<Option<Run>, RunError> {
        while *budget > 0 {
            let unfinished = self
                .inputs
                .iter_mut()
                .filter(|input| !input.slots.is_empty());
            let Some(least) = unfinished.min_by_key(|input| input.slots.last().copied()) else {
                return Ok(Some(self.output.finish(disk)?));
            };

            self.output.push(least.slots.pop().unwrap_or_default())?;
            least.refill()?;
            *budget -= 1;
        }

        self.output.sync()?;
        Ok(None)
    }
}

impl<D: Disk> Input<D> {
    /// Reads the next block, if the current one is used up.
    fn refill(&mut self) -> Result<(), RunError> {
        if self.slots.is_empty() && self.next_block < self.run.blocks() {
            let block = self.run.block(&self.file, self.next_block);
            self.slots = block.map_err(|error| RunError::reading(&self.run, error))?;
            self.slots.reverse();
            self.next_block += 1;
        }
        Ok(())
    }
}
