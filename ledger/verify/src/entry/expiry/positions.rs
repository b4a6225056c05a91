//! Sets of positions in the ledger.

use core::ops::Range;

use crate::format::canonical::Value;
use crate::format::ids::Seq;

/// Ascending positions, held as runs of consecutive ones.
///
/// JSON form: `[gap, length, gap, length, ..]`. Each gap counts from the end of the run before, and
/// the first from 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Positions(Vec<Range<u64>>);

impl Positions {
    /// Adds a position. Returns `false`, and changes nothing, unless it is greater than all others.
    pub fn push(&mut self, seq: Seq) -> bool {
        self.push_run(seq.0..seq.0.saturating_add(1))
    }

    /// Like [`Positions::push`], for one or more consecutive positions.
    pub fn push_run(&mut self, run: Range<u64>) -> bool {
        match self.0.last_mut() {
            _ if run.is_empty() => return false,
            Some(last) if run.start < last.end => return false,
            Some(last) if run.start == last.end => last.end = run.end,
            _ => self.0.push(run),
        }
        true
    }

    /// Returns the runs, none of which touches the next.
    pub fn runs(&self) -> &[Range<u64>] {
        &self.0
    }

    /// Returns each position.
    pub fn iter(&self) -> impl Iterator<Item = Seq> {
        self.0.iter().cloned().flatten().map(Seq)
    }

    /// Returns the number of positions.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|run| run.end - run.start).sum()
    }

    /// Returns the smallest position.
    pub fn first(&self) -> Option<Seq> {
        self.0.first().map(|run| Seq(run.start))
    }

    /// Returns the greatest position.
    pub fn last(&self) -> Option<Seq> {
        self.0.last().map(|run| Seq(run.end - 1))
    }

    /// Returns whether this is one of the positions.
    pub fn contains(&self, seq: Seq) -> bool {
        self.has_any_of(&(seq.0..seq.0.saturating_add(1)))
    }

    /// Returns whether any position is in a range, which must not be empty.
    pub fn has_any_of(&self, range: &Range<u64>) -> bool {
        let next = self.0.partition_point(|run| run.end <= range.start);
        self.0.get(next).is_some_and(|run| run.start < range.end)
    }

    pub(super) fn to_value(&self) -> Value {
        let mut numbers = Vec::new();
        let mut end = 0;
        for run in &self.0 {
            numbers.extend([run.start - end, run.end - run.start].map(Value::number));
            end = run.end;
        }
        numbers.into()
    }

    /// Reads at least one position. The caller compares the result with [`Positions::to_value`].
    pub(super) fn read(value: &Value) -> Option<Self> {
        let mut positions = Self::default();
        let mut end = 0_u64;
        for [gap, length] in value.as_array()?.as_chunks::<2>().0 {
            let start = end.checked_add(gap.as_u64()?)?;
            end = start.checked_add(length.as_u64()?)?;
            positions.push_run(start..end);
        }
        (!positions.0.is_empty()).then_some(positions)
    }
}
