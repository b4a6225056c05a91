//! The time range of a page, by when events occurred.

use anyhow::{Context as _, ensure};
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use candor_records::value::zone::Zone;
use candor_runtime::now;

use crate::monitoring::Selection;
use crate::replica::outline::Span;
use crate::sql::saved::time_bound;

const HOUR_MICROS: u64 = 3_600_000_000;

/// A range that ends now.
pub(crate) struct RangePreset {
    pub(crate) key: &'static str,
    pub(crate) label: &'static str,
    hours: Option<u64>,
}

const fn preset(key: &'static str, label: &'static str, hours: Option<u64>) -> RangePreset {
    RangePreset { key, label, hours }
}

/// Selects all time on a page that has another default.
pub(in crate::web) const ALL_TIME_KEY: &str = "all";

const ALL_TIME: RangePreset = preset("", "All time", None);

pub(crate) const PRESETS: [RangePreset; 7] = [
    preset("1h", "Last hour", Some(1)),
    preset("24h", "Last 24 hours", Some(24)),
    preset("7d", "Last 7 days", Some(7 * 24)),
    preset("30d", "Last 30 days", Some(30 * 24)),
    preset("90d", "Last 90 days", Some(90 * 24)),
    preset("365d", "Last 365 days", Some(365 * 24)),
    ALL_TIME,
];

/// A period with inclusive bounds. The default is all time, so that nothing is hidden unasked.
#[derive(Clone)]
pub(crate) struct Range {
    /// The value of the URL parameter `range`: a preset's key, or `FIRST..LAST`.
    pub(crate) key: String,
    pub(crate) label: String,
    pub(crate) since: Option<Micros>,
    pub(crate) until: Option<Micros>,
}

impl Default for Range {
    fn default() -> Self {
        Self::from_preset(&ALL_TIME)
    }
}

impl Range {
    /// Returns the range that a request's `since` and `until` select, or else its `range`.
    pub(in crate::web) fn requested(
        key: &str,
        since: &str,
        until: &str,
        zone: &Zone,
    ) -> anyhow::Result<Self> {
        if since.is_empty() && until.is_empty() {
            return Self::parse(key, zone);
        }
        Self::between(since, until, zone)
    }

    pub(in crate::web) fn parse(key: &str, zone: &Zone) -> anyhow::Result<Self> {
        if key == ALL_TIME_KEY {
            return Ok(Self::default());
        }
        if let Some((since, until)) = key.split_once("..") {
            return Self::between(since, until, zone);
        }

        PRESETS
            .iter()
            .find(|preset| preset.key == key)
            .map(Self::from_preset)
            .with_context(|| {
                let expected = "expected 1h, 24h, 7d, 30d, 90d, 365d or 2026-01-01..2026-03-31";
                format!("invalid `range` `{}`: {expected}", escaped(key))
            })
    }

    /// Parses two dates or times. An empty one is unlimited.
    fn between(since: &str, until: &str, zone: &Zone) -> anyhow::Result<Self> {
        let since = since.trim();
        let until = until.trim();
        let label = match (since, until) {
            ("", "") => return Ok(Self::default()),
            (since, "") => format!("Since {since}"),
            ("", until) => format!("Until {until}"),
            (since, until) => format!("{since} to {until}"),
        };

        let first = Micros::parse(&time_bound("since", &zoned_bound("since", since, zone))?)?;
        let last = Micros::parse(&time_bound("until", &zoned_bound("until", until, zone))?)?;
        ensure!(
            first <= last,
            "the time range {label} ends before it starts"
        );

        Ok(Self {
            key: format!("{since}..{until}"),
            label,
            since: (!since.is_empty()).then_some(first),
            until: (!until.is_empty()).then_some(last),
        })
    }

    fn from_preset(preset: &RangePreset) -> Self {
        let start = |hours: u64| Micros(now().0.saturating_sub(hours * HOUR_MICROS));
        Self {
            key: preset.key.to_owned(),
            label: preset.label.to_owned(),
            since: preset.hours.map(start),
            until: None,
        }
    }

