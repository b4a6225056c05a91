//! The four-fifths verdict. It is "yes" or "no" only if neither chance nor an unknown value could
//! change it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::interval::{Extremes, Interval, Proportion};
use crate::governance::INCONCLUSIVE;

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
    pub(crate) interval: Option<Interval>,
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
    Inconclusive,
    Expired,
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
            Self::Expired => super::EXPIRED,
            Self::Inconclusive => "the interval includes 0.8, so chance could change the answer",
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
        let interval = ratio.map(|_| observed_interval(groups));

        let total: u32 = groups.values().map(|results| results.all()).sum();
        Self {
            ratio,
            interval,
            not_compared: total
                - visible_groups(groups)
                    .map(|(_, results)| results.known())
                    .sum::<u32>(),
            is_met: match interval {
                Some(interval) => is_met(groups, unplaced, interval),
                None if highest <= 0.0 && rates().count() > 1 => Err(NoVerdict::NoneSelected),
                None => Err(NoVerdict::TooFewGroups),
            },
        }
    }

    pub(crate) fn four_fifths(self) -> &'static str {
        match self.is_met {
            Ok(true) => "yes",
            Ok(false) => "no",
            Err(NoVerdict::Inconclusive) => INCONCLUSIVE,
            Err(_) => "not_evidenced",
        }
    }

    pub(crate) fn is_inconclusive(self) -> bool {
        self.is_met == Err(NoVerdict::Inconclusive)
    }

    /// States the ratio with its interval, if there is one.
    pub(crate) fn describe_ratio(self) -> Option<String> {
        let interval = self.interval?;
        // Round down, so that a ratio that fails never shows as 0.80.
        let [ratio, low, high] = [self.ratio?, interval.low, interval.high]
            .map(|value| (value * 100.0 + 1e-9).floor() / 100.0);
        Some(format!(
            "selection ratio {ratio:.2}, 95% interval {low:.2} to {high:.2}"
        ))
    }
}

/// Returns the interval of the ratio itself, which covers only the known results of shown groups.
fn observed_interval(groups: &ByGroup<'_>) -> Interval {
    let rates = visible_groups(groups).map(|(_, results)| {
        let rate = Proportion {
            selected: results.selected,
            total: results.known(),
        };
        Extremes {
            worst: rate,
            best: rate,
        }
    });
    Interval::of_ratio(&rates.collect::<Vec<_>>())
}

