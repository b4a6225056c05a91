//! A reader's time zone, in which times are shown and chosen. Stored times are always UTC.
//!
//! A *wall time* is what the zone's clocks show, held as the [`Micros`] that reads the same in UTC.

use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use crate::value::time::{ALL_ORDERS, Clock, parse_period_end, parse_timestamp, parse_zone};

/// A time zone with its rules for daylight saving time. The default is UTC.
#[derive(Clone, Debug)]
pub struct Zone(TimeZone);

impl Default for Zone {
    fn default() -> Self {
        Self(TimeZone::UTC)
    }
}

impl Zone {
    /// Parses a name or an offset, as a user types it.
    ///
    /// # Errors
    /// Says which forms are known.
    pub fn parse(text: &str) -> Result<Self, String> {
        let zone = parse_zone(text).map(Self).or_else(|| Self::named(text));
        zone.ok_or_else(|| {
            let text = escaped(text);
            format!("unknown time zone `{text}`: expected UTC, Europe/Berlin or +05:30")
        })
    }

    /// Returns the zone with this IANA name.
    pub fn named(name: &str) -> Option<Self> {
        TimeZone::get(name).ok().map(Self)
    }

    /// Parses a value of `$TZ`, in which `GMT+2` lies west of Greenwich.
    pub fn from_variable(value: &str) -> Option<Self> {
        let name = value.trim_start_matches(':').rsplit("zoneinfo/").next()?;
        Self::named(name).or_else(|| TimeZone::posix(value).ok().map(Self))
    }

    /// Lists the IANA names in order.
    pub fn names() -> Vec<String> {
        let names = jiff::tz::db().available().map(|name| name.to_string());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }

    /// Returns the IANA name, if the zone has one.
    pub fn name(&self) -> Option<&str> {
        self.0.iana_name()
    }

    /// Returns the wall time of an instant.
    pub fn wall_time(&self, time: Micros) -> Micros {
        shift(time, self.0.to_offset(timestamp(time)))
    }

    /// Returns the instant at which a period starts. Of a repeated wall time, that is the first.
    pub fn start(&self, wall_time: Micros) -> Micros {
        let (before, _) = self.offsets_around(wall_time);
        shift(wall_time, -before)
    }

    /// Returns the instant at which a period ends. Of a repeated wall time, that is the second.
    pub fn end(&self, wall_time: Micros) -> Micros {
        let (_, after) = self.offsets_around(wall_time);
        shift(wall_time, -after)
    }

    /// Like [`parse_timestamp`], in this zone unless the text has an offset.
    ///
    /// # Errors
    /// Says why the text is not a timestamp.
    pub fn parse_start(&self, text: &str) -> Result<Micros, String> {
        let time = parse_timestamp(text)?;
        Ok(if is_wall_time(text) {
            self.start(time)
        } else {
            time
        })
    }

    /// Like [`parse_period_end`], in this zone unless the text has an offset.
    ///
    /// # Errors
    /// Says why the text is not a timestamp.
    pub fn parse_end(&self, text: &str) -> Result<Micros, String> {
        let time = parse_period_end(text)?;
        Ok(if is_wall_time(text) {
            self.end(time)
        } else {
            time
        })
    }

    /// Formats a time such as `2026-04-28 18:30:00 PDT`.
    pub fn format(&self, time: Micros) -> String {
        let time = timestamp(time);
        let clock = self.0.to_datetime(time).strftime("%Y-%m-%d %H:%M:%S");
        format!("{clock} {}", self.0.to_offset_info(time).abbreviation())
    }

    /// Formats the day of a time, such as `2026-04-28`.
    pub fn day(&self, time: Micros) -> String {
        self.0.to_datetime(timestamp(time)).date().to_string()
    }

    /// Formats a time such as `2026-04-28T18:30:00-07:00`, with a fraction if it has one.
    pub fn rfc3339(&self, time: Micros) -> String {
        let time = timestamp(time);
        match self.0.to_offset(time) {
            Offset::UTC => time.to_string(),
            offset => time.display_with_offset(offset).to_string(),
        }
    }

    /// Returns two different offsets only where the clocks skip or repeat the wall time.
    fn offsets_around(&self, wall_time: Micros) -> (Offset, Offset) {
        let civil = TimeZone::UTC.to_datetime(timestamp(wall_time));
        match self.0.to_ambiguous_timestamp(civil).offset() {
            AmbiguousOffset::Unambiguous { offset } => (offset, offset),
            AmbiguousOffset::Gap { before, after } | AmbiguousOffset::Fold { before, after } => {
                (before, after)
            }
        }
    }
}

fn is_wall_time(text: &str) -> bool {
    let parsed = Clock::new(TimeZone::UTC).read(text.trim(), &ALL_ORDERS, None);
    parsed.is_ok_and(|parsed| parsed.is_local)
}

fn timestamp(time: Micros) -> Timestamp {
    let micros = i64::try_from(time.0).unwrap_or(i64::MAX);
    Timestamp::from_microsecond(micros).unwrap_or(Timestamp::MAX)
}

fn shift(time: Micros, offset: Offset) -> Micros {
    let micros = i64::from(offset.seconds()) * 1_000_000;
    Micros(time.0.saturating_add_signed(micros))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]

    use super::*;

    #[test]
    fn the_days_of_a_year_neither_overlap_nor_leave_a_gap() {
        // Santiago and Havana change their clocks at midnight, and Lord Howe by half an hour.
        for name in [
            "America/Los_Angeles",
            "America/Santiago",
            "America/Havana",
            "America/Nuuk",
            "Australia/Lord_Howe",
            "Asia/Kathmandu",
        ] {
            let zone = Zone::parse(name).unwrap();
            let mut start = zone.parse_start("2026-01-01").unwrap();
            for _ in 0..365 {
                let day = zone.day(start);
                let end = zone.parse_end(&day).unwrap();
                assert_eq!(zone.parse_start(&day), Ok(start), "{name} {day}");
                assert_eq!(zone.day(end), day, "{name}");
                start = Micros(end.0 + 1);
            }
            assert_eq!(zone.day(start), "2027-01-01", "{name}");
        }
    }

    #[test]
    fn a_period_covers_both_instants_of_a_repeated_time_and_an_offset_wins() {
        let zone = Zone::parse("America/Los_Angeles").unwrap();
        let start = |text| zone.format(zone.parse_start(text).unwrap());
        let end = |text| zone.rfc3339(zone.parse_end(text).unwrap());

        assert_eq!(start("2026-11-01 01:30"), "2026-11-01 01:30:00 PDT");
        assert_eq!(end("2026-11-01 01:30"), "2026-11-01T01:30:00-08:00");
        assert_eq!(start("2026-04-29T01:30:00Z"), "2026-04-28 18:30:00 PDT");
    }
}
