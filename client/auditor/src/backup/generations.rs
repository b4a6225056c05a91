//! The states of a backup that can be restored, and the rule that says which are kept.

use std::collections::BTreeSet;

use candor_ledger::time::Micros;
use serde::{Deserialize, Serialize};

/// The ledger as one run found it.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Generation {
    /// Its number, from 1.
    pub number: u64,
    /// The number of entries.
    pub entries: u64,
    created: Option<u64>,
}

impl Generation {
    /// Returns the generation that follows `earlier`.
    pub fn after(earlier: &[Self], entries: u64, created: Micros) -> Self {
        Self {
            number: earlier.last().map_or(1, |last| last.number + 1),
            entries,
            created: Some(created.0),
        }
    }

    pub fn from_format1(entries: u64) -> Self {
        Self {
            number: 1,
            entries,
            created: None,
        }
    }

    /// Returns the time at which its run started. Release 0.1.0 did not record it.
    pub fn created(&self) -> Option<Micros> {
        self.created.map(Micros)
    }
}

/// Which generations are kept. The newest always is.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// So many of the newest.
    pub last: usize,
    /// The last of each of so many days (UTC) that have one.
    pub daily: usize,
    /// The last of each of so many months that have one.
    pub monthly: usize,
}

impl Retention {
    /// For hourly backups: a day of them, a week of days, and three months.
    pub const DEFAULT: Self = Self {
        last: 24,
        daily: 7,
        monthly: 3,
    };

    pub fn apply(self, generations: &mut Vec<Generation>) {
        let newest = generations.iter().rev().take(self.last.max(1));
        let mut retained: BTreeSet<_> = newest.map(|generation| generation.number).collect();
        retained.extend(last_of_each(generations, "2026-12-31".len()).take(self.daily));
        retained.extend(last_of_each(generations, "2026-12".len()).take(self.monthly));
        generations.retain(|generation| retained.contains(&generation.number));
    }
}

/// Returns the number of the last generation of each period, newest first. A period is a prefix of
/// the time's text.
fn last_of_each(generations: &[Generation], prefix: usize) -> impl Iterator<Item = u64> {
    let mut seen = BTreeSet::new();
    generations.iter().rev().filter_map(move |generation| {
        let mut period = generation.created()?.to_string();
        period.truncate(prefix);
        seen.insert(period).then_some(generation.number)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn hourly_runs_leave_the_last_few_and_one_for_each_recent_day_and_month() {
        let rule = Retention {
            last: 2,
            daily: 3,
            monthly: 3,
        };
        let mut generations = Vec::new();
        for hour in 0..100 * 24 + 5 {
            let created = Micros(hour * 3_600_000_000);
            generations.push(Generation::after(&generations, hour, created));
            rule.apply(&mut generations);
        }

        let hour =
            |generation: &Generation| generation.created().unwrap().to_string()[5..13].to_owned();
        let retained: Vec<_> = generations.iter().map(hour).collect();
        let expected = "02-28T23 03-31T23 04-09T23 04-10T23 04-11T03 04-11T04";
        assert_eq!(retained.join(" "), expected);
    }
}