/// Returns whether the four-fifths rule is met, or why that is not evidenced. The answer never
/// depends on a hidden group's results, so it cannot disclose them.
fn is_met(
    groups: &ByGroup<'_>,
    unplaced: &ByGroup<'_>,
    observed: Interval,
) -> Result<bool, NoVerdict> {
    // The rule fails only if one group's best case is too far below another's worst.
    if Interval::of_ratio(&extremes(groups)).high < FOUR_FIFTHS {
        return Ok(false);
    }

    let mut with_unplaced = groups.clone();
    for (group, results) in unplaced {
        with_unplaced.entry(*group).or_default().unknown += results.all();
    }

    if has_hidden(groups) {
        Err(NoVerdict::HiddenGroup)
    } else if (observed.low..=observed.high).contains(&FOUR_FIFTHS) {
        Err(NoVerdict::Inconclusive)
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
    let extremes = extremes(groups);
    if Interval::of_ratio(&extremes).low < FOUR_FIFTHS {
        return false;
    }

    let to_bounds = |group: &Extremes| Bounds {
        low: group.worst.rate(),
        high: group.best.rate(),
    };
    let mut bounds: Vec<_> = extremes.iter().map(to_bounds).collect();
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

/// Returns the extremes of each shown group, to which any decision without a group may belong.
fn extremes(groups: &ByGroup<'_>) -> Vec<Extremes> {
    let ungrouped = groups.get(&None).copied().unwrap_or_default();
    let worst = ungrouped.rejected + ungrouped.unknown;
    let best = ungrouped.selected + ungrouped.unknown;

    let extremes = visible_groups(groups).map(|(_, results)| Extremes {
        worst: Proportion {
            selected: results.selected,
            total: results.all() + worst,
        },
        best: Proportion {
            selected: results.selected + results.unknown + best,
            total: results.all() + best,
        },
    });
    extremes.collect()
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

    /// Compares groups, each given by its selected decisions and all of them.
    fn compare(counts: &[(u32, u32)]) -> Parity {
        let groups = ["a", "b", "c", "d"].into_iter().zip(counts);
        let groups = groups.map(|(name, &(selected, total))| {
            let results = Results {
                selected,
                rejected: total - selected,
                unknown: 0,
            };
            (Some(name), results)
        });
        Parity::compare(&groups.collect(), &ByGroup::new())
    }

    /// The limits are those of statsmodels' `confint_proportions_2indep`, with `compare="ratio"`,
    /// `method="score"`, `correction=False`, and `alpha` divided by the number of pairs.
    #[test]
    fn the_interval_is_that_of_statsmodels_and_decides_the_verdict() {
        // The women and the men of the UCI Adult data who earn more than $50,000.
        let adult = [(1_179, 10_771), (6_662, 21_790)];
        let four_groups = [(30, 120), (45, 150), (20, 40), (70, 300)];
        for (counts, low, high, verdict) in [
            (&adult[..], 0.337_984, 0.379_139, "no"),
            (&four_groups, 0.284_158, 0.808_736, "inconclusive"),
            (&[(3, 25), (4, 25)], 0.202_664, 1.0, "inconclusive"),
            (&[(3, 30), (24, 30)], 0.042_750, 0.327_924, "no"),
        ] {
            let parity = compare(counts);
            let is_close = parity.interval.is_some_and(|interval| {
                (interval.low - low).abs() < 1e-6 && (interval.high - high).abs() < 1e-6
            });
            assert!(is_close, "{counts:?}: {:?}", parity.interval);
            assert_eq!(parity.four_fifths(), verdict, "{counts:?}");
        }

        for (counts, verdict) in [
            (&[(0, 20), (20, 20)][..], "no"),
            (&[(0, 20), (0, 20), (1, 20)], "inconclusive"),
            (&[(10, 20), (10, 20)], "inconclusive"),
            (&[(500, 1_000), (500, 1_000)], "yes"),
            (&[(50, 50), (50, 50)], "yes"),
        ] {
            assert_eq!(compare(counts).four_fifths(), verdict, "{counts:?}");
        }
    }

    /// Returns in how many of 400 months four groups fail the rule: by the verdict of any of four
    /// weekly runs, and by the month's ratio alone.
    fn simulate(random: &mut StdRng, weekly: [u32; 4], rates: [f64; 4]) -> (u32, u32) {
        let mut alarms = 0;
        let mut low_ratios = 0;
        for _ in 0..400 {
            let mut counts = [(0, 0); 4];
            let mut has_alarmed = false;
            for _ in 0..4 {
                for (((selected, total), size), rate) in counts.iter_mut().zip(weekly).zip(rates) {
                    *selected += results(random, size, rate, 0).selected;
                    *total += size;
                }
                has_alarmed |= compare(&counts).is_met == Ok(false);
            }

            alarms += u32::from(has_alarmed);
            low_ratios += u32::from(compare(&counts).ratio.is_some_and(|ratio| ratio < 0.8));
        }
        (alarms, low_ratios)
    }

    #[test]
    fn a_fair_model_with_four_groups_alarms_in_at_most_five_percent_of_months() {
        let mut random = StdRng::seed_from_u64(71);
        for (weekly, rate) in [
            ([22; 4], 0.2),
            ([6; 4], 0.5),
            ([40; 4], 0.05),
            ([6, 10, 30, 120], 0.25),
        ] {
            let (alarms, low_ratios) = simulate(&mut random, weekly, [rate; 4]);
            println!("{weekly:?} at {rate}: {alarms} alarms, {low_ratios} ratios below 0.8");
            assert!(alarms <= 20 && low_ratios > 200);
        }

        // One group is selected a third as often, as women are in the Adult data.
        let (alarms, _) = simulate(&mut random, [50; 4], [0.1, 0.3, 0.3, 0.3]);
        assert!(alarms > 360, "{alarms}");
    }

    #[test]
    fn a_verdict_holds_whatever_is_unknown_and_says_nothing_about_a_hidden_group() {
        let mut random = StdRng::seed_from_u64(54);
        let mut verdict_counts = [0, 0];
        for _ in 0..3_000 {
            let mut groups = ByGroup::new();
            for (group, sizes, chance) in [
                (Some("a"), 20..900, 1.0),
                (Some("b"), 20..900, 1.0),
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
