//! Reads timestamps as programs and spreadsheets write them.

use candor_ledger::time::Micros;
use jiff::civil::{Date, Time};
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::value::number::{self, is_digits};

/// The order of day, month and year in a date such as `05-03-26`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum DateOrder {
    /// 31/12/2026
    DayFirst,
    /// 12/31/2026
    MonthFirst,
    /// 26-12-31
    YearFirst,
}

pub(crate) const ALL_ORDERS: [DateOrder; 3] = [
    DateOrder::DayFirst,
    DateOrder::MonthFirst,
    DateOrder::YearFirst,
];

/// Settings for timestamps that do not carry them.
pub(crate) struct Clock {
    pub(crate) zone: TimeZone,
    /// A two-digit year is never read as later than this one.
    pub(crate) this_year: i16,
}

/// A timestamp that was read.
pub(crate) struct ParsedTime {
    pub(crate) time: Micros,
    /// The text had no offset, so [`Clock::zone`] was used.
    pub(crate) is_local: bool,
}

/// A timestamp whose date and zone are not resolved yet.
struct TimestampParts<'t> {
    /// Every date that the text can mean.
    dates: Vec<Date>,
    time: Time,
    /// Empty if the text has no zone.
    zone: &'t str,
}

impl TimestampParts<'_> {
    fn without_zone(local: jiff::civil::DateTime) -> Self {
        Self {
            dates: vec![local.date()],
            time: local.time(),
            zone: "",
        }
    }
}

impl Clock {
    pub(crate) fn new(zone: TimeZone) -> Self {
        let this_year = TimeZone::UTC.to_datetime(Timestamp::now()).year();
        Self { zone, this_year }
    }

    /// Reads a timestamp. It is an error if `orders` allows two different dates.
    pub(crate) fn read(
        &self,
        text: &str,
        orders: &[DateOrder],
        unit: Option<&str>,
    ) -> Result<ParsedTime, String> {
        // Unix time and RFC 3339 name an instant, so neither is a local time.
        if let Some(time) = parse_unix_time(text, unit) {
            return to_parsed_time(time, false);
        }
        if !is_digits(text)
            && let Ok(time) = text.parse()
        {
            return to_parsed_time(time, false);
        }

        let invalid = || match number::normalize(text, 0) {
            Some(_) => {
                "is a number of unknown unit: pass `--unit occurred=s`, `ms`, `us`, `ns` or `excel`"
                    .to_owned()
            }
            None if self.parse_parts(text, &ALL_ORDERS).is_some() => {
                "is not a timestamp in the order that `--dates` or the other rows give".to_owned()
            }
            None => {
                "is not a timestamp: expected RFC 3339, such as 2026-05-14T10:00:00Z".to_owned()
            }
        };

        let local = match unit {
            Some("excel") => from_excel(text).map(TimestampParts::without_zone),
            _ => None,
        };
        let TimestampParts { dates, time, zone } = local
            .or_else(|| self.parse_parts(text, orders))
            .ok_or_else(invalid)?;
        let [date] = dates.as_slice() else {
            return Err(
                "is an ambiguous date: pass `--dates day-first`, `month-first` or `year-first`"
                    .to_owned(),
            );
        };

        let local = date.to_datetime(time);
        let named = parse_zone(zone);
        let zoned = named
            .as_ref()
            .unwrap_or(&self.zone)
            .to_ambiguous_timestamp(local);
        let time = zoned.unambiguous().map_err(|_| {
            "is skipped or repeated by daylight saving time: add an offset, or pass one as `--timezone`"
        })?;

        // `CST` and `IST` each name several zones, so an abbreviation needs `--timezone` to confirm it.
        if named.is_none()
            && !zone.is_empty()
            && self.zone.to_offset_info(time).abbreviation() != zone
        {
            return Err(
                "has an unknown time zone: pass the matching `--timezone`, such as Europe/Berlin"
                    .to_owned(),
            );
        }
        to_parsed_time(time, zone.is_empty())
    }

