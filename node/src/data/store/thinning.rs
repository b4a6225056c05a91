//! Checkpoint thinning: decides which old checkpoints to drop.
//!
//! Every recent checkpoint is retained; then only the last of each minute; and later only the last
//! of each hour. Minutes and hours are in UTC, so the choice does not depend on when it is made.
//! The last checkpoint under a key set is retained permanently: it is signed with the replaced
//! keys, so it ties the new keys to the old. So is the first checkpoint that covers a membership
//! change, with which the old members vouch for the new ones.
//!
//! The result is a function of the retained checkpoints, the time of the newest, and the configured
//! ages. A [`Thinner`] only remembers where to resume, so a new one over the same list, after a
//! restart or an install, drops the same checkpoints.

use std::collections::BTreeSet;
use std::ops::Bound;

use candor_ledger::time::Micros;

use super::CheckpointMeta;
use super::checkpoint_index::CheckpointMap;

/// The maximum number of checkpoints dropped per new checkpoint. After a pause so long that an
/// hour's 36,000 (ten a second) are overdue, thinning catches up within 36 checkpoints.
pub(super) const DROPPED_MAX: usize = 1_000;

const MINUTE_US: u64 = 60_000_000;
const HOUR_US: u64 = 60 * MINUTE_US;

/// The ages at which checkpoints are thinned; parameters of the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ThinningAges {
    /// The age after which only the last checkpoint of each minute is retained.
    pub minute_after_ms: u64,
    /// The age after which only the last checkpoint of each hour is retained.
    pub hour_after_ms: u64,
}

/// The progress of each thinning pass: the first size that it has not examined.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Thinner {
    hours: u64,
    minutes: u64,
}

impl Thinner {
    /// Returns the sizes to drop after the newest of `retained` was added, at most [`DROPPED_MAX`].
    /// The caller must drop them all.
    ///
    /// Cost: the checkpoints that became old enough since the last call; for a new thinner, all old
    /// ones.
    pub(super) fn superfluous(
        &mut self,
        retained: &CheckpointMap,
        ages: ThinningAges,
    ) -> BTreeSet<u64> {
        let mut dropped = BTreeSet::new();
        let Some(now) = retained.last().map(|(_, newest)| newest.sealed) else {
            return dropped;
        };

        let hourly = ThinningPass {
            retained,
            now,
            after_ms: ages.hour_after_ms,
            slot_us: HOUR_US,
        };
        self.hours = hourly.run(self.hours, &mut dropped);

        let minutely = ThinningPass {
            after_ms: ages.minute_after_ms,
            slot_us: MINUTE_US,
            ..hourly
        };
        self.minutes = minutely.run(self.minutes, &mut dropped);
        dropped
    }
}

/// One thinning pass, which retains the last checkpoint of each time slot.
struct ThinningPass<'a> {
    retained: &'a CheckpointMap,
    now: Micros,
    after_ms: u64,
    slot_us: u64,
}

impl ThinningPass<'_> {
    /// Examines the checkpoints from size `from` on that are old enough at the newest one's time,
    /// and returns where it stopped.
    fn run(&self, from: u64, dropped: &mut BTreeSet<u64>) -> u64 {
        for (size, meta) in self.retained.range(from..) {
            let old_enough = meta.sealed.plus_millis(self.after_ms) < self.now;
            if !old_enough || dropped.len() >= DROPPED_MAX {
                return *size;
            }
            if self.is_superfluous(*size, meta) {
                dropped.insert(*size);
            }
        }

        // Reached only if every checkpoint is old enough, which the newest never is.
        from
    }

    fn is_superfluous(&self, size: u64, meta: &CheckpointMeta) -> bool {
        let later = (Bound::Excluded(size), Bound::Unbounded);
        let next = self.retained.range(later).next();
        let slot = |meta: &CheckpointMeta| meta.sealed.0 / self.slot_us;
        !meta.for_good && next.is_some_and(|(_, next)| slot(next) == slot(meta))
    }
}

#[cfg(test)]
mod tests;
