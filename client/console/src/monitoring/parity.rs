//! The four-fifths verdict. It is "yes" or "no" only if no unknown value could change it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Smaller groups are hidden, as are rates over fewer decisions. They would be unreliable, and
/// could identify people.
pub(crate) const GROUP_MIN: u32 = 20;

/// The margin keeps 0.6 / 0.75 from rounding to less than 0.8.
const FOUR_FIFTHS: f64 = 0.8 - 1e-12;

/// Up to this many decisions without a group are taken to belong to shown groups. Otherwise a
/// single erasure would rule out a "yes" for good.
const UNGROUPED_MAX: u32 = 5;

/// The same limit, as a share of all decisions. Both must hold.
const UNGROUPED_SHARE_MAX: f64 = 0.02;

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
#[derive(Clone, Copy)]
struct Bounds {
    low: f64,
    high: f64,
}

impl Parity {
    /// Compares the groups. `unplaced` has decisions that may or may not belong with them.
    pub(super) fn compare(groups: &ByGroup<'_>, unplaced: &ByGroup<'_>) -> Self {
        let rates =
            || visible_groups(groups).map(|(_, results)| share(results.selected, results.known()));
        let lowest = rates().fold(1.0, f64::min);
        let highest = rates().fold(0.0, f64::max);
        let ratio = (rates().count() > 1 && highest > 0.0).then(|| lowest / highest);

        let total: u32 = groups.values().map(|results| results.all()).sum();
        Self {
            ratio,
            not_compared: total
                - visible_groups(groups)
                    .map(|(_, results)| results.known())
                    .sum::<u32>(),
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

/// Returns whether the four-fifths rule is met, or why that is not evidenced. The answer never
/// depends on a hidden group's results, so it cannot disclose them.
fn is_met(groups: &ByGroup<'_>, unplaced: &ByGroup<'_>) -> Result<bool, NoVerdict> {
    let bounds = bounds(groups);
    // The rule fails for certain if one group's best case is too far below another's worst.
    let lowest = bounds.iter().map(|rate| rate.high).fold(1.0, f64::min);
    let highest = bounds.iter().map(|rate| rate.low).fold(0.0, f64::max);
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

/// Returns whether the rule is met whatever the unknown groups and results are.
fn is_always_met(groups: &ByGroup<'_>) -> bool {
    let mut bounds = bounds(groups);
    if let Some(ungrouped) = possible_group(groups) {
        // Any subset of them could be a group, so its rate is known only if all results agree.
        bounds.push(Bounds {
            low: if ungrouped.selected == ungrouped.all() {
                1.0
            } else {
                0.0
            },
            high: if ungrouped.rejected == ungrouped.all() {
                0.0
            } else {
                1.0
            },
        });
    }

    // Compare each group's worst case with the best case of any other group.
    bounds.sort_by(|left, right| right.high.total_cmp(&left.high));
    let [first, second, ..] = bounds[..] else {
        return false;
    };
    let mut others = bounds.iter().skip(1);
    first.low >= FOUR_FIFTHS * second.high
        && others.all(|rate| rate.low >= FOUR_FIFTHS * first.high)
}

/// Returns the decisions without a group, if they are enough to be a group of their own.
fn possible_group(groups: &ByGroup<'_>) -> Option<Results> {
    let ungrouped = *groups.get(&None)?;
    let total = groups.values().map(|results| results.all()).sum();
    (ungrouped.all() > UNGROUPED_MAX || share(ungrouped.all(), total) > UNGROUPED_SHARE_MAX)
        .then_some(ungrouped)
}

/// Returns the bounds of each shown group, to which any decision without a group may belong.
fn bounds(groups: &ByGroup<'_>) -> Vec<Bounds> {
    let ungrouped = groups.get(&None).copied().unwrap_or_default();
    let worst = ungrouped.rejected + ungrouped.unknown;
    let best = ungrouped.selected + ungrouped.unknown;

    let bounds = visible_groups(groups).map(|(_, results)| Bounds {
        low: share(results.selected, results.all() + worst),
        high: share(
            results.selected + results.unknown + best,
            results.all() + best,
        ),
    });
    bounds.collect()
}

/// Returns the named groups that are large enough to be shown.
fn visible_groups<'g>(groups: &'g ByGroup<'_>) -> impl Iterator<Item = (&'g str, Results)> {
    groups
        .iter()
        .filter_map(|(group, results)| Some(((*group)?, *results)))
        .filter(|(_, results)| results.known() >= GROUP_MIN)
}

fn has_hidden(groups: &ByGroup<'_>) -> bool {
    visible_groups(groups).count() < groups.keys().flatten().count()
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
        let choices = if possible_group(groups).is_some() {
            3
        } else {
            2
        };
        for (group, results) in groups {
            for (count, result) in [
                (results.selected, Some(true)),
                (results.rejected, Some(false)),
                (results.unknown, None),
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

        known.retain(|_, results| results.all() > 0);
        let rates = || {
            known
                .values()
                .map(|results| share(results.selected, results.all()))
        };
        rates().fold(1.0, f64::min) >= 0.8 * rates().fold(0.0, f64::max) - 1e-9
    }

    #[test]
    fn a_verdict_holds_whatever_is_unknown_and_says_nothing_about_a_hidden_group() {
        let mut random = StdRng::seed_from_u64(54);
        let mut verdict_counts = [0, 0];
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

            let parity = Parity::compare(&groups, &ByGroup::new());
            if let Ok(is_met) = parity.is_met {
                for _ in 0..20 {
                    assert_eq!(
                        is_met_once_known(&mut random, &groups),
                        is_met,
                        "{groups:?}"
                    );
                }
                if parity.not_compared > 0 {
                    let [failed, met] = &mut verdict_counts;
                    let count = if is_met { met } else { failed };
                    *count += 1;
                }
            }

            if let Some(small) = groups.get_mut(&Some("small")) {
                small.rejected = small.known();
                small.selected = 0;
                assert_eq!(
                    Parity::compare(&groups, &ByGroup::new()).is_met,
                    parity.is_met
                );
            }
        }
        assert!(
            verdict_counts.iter().all(|count| *count > 100),
            "{verdict_counts:?}"
        );
    }
}
