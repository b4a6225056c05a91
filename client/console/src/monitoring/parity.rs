//! The four-fifths verdict. It is "yes" or "no" only if no unknown value could change it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Smaller groups are hidden, as are rates over fewer decisions. They would be unreliable, and
/// could identify people.
pub(crate) const GROUP_MIN: u32 = 20;

/// The margin keeps 0.6 / 0.75 from rounding to less than 0.8.
const FOUR_FIFTHS: f64 = 0.8 - 1e-12;

/// Up to this many decisions without a group, and this share of all, are taken to belong to shown
/// groups. Otherwise a single erasure would rule out a "yes" for good.
const STRAYS_MAX: (u32, f64) = (5, 0.02);

/// Numbers of decisions, by their result.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Results {
    pub(super) selected: u32,
    pub(super) rejected: u32,
    pub(super) unknown: u32,
}

/// The results of each group. The group `None` has the decisions whose group is not known.
pub(super) type ByGroup<'g> = BTreeMap<Option<&'g str>, Results>;

/// A comparison of the groups' selection rates.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Parity {
    /// The lowest rate of a shown group over the highest.
    pub(crate) ratio: Option<f64>,
    /// The decisions in hidden groups or in none, and those without a prediction.
    pub(crate) not_compared: u32,
    /// Whether the four-fifths rule is met, or why that is not evidenced.
    pub(crate) is_met: Result<bool, NoVerdict>,
}

/// The reason why there is no verdict.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) enum NoVerdict {
    NoneSelected,
    TooFewGroups,
    HiddenGroup,
    UnknownValues,
    Unplaced,
    Pruned,
}

impl NoVerdict {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::NoneSelected => "no shown group has a positive prediction",
            Self::TooFewGroups => "fewer than two groups are large enough",
            Self::HiddenGroup => "a group that is too small to be shown could change the answer",
            Self::UnknownValues => {
                "decisions without a group or a prediction could change the answer"
            }
            Self::Unplaced => {
                "decisions that name no version, or that only the file has, could change the answer"
            }
            Self::Pruned => super::PRUNED,
        }
    }
}

/// The lowest and the highest selection rate that a group can have.
type Bounds = (f64, f64);

impl Parity {
    /// Compares the groups. `unplaced` has decisions that may or may not belong with them.
    pub(super) fn of(groups: &ByGroup<'_>, unplaced: &ByGroup<'_>) -> Self {
        let rates = || shown(groups).map(|(_, it)| share(it.selected, it.known()));
        let lowest = rates().fold(1.0, f64::min);
        let highest = rates().fold(0.0, f64::max);
        let ratio = (rates().count() > 1 && highest > 0.0).then(|| lowest / highest);
        let all: u32 = groups.values().map(|it| it.all()).sum();
        Self {
            ratio,
            not_compared: all - shown(groups).map(|(_, it)| it.known()).sum::<u32>(),
            is_met: match ratio {
                Some(_) => is_met(groups, unplaced),
                None if highest <= 0.0 && rates().count() > 1 => Err(NoVerdict::NoneSelected),
                None => Err(NoVerdict::TooFewGroups),
            },
        }
    }

    pub(crate) fn four_fifths(self) -> &'static str {
        match self.is_met {
            Ok(true) => "yes",
            Ok(false) => "no",
            Err(_) => "not_evidenced",
        }
    }
}

/// The answer never depends on a hidden group's results, so it cannot disclose them.
fn is_met(groups: &ByGroup<'_>, unplaced: &ByGroup<'_>) -> Result<bool, NoVerdict> {
    let bounds = bounds(groups);
    let lowest = bounds.iter().map(|it| it.1).fold(1.0, f64::min);
    let highest = bounds.iter().map(|it| it.0).fold(0.0, f64::max);
    if lowest < FOUR_FIFTHS * highest {
        return Ok(false);
    }

    let mut with_unplaced = groups.clone();
    for (group, results) in unplaced {
        with_unplaced.entry(*group).or_default().unknown += results.all();
    }
    if has_hidden(groups) {
        Err(NoVerdict::HiddenGroup)
    } else if !is_always_met(groups) {
        Err(NoVerdict::UnknownValues)
    } else if has_hidden(&with_unplaced) || !is_always_met(&with_unplaced) {
        Err(NoVerdict::Unplaced)
    } else {
        Ok(true)
    }
}

fn is_always_met(groups: &ByGroup<'_>) -> bool {
    let mut bounds = bounds(groups);
    bounds.extend(possible_group(groups).map(|it| {
        let is_certain = |results| f64::from(u8::from(results == it.all()));
        (is_certain(it.selected), 1.0 - is_certain(it.rejected))
    }));
    bounds.sort_by(|one, other| other.1.total_cmp(&one.1));
    let [first, second, ..] = bounds[..] else {
        return false;
    };
    let mut others = bounds.iter().skip(1);
    first.0 >= FOUR_FIFTHS * second.1 && others.all(|it| it.0 >= FOUR_FIFTHS * first.1)
}

