//! Divides a time range into the periods of a chart.

use candor_ledger::time::Micros;
use candor_records::value::zone::Zone;

use super::chart::Period;

const MINUTE: u64 = 60_000_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The most periods in a chart. It lets 90 days be shown by day.
const PERIODS_MAX: u64 = 92;

const WIDTHS: [(u64, &str); 7] = [
    (MINUTE, "minute"),
    (5 * MINUTE, "5 minutes"),
    (15 * MINUTE, "15 minutes"),
    (HOUR, "hour"),
    (2 * HOUR, "2 hours"),
    (DAY, "day"),
    (7 * DAY, "week"),
];

const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// Consecutive periods in a time zone. Weeks start on Monday.
pub(in crate::web) struct Buckets {
    pub(in crate::web) periods: Vec<Period>,
    /// The length of a period in words, such as "per day".
    pub(in crate::web) note: String,
    /// The start of each period, in microseconds.
    starts: Vec<u64>,
}

impl Buckets {
    /// Returns the shortest periods of which few enough cover `first` to `last`.
    pub(in crate::web) fn covering(first: Micros, last: Micros, zone: &Zone) -> Self {
        let first = first.min(last);
        let wall_first = zone.wall_time(first);
        let wall_last = zone.wall_time(last).max(wall_first);
        let fixed = WIDTHS.into_iter().find_map(|(width, name)| {
            // 1 January 1970 was a Thursday.
            let elapsed = (wall_first.0 + 3 * DAY) % width;

            // Days follow the clocks when those change. Shorter periods keep their length.
            let (first, last) = if width < DAY {
                (first, last)
            } else {
                (wall_first, wall_last)
            };
            let start = first.0.checked_sub(elapsed)?;
            let count = (last.0 - start) / width + 1;
            (count <= PERIODS_MAX).then(|| Self::fixed(start, width, count, name, zone))
        });
        fixed.unwrap_or_else(|| {
            Self::months(month_number(wall_first), month_number(wall_last), zone)
        })
    }

    /// Returns the position of a time's period.
    pub(in crate::web) fn position(&self, time: u64) -> usize {
        self.starts
            .partition_point(|start| *start <= time)
            .saturating_sub(1)
    }

    /// Returns the start of each period, and that of the next unless it is the last.
    pub(in crate::web) fn bounds(&self) -> impl Iterator<Item = (Micros, Option<Micros>)> {
        let starts = || self.starts.iter().copied().map(Micros);
        starts().zip(starts().skip(1).map(Some).chain([None]))
    }

    /// Returns a length of time whose multiples never cross from one period into the next.
    pub(in crate::web) fn grain(&self) -> u64 {
        let fits = |width: &u64| self.starts.iter().all(|start| start.is_multiple_of(*width));
        [DAY, HOUR, 15 * MINUTE]
            .into_iter()
            .find(fits)
            .unwrap_or(MINUTE)
    }

    /// Returns `count` periods of `width` microseconds each. `name` is that width in words. For days
    /// and weeks, `start` is a wall time.
    fn fixed(start: u64, width: u64, count: u64, name: &str, zone: &Zone) -> Self {
        let instant = |index: u64| {
            let time = Micros(start + index * width);
            if width < DAY { time } else { zone.start(time) }
        };
        let period = |index: u64| {
            let time = zone.wall_time(instant(index));
            let text = time.to_string();
            let part = |range: std::ops::Range<usize>| text.get(range).unwrap_or_default();
            // The text is in RFC 3339, such as `2026-05-14T10:00:00Z`.
            let date = part(0..10);
            let clock = part(11..16);
            let day = part(8..10).trim_start_matches('0');
            let day = format!("{} {day}", month_name(month_number(time)));

            let (name, label) = match width {
                DAY.. => (date.to_owned(), day),
                _ if count * width > 2 * DAY => (format!("{date} {clock}"), day),
                _ => (format!("{date} {clock}"), clock.to_owned()),
            };
            Period { name, label }
        };

        Self {
            periods: (0..count).map(period).collect(),
            note: format!("per {name}"),
            starts: (0..count).map(|index| instant(index).0).collect(),
        }
    }

    /// Covers the months from `first` to `last`, which count from the year 0.
    fn months(first: u64, last: u64, zone: &Zone) -> Self {
        let (width, name) = match last - first {
            ..PERIODS_MAX => (1, "month"),
            months if months < 90 * 12 => (12, "year"),
            _ => (100 * 12, "century"),
        };

        let start = first - first % width;
        let period = |index: u64| {
            let month = start + index * width;
            Period {
                name: format!("{}-{:02}", month / 12, month % 12 + 1),
                label: format!("{} {}", month_name(month), month / 12),
            }
        };
        let periods: Vec<_> = (0..=(last - start) / width).map(period).collect();

        // A century can start before 1970.
        let start_of = |period: &Period| Micros::parse_typed(&format!("{}-01", period.name));
        let starts = periods
            .iter()
            .map(|period| start_of(period).map_or(0, |time| zone.start(time).0));
        Self {
            starts: starts.collect(),
            periods,
            note: format!("per {name}"),
        }
    }
}

/// Returns a period for each month from the first to the last of `names`, such as `2026-05`.
pub(in crate::web) fn every_month<'n>(names: impl Iterator<Item = &'n str>) -> Vec<Period> {
    let months: Vec<_> = names.filter_map(parse_month).collect();
    let (Some(first), Some(last)) = (months.iter().min(), months.iter().max()) else {
        return Vec::new();
    };

    let single = |month| Buckets::months(month, month, &Zone::default()).periods;
    (*first..=*last).flat_map(single).collect()
}

/// Returns the number of months since the year 0 of a date that starts with `YYYY-MM`.
fn parse_month(date: &str) -> Option<u64> {
    let mut parts = date.split('-');
    let year: u64 = parts.next()?.parse().ok()?;
    let month: u64 = parts.next()?.parse().ok()?;
    (year * 12 + month).checked_sub(1)
}

fn month_number(time: Micros) -> u64 {
    parse_month(&time.to_string()).unwrap_or_default()
}

fn month_name(month: u64) -> &'static str {
    usize::try_from(month % 12)
        .ok()
        .and_then(|index| MONTHS.get(index))
        .copied()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]

    use super::*;

    #[test]
    fn periods_follow_the_clocks_of_the_zone() {
        let zone = Zone::parse("America/Los_Angeles").unwrap();
        let covering = |first, last| {
            Buckets::covering(
                zone.parse_start(first).unwrap(),
                zone.parse_end(last).unwrap(),
                &zone,
            )
        };
        assert_eq!(covering("2026-11-01", "2026-11-01").periods.len(), 25);

        for (first, count) in [("2026-10-20", 22), ("2026-01-05", 45), ("2024-01-01", 35)] {
            let buckets = covering(first, "2026-11-10");
            assert_eq!(buckets.periods.len(), count);
            for (period, (start, _)) in buckets.periods.iter().zip(buckets.bounds()) {
                let start = zone.format(start);
                assert!(
                    start.starts_with(&period.name) && start.contains(" 00:00:00 "),
                    "{start}"
                );
            }
        }
    }
}
