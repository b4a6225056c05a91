//! The confidence interval of the lowest selection rate over the highest.
//!
//! Each pair of groups has Koopman's score interval (Biometrics 40, 1984). Among many groups two
//! always differ by chance, so the pairs share the error rate, by Bonferroni's correction.

use std::f64::consts::TAU;

use serde::{Deserialize, Serialize};

/// The chance that an interval misses the true ratio.
const ERROR_RATE: f64 = 0.05;

/// A search ends within 2⁻⁴⁰ of its range.
const BISECTIONS: u32 = 40;

/// No number of groups needs a higher critical value: the normal tail beyond it is 10⁻¹².
const CRITICAL_MAX: f64 = 7.0;

/// Enough for the series of the normal distribution to converge up to [`CRITICAL_MAX`].
const SERIES_TERMS: u32 = 100;

/// A 95% confidence interval.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Interval {
    pub(crate) low: f64,
    pub(crate) high: f64,
}

/// A selection rate, with the number of decisions behind it.
#[derive(Clone, Copy)]
pub(super) struct Proportion {
    pub(super) selected: u32,
    pub(super) total: u32,
}

/// The lowest and the highest selection rate that a group can have, if some values are unknown.
#[derive(Clone, Copy)]
pub(super) struct Extremes {
    pub(super) worst: Proportion,
    pub(super) best: Proportion,
}

impl Interval {
    /// Returns an interval that allows for either extreme of each of two or more groups.
    pub(super) fn of_ratio(groups: &[Extremes]) -> Self {
        let critical = critical_value(groups.len());
        let mut low = 1.0;
        let mut high = 1.0;

        // The ratio is the least of those of all pairs, and so is each of its limits.
        for (index, group) in groups.iter().enumerate() {
            for (other_index, other) in groups.iter().enumerate() {
                if index == other_index {
                    continue;
                }

                let is_too_low = |ratio| score(group.worst, other.best, ratio) > critical;
                if low > 0.0 && !is_too_low(low) {
                    low = last_where(low, is_too_low);
                }

                let is_too_high = |ratio| score(group.best, other.worst, ratio) < -critical;
                if is_too_high(high) {
                    high = last_where(high, |ratio| !is_too_high(ratio));
                }
            }
        }
        Self { low, high }
    }
}

impl Proportion {
    pub(super) fn rate(self) -> f64 {
        f64::from(self.selected) / f64::from(self.total)
    }
}

/// Returns by how many standard errors the first rate exceeds `ratio` times the second. If neither
/// group has a selection, that is not a number, and so rules out no ratio.
fn score(first: Proportion, second: Proportion, ratio: f64) -> f64 {
    let first_total = f64::from(first.total);
    let second_total = f64::from(second.total);
    let first_selected = f64::from(first.selected);
    let second_selected = f64::from(second.selected);

    // The likeliest rates that have this ratio are given by the smaller root of a quadratic.
    let quadratic = ratio * (first_total + second_total);
    let linear = ratio * (first_total + second_selected) + first_selected + second_total;
    let constant = first_selected + second_selected;
    let discriminant = (linear.powi(2) - 4.0 * quadratic * constant).max(0.0);
    let second_rate = 2.0 * constant / (linear + discriminant.sqrt());
    let first_rate = ratio * second_rate;

    let variance = first_rate * (1.0 - first_rate) / first_total
        + ratio.powi(2) * second_rate * (1.0 - second_rate) / second_total;
    (first.rate() - ratio * second.rate()) / variance.max(0.0).sqrt()
}

/// Returns the score that chance exceeds in any ordered pair of the groups at the error rate.
fn critical_value(groups: usize) -> f64 {
    let groups = f64::from(u32::try_from(groups).unwrap_or(u32::MAX));
    let tail = ERROR_RATE / (groups * (groups - 1.0));
    last_where(CRITICAL_MAX, |score| normal_tail(score) > tail)
}

/// Returns the upper tail of the standard normal distribution, by its Taylor series.
fn normal_tail(score: f64) -> f64 {
    let square = score.powi(2);
    let mut term = score;
    let mut sum = 0.0;
    for index in 1..=SERIES_TERMS {
        sum += term;
        term *= square / f64::from(2 * index + 1);
    }
    0.5 - sum * (-square / 2.0).exp() / TAU.sqrt()
}

/// Returns the value between 0 and `end` up to which a condition holds.
fn last_where(mut end: f64, holds: impl Fn(f64) -> bool) -> f64 {
    let mut start = 0.0;
    for _ in 0..BISECTIONS {
        let middle = f64::midpoint(start, end);
        if holds(middle) {
            start = middle;
        } else {
            end = middle;
        }
    }
    start
}