    /// Returns the orders in which the text is a valid date, or `None` if it needs no order.
    pub(crate) fn valid_orders(&self, text: &str) -> Option<Vec<DateOrder>> {
        let (date, _, _) = split(text);
        let [first, ..] = numeric_parts(date)?;
        if first.len() > 2 {
            return None;
        }

        let valid: Vec<_> = ALL_ORDERS
            .into_iter()
            .filter(|order| self.parse_date(date, *order).is_some())
            .collect();
        (!valid.is_empty()).then_some(valid)
    }

    fn parse_parts<'t>(&self, text: &'t str, orders: &[DateOrder]) -> Option<TimestampParts<'t>> {
        if is_digits(text) {
            // The compact form has a date, optionally with minutes or with seconds.
            let time = jiff::civil::DateTime::strptime("%Y%m%d%H%M%S", format!("{text:0<14}")).ok();
            let time =
                time.filter(|time| matches!(text.len(), 8 | 12 | 14) && time.year() < 2100)?;
            return Some(TimestampParts::without_zone(time));
        }

        let (date, clock, zone) = split(text);
        let mut dates: Vec<Date> = orders
            .iter()
            .filter_map(|order| self.parse_date(date, *order))
            .collect();
        dates.dedup();
        if dates.is_empty() {
            return None;
        }
        Some(TimestampParts {
            dates,
            time: parse_clock(clock)?,
            zone,
        })
    }

    fn parse_date(&self, text: &str, order: DateOrder) -> Option<Date> {
        let Some([first, second, third]) = numeric_parts(text) else {
            return self.date_with_month_name(text);
        };

        let (year, month, day) = match order {
            _ if first.len() == 4 => (first, second, third),
            DateOrder::DayFirst => (third, second, first),
            // Dotted dates are day-first wherever they are common.
            DateOrder::MonthFirst if !text.contains('.') => (third, first, second),
            DateOrder::YearFirst if text.contains('-') && third.len() == 2 => {
                (first, second, third)
            }
            DateOrder::MonthFirst | DateOrder::YearFirst => return None,
        };
        Date::new(
            self.parse_year(year)?,
            month.parse().ok()?,
            day.parse().ok()?,
        )
        .ok()
    }

    /// Reads `4 March 2026`, `Mar 4, 2026`, `04-Mar-26` or `Wed, 04 Mar 2026`.
    fn date_with_month_name(&self, text: &str) -> Option<Date> {
        let words: Vec<&str> = text
            .split([' ', ',', '-', '/', '.'])
            .filter(|word| !word.is_empty())
            .collect();
        let (month, day, year) = match words.as_slice() {
            [day, month, year] | [_, day, month, year] if is_digits(day) => (month, day, year),
            [month, day, year] | [_, month, day, year] => (month, day, year),
            _ => return None,
        };

        let text = format!("{} {month} {day}", self.parse_year(year)?);
        ["%Y %b %d", "%Y %B %d"]
            .iter()
            .find_map(|format| Date::strptime(format, &text).ok())
    }

    fn parse_year(&self, text: &str) -> Option<i16> {
        let year: i16 = text.parse().ok()?;
        let year = match text.len() {
            2 if 2000 + year <= self.this_year => 2000 + year,
            2 => 1900 + year,
            4 => year,
            _ => return None,
        };
        (year >= 1970).then_some(year)
    }
}

/// Parses an unambiguous timestamp. Without an offset, it is UTC.
///
/// # Errors
/// Says why the text is not such a timestamp.
pub fn parse_timestamp(text: &str) -> Result<Micros, String> {
    let parsed = Clock::new(TimeZone::UTC).read(text.trim(), &ALL_ORDERS, None);
    let expected = "expected RFC 3339, such as 2026-05-14 or 2026-05-14T10:00:00Z";
    let invalid = |_| {
        format!(
            "invalid timestamp `{}`: {expected}",
            candor_ledger::escape::escaped(text)
        )
    };
    parsed.map(|parsed| parsed.time).map_err(invalid)
}