    /// Returns the period of the same length that ends where this one starts.
    pub(in crate::web) fn previous(&self) -> Option<Self> {
        let since = self.since?.0;
        let length = (self.until.unwrap_or_else(now).0 + 1).checked_sub(since)?;
        Some(Self {
            since: Some(Micros(since.checked_sub(length.max(1))?)),
            until: Some(Micros(since - 1)),
            ..self.clone()
        })
    }

    /// Returns the key of the part of this range from `start` up to, but not including, `end`.
    pub(in crate::web) fn key_within(
        &self,
        start: Micros,
        end: Option<Micros>,
        zone: &Zone,
    ) -> String {
        let first = self.since.map_or(start, |since| since.max(start));
        let last = end
            .map(|end| Micros(end.0.saturating_sub(1)))
            .into_iter()
            .chain(self.until)
            .min();

        // A bound at the edge of a day is written as a date. The last microsecond is inclusive, so
        // it is one before midnight.
        let bound = |time: Option<Micros>, offset: u64| {
            let is_midnight = time.is_some_and(|time| {
                zone.wall_time(Micros(time.0 + offset))
                    .0
                    .is_multiple_of(24 * HOUR_MICROS)
            });
            if is_midnight {
                day(time, zone)
            } else {
                text(time)
            }
        };
        format!("{}..{}", bound(Some(first), 0), bound(last, 1))
    }

    /// Returns the values of `$since` and `$until` for a query.
    pub(in crate::web) fn bounds(&self) -> anyhow::Result<Vec<(String, String)>> {
        let bound = |(name, time): (&str, _)| Ok((name.to_owned(), time_bound(name, &text(time))?));
        [("since", self.since), ("until", self.until)]
            .into_iter()
            .map(bound)
            .collect()
    }

    /// Returns the same times as [`Self::bounds`].
    pub(in crate::web) fn period(&self) -> Span {
        Span {
            first: self.since.map_or(0, |since| since.0),
            last: self.until.map_or(u64::MAX, |until| until.0),
        }
    }

    pub(in crate::web) fn selection(&self, model: &str) -> Selection {
        Selection {
            model: model.to_owned(),
            since: text(self.since),
            until: text(self.until),
        }
    }

    /// Like [`Self::selection`], for figures by calendar month. Those are the same in every zone.
    pub(in crate::web) fn calendar_selection(&self, model: &str, zone: &Zone) -> Selection {
        Selection {
            model: model.to_owned(),
            since: text(self.since.map(|time| zone.wall_time(time))),
            until: text(self.until.map(|time| zone.wall_time(time))),
        }
    }

    pub(crate) fn first_day(&self, zone: &Zone) -> String {
        day(self.since, zone)
    }

    pub(crate) fn last_day(&self, zone: &Zone) -> String {
        day(self.until, zone)
    }
}

/// Adds the zone's time of day and offset to a date in the parameter `since` or `until`, unless it
/// means the same without them. Anything else is left for [`time_bound`] to judge.
pub(in crate::web) fn zoned_bound(name: &str, typed: &str, zone: &Zone) -> String {
    let times = match name {
        "since" => Micros::parse_typed(typed).map(|time| (time, zone.start(time))),
        "until" => Micros::parse_typed_end(typed).map(|time| (time, zone.end(time))),
        _ => return typed.to_owned(),
    };
    match times {
        Ok((in_utc, in_zone)) if in_utc != in_zone && !typed.contains(':') => zone.rfc3339(in_zone),
        _ => typed.to_owned(),
    }
}

fn text(time: Option<Micros>) -> String {
    time.map(|time| time.to_string()).unwrap_or_default()
}

fn day(time: Option<Micros>, zone: &Zone) -> String {
    time.map(|time| zone.day(time)).unwrap_or_default()
}