/// Returns the decisions without a group, if they are enough to be a group of their own.
fn possible_group(groups: &ByGroup<'_>) -> Option<Results> {
    let free = *groups.get(&None)?;
    let all = groups.values().map(|it| it.all()).sum();
    (free.all() > STRAYS_MAX.0 || share(free.all(), all) > STRAYS_MAX.1).then_some(free)
}

/// Returns the bounds of each shown group, to which any decision without a group may belong.
fn bounds(groups: &ByGroup<'_>) -> Vec<Bounds> {
    let free = groups.get(&None).copied().unwrap_or_default();
    let worst = free.rejected + free.unknown;
    let best = free.selected + free.unknown;
    let bounds = shown(groups).map(|(_, it)| {
        let highest = share(it.selected + it.unknown + best, it.all() + best);
        (share(it.selected, it.all() + worst), highest)
    });
    bounds.collect()
}

fn shown<'g>(groups: &'g ByGroup<'_>) -> impl Iterator<Item = (&'g str, Results)> {
    let named = groups
        .iter()
        .filter_map(|(group, it)| Some(((*group)?, *it)));
    named.filter(|(_, it)| it.known() >= GROUP_MIN)
}

fn has_hidden(groups: &ByGroup<'_>) -> bool {
    shown(groups).count() < groups.keys().flatten().count()
}

fn share(part: u32, whole: u32) -> f64 {
    f64::from(part) / f64::from(whole)
}

impl Results {
    fn known(self) -> u32 {
        self.selected + self.rejected
    }

    pub(super) fn all(self) -> u32 {
        self.known() + self.unknown
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::{ByGroup, Parity, Results, possible_group, share};

    fn results(random: &mut StdRng, size: u32, rate: f64, unknown: u32) -> Results {
        let selected = (0..size).map(|_| u32::from(random.random_bool(rate))).sum();
        Results {
            selected,
            rejected: size - selected,
            unknown,
        }
    }

    /// Gives every decision a group and a result, and returns whether all groups meet the rule.
    fn is_met_once_known(random: &mut StdRng, groups: &ByGroup<'_>) -> bool {
        let mut known = ByGroup::new();
        let choices = 2 + usize::from(possible_group(groups).is_some());
        for (group, it) in groups {
            for (count, result) in [
                (it.selected, Some(true)),
                (it.rejected, Some(false)),
                (it.unknown, None),
            ] {
                let guess = ["a", "b", "own"]
                    .get(random.random_range(0..choices))
                    .copied();
                let sum = known.entry(group.or(guess)).or_default();
                if result.unwrap_or_else(|| random.random()) {
                    sum.selected += count;
                } else {
                    sum.rejected += count;
                }
            }
        }

        known.retain(|_, it| it.all() > 0);
        let rates = || known.values().map(|it| share(it.selected, it.all()));
        rates().fold(1.0, f64::min) >= 0.8 * rates().fold(0.0, f64::max) - 1e-9
    }

    #[test]
    fn a_verdict_holds_whatever_is_unknown_and_says_nothing_about_a_hidden_group() {
        let mut random = StdRng::seed_from_u64(54);
        let mut standing = [0, 0];
        for _ in 0..3_000 {
            let mut groups = ByGroup::new();
            for (group, sizes, chance) in [
                (Some("a"), 20..200, 1.0),
                (Some("b"), 20..200, 1.0),
                (Some("small"), 1..20, 0.3),
                (None, 1..30, 0.3),
            ] {
                let size = random.random_range(sizes);
                let rate = random.random_range(0.5..1.0);
                let unknown = random.random_range(0..8_u32).saturating_sub(4);
                if random.random_bool(chance) {
                    groups.insert(group, results(&mut random, size, rate, unknown));
                }
            }

            let parity = Parity::of(&groups, &ByGroup::new());
            if let Ok(is_met) = parity.is_met {
                for _ in 0..20 {
                    assert_eq!(
                        is_met_once_known(&mut random, &groups),
                        is_met,
                        "{groups:?}"
                    );
                }
                if let Some(count) = standing.get_mut(usize::from(is_met)) {
                    *count += u32::from(parity.not_compared > 0);
                }
            }

            if let Some(small) = groups.get_mut(&Some("small")) {
                (small.selected, small.rejected) = (0, small.known());
                assert_eq!(Parity::of(&groups, &ByGroup::new()).is_met, parity.is_met);
            }
        }
        assert!(standing.iter().all(|count| *count > 100), "{standing:?}");
    }
}