/// Parses the inclusive end of a period like [`parse_timestamp`]. A date includes that whole day.
///
/// # Errors
/// Says why the text is not a timestamp.
pub fn parse_period_end(text: &str) -> Result<Micros, String> {
    const DAY_MICROS: u64 = 86_400_000_000;

    let is_date = !text.contains(':') && text.contains(['-', '/']);
    let rest_of_day = if is_date { DAY_MICROS - 1 } else { 0 };
    Ok(Micros(parse_timestamp(text)?.0 + rest_of_day))
}

/// Parses `UTC`, `+5:30`, `GMT+2` or `Europe/Berlin`.
pub(crate) fn parse_zone(text: &str) -> Option<TimeZone> {
    let text = text.trim_matches(['[', ']', '(', ')']);
    let offset = ["UTC", "GMT", "utc", "Z", "z"]
        .iter()
        .find_map(|name| text.strip_prefix(name));
    if offset == Some("") {
        return Some(TimeZone::UTC);
    }
    if text.contains('/') {
        return TimeZone::get(text).ok();
    }

    // Go prints `+0100 CET`.
    let (sign, digits) = offset
        .unwrap_or(text)
        .split(' ')
        .next()?
        .split_at_checked(1)?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() > 2 => digits.split_at_checked(digits.len() - 2)?,
        None => (digits, "0"),
    };

    let hours: u8 = hours.parse().ok()?;
    let minutes: u8 = minutes.parse().ok()?;
    let seconds = i32::from(hours) * 3_600 + i32::from(minutes) * 60;
    let seconds = match sign {
        _ if hours > 14 || minutes > 59 => return None,
        "+" => seconds,
        "-" => -seconds,
        _ => return None,
    };
    Offset::from_seconds(seconds).ok().map(TimeZone::fixed)
}

/// Whether the text is a time of day without a date.
pub(crate) fn is_time_of_day(text: &str) -> bool {
    let (date, clock, _) = split(text);
    date.is_empty() && !clock.is_empty()
}

/// Splits a text into date, time of day and zone. The first colon marks the time of day.
fn split(text: &str) -> (&str, &str, &str) {
    let Some((head, _)) = text.split_once(':') else {
        return (text, "", "");
    };

    let date = head.trim_end_matches(|char: char| char.is_ascii_digit());
    let rest = text.get(date.len()..).unwrap_or_default();
    let zone = rest
        .trim_start_matches(|char: char| char.is_ascii_digit() || ":.,".contains(char))
        .trim_start();
    let zone = match zone.split_at_checked(2) {
        Some((meridiem, zone))
            if ["am", "pm"].contains(&meridiem.to_lowercase().as_str())
                && !zone.starts_with(char::is_alphabetic) =>
        {
            zone
        }
        _ => zone,
    };
    let clock = rest.get(..rest.len() - zone.len()).unwrap_or_default();
    (
        date.trim_end_matches(['T', 't', ' ', ',']),
        clock.trim(),
        zone.trim(),
    )
}

fn numeric_parts(date: &str) -> Option<[&str; 3]> {
    let parts: Vec<&str> = date.split(['-', '/', '.']).map(str::trim).collect();
    <[&str; 3]>::try_from(parts)
        .ok()
        .filter(|parts| parts.iter().all(|part| is_digits(part)))
}

fn parse_clock(text: &str) -> Option<Time> {
    if text.is_empty() {
        return Some(Time::midnight());
    }
    let text = text.replace(char::is_whitespace, "").replace(',', ".");
    ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%.f%p", "%I:%M%p"]
        .iter()
        .find_map(|format| Time::strptime(format, &text).ok())
}

