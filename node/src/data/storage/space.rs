//! Classifies the disk's free space.

/// A shutdown and a start may need the reserve divided by this.
const EXHAUSTED_DIVISOR: u64 = 4;
/// Hysteresis: a level is left only at the reserve divided by this above its threshold.
const HYSTERESIS_DIVISOR: u64 = 8;

/// The level of free disk space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpace {
    /// At least the reserve is free.
    #[default]
    Enough,
    /// Less than the reserve is free.
    Low,
    /// Less than a quarter of the reserve is free.
    Exhausted,
}

impl DiskSpace {
    /// Returns the next level for `free` bytes, with hysteresis.
    pub(crate) fn next(self, free: u64, reserve: u64) -> Self {
        let level_for = |free: u64| match free {
            free if free < reserve / EXHAUSTED_DIVISOR => Self::Exhausted,
            free if free < reserve => Self::Low,
            _ => Self::Enough,
        };

        let entered = level_for(free);
        // The level improves only if it would also improve with the margin subtracted.
        let with_margin = level_for(free.saturating_sub(reserve / HYSTERESIS_DIVISOR));
        entered.max(with_margin.min(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_begins_at_its_threshold_and_ends_an_eighth_of_the_reserve_above_it() {
        let steps = [
            (1_000, DiskSpace::Enough),
            (800, DiskSpace::Enough),
            (799, DiskSpace::Low),
            (899, DiskSpace::Low),
            (900, DiskSpace::Enough),
            (200, DiskSpace::Low),
            (199, DiskSpace::Exhausted),
            (299, DiskSpace::Exhausted),
            (300, DiskSpace::Low),
            (0, DiskSpace::Exhausted),
            (5_000, DiskSpace::Enough),
        ];
        let mut room = DiskSpace::Enough;
        for (free, want) in steps {
            room = room.next(free, 800);
            assert_eq!(room, want, "{free} bytes free");
        }
    }
}