/// Reads Unix time. Without a unit, the number of digits decides.
fn parse_unix_time(text: &str, unit: Option<&str>) -> Option<Timestamp> {
    let text = text.replace(',', ".");
    let digits = number::normalize(&text, 0)?.split('.').next()?.len();
    // The power of ten that converts the unit to microseconds.
    let shift = match (unit, digits) {
        (Some("s"), _) | (None, 9 | 10) => 6,
        (Some("ms"), _) | (None, 13) => 3,
        (Some("us"), _) | (None, 16) => 0,
        (Some("ns"), _) | (None, 19) => -3,
        _ => return None,
    };

    // A spreadsheet's `1.77E+09` has lost the time.
    if text.contains('E') && text.len() < 15 {
        return None;
    }
    let micros = number::normalize(&text, shift)?
        .split('.')
        .next()?
        .parse()
        .ok()?;
    Timestamp::from_microsecond(micros).ok()
}

/// Reads a spreadsheet's serial date: days since 1899-12-30, rounded to the second.
fn from_excel(text: &str) -> Option<jiff::civil::DateTime> {
    let days: f64 = text.replace(',', ".").parse().ok()?;
    let elapsed = SignedDuration::try_from_secs_f64((days * 86_400.0).round()).ok()?;
    jiff::civil::date(1899, 12, 30)
        .at(0, 0, 0, 0)
        .checked_add(elapsed)
        .ok()
}

fn to_parsed_time(time: Timestamp, is_local: bool) -> Result<ParsedTime, String> {
    let micros = u64::try_from(time.as_microsecond()).map_err(|_| "is before 1970")?;
    Ok(ParsedTime {
        time: Micros(micros),
        is_local,
    })
}

/// Whether a text has the form that the schemas demand of a time.
pub(crate) fn is_utc_time(text: &str) -> bool {
    let Some(local) = text.strip_suffix('Z') else {
        return false;
    };
    let (seconds, fraction) = local.split_once('.').unwrap_or((local, "0"));
    let shape = seconds
        .bytes()
        .map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    shape.eq(*b"0000-00-00T00:00:00") && is_digits(fraction)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, zone: &str) -> Result<String, String> {
        let clock = Clock {
            zone: parse_zone(zone).ok_or("zone")?,
            this_year: 2026,
        };
        let time = clock.read(text, &ALL_ORDERS, None)?.time;
        Ok(time.to_string().replace(".000000Z", ""))
    }

    #[test]
    fn common_spellings_give_the_same_instant() {
        for text in [
            "2026-03-14T10:15:00Z",
            "2026-03-14 10:15:00 UTC",
            "2026-03-14 15:45 +5:30",
            "2026-03-14 11:15:00 +0100 CET",
            "2026-03-14 05:15:00-05",
            "2026/3/14 12:15 GMT+2",
            "14.03.26 10:15",
            "3/14/2026, 10:15:00\u{202f}AM",
            "14-Mar-26 10:15",
            "March 14, 2026 10:15 am",
            "Sat, 14 Mar 2026 10:15:00 GMT",
            "2026-03-14 06:15 America/New_York",
            "20260314101500",
            "1773483300",
            "1773483300000.0",
            "1773483300000000000",
        ] {
            assert_eq!(
                read(text, "UTC").as_deref(),
                Ok("2026-03-14T10:15:00"),
                "{text}"
            );
        }

        assert_eq!(
            read("31.12.99", "UTC").as_deref(),
            Ok("1999-12-31T00:00:00")
        );
        let summer = read("2026-07-01 12:00 CEST", "Europe/Berlin");
        assert_eq!(summer.as_deref(), Ok("2026-07-01T10:00:00"));
    }

    #[test]
    fn an_ambiguous_timestamp_names_the_option_that_settles_it() {
        for (text, option) in [
            ("01/02/2026", "--dates"),
            ("15-03-26", "--dates"),
            ("46095.5", "--unit"),
            ("1.77E+09", "--unit"),
            ("2026-03-14 10:15 CST", "--timezone"),
            ("2026-10-25 02:30", "--timezone"),
        ] {
            let result = read(text, "Europe/Berlin");
            assert!(
                result.as_ref().is_err_and(|error| error.contains(option)),
                "{text}: {result:?}"
            );
        }
    }
}
