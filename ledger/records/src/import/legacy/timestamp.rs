//! Parses timestamps in the formats that spreadsheets and programs commonly use.

use candor_ledger::time::Micros;

/// The order of day and month in a numeric date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DateOrder {
    /// 31/12/2026
    DayFirst,
    /// 12/31/2026
    MonthFirst,
}

/// Parses a timestamp, assuming UTC if it has no offset. Accepts ISO 8601 with `T` or a space,
/// `31.12.2026 23:59`, `12/31/2026 11:59 PM`, and Unix time in seconds or milliseconds.
///
/// # Errors
/// Returns a message if the timestamp is invalid or its date is ambiguous.
pub(crate) fn parse(text: &str, order: Option<DateOrder>) -> Result<Micros, String> {
    let text = text.trim();
    let invalid =
        || format!("invalid timestamp `{text}`: expected RFC 3339, such as 2026-05-14T10:00:00Z");
    if let Some(time) = parse_unix_time(text) {
        return Ok(time);
    }

    let (date, time) = match text.find(['T', 't', ' ']) {
        Some(at) => text.split_at(at),
        None => (text, ""),
    };
    let date = iso_date(date, order)?.ok_or_else(invalid)?;
    let time = time.trim_start_matches(['T', 't', ' ']).trim();
    let (clock, offset_min) = split_offset(time).ok_or_else(invalid)?;
    let clock = iso_clock(clock).ok_or_else(invalid)?;
    let micros = Micros::parse(&format!("{date}T{clock}Z")).map_err(|_| invalid())?;

    let offset = offset_min * 60_000_000;
    let utc = i64::try_from(micros.0)
        .ok()
        .and_then(|time| time.checked_sub(offset))
        .and_then(|time| u64::try_from(time).ok());
    utc.map(Micros).ok_or_else(invalid)
}

/// Parses Unix time: 1767225599, 1767225599.25 or 1767225599250.
fn parse_unix_time(text: &str) -> Option<Micros> {
    let (integer, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(integer) || !digits(fraction) {
        return None;
    }

    let number: u64 = integer.parse().ok()?;
    match integer.len() {
        9 | 10 => {
            let fraction: String = fraction.chars().chain("000000".chars()).take(6).collect();
            let micros: u64 = fraction.parse().ok()?;
            Some(Micros(number * 1_000_000 + micros))
        }
        12 | 13 if fraction.is_empty() => Some(Micros(number * 1_000)),
        _ => None,
    }
}

/// Normalizes a date to `yyyy-mm-dd`. Returns `None` if it is no date, and fails if it is
/// ambiguous.
fn iso_date(text: &str, order: Option<DateOrder>) -> Result<Option<String>, String> {
    let parts = |separator| {
        let parts: Vec<&str> = text.split(separator).collect();
        let numbers: Option<Vec<u32>> = parts.iter().map(|part| part.parse().ok()).collect();
        numbers.filter(|numbers| numbers.len() == 3)
    };
    let date = |year: u32, month: u32, day: u32| {
        let year = if year < 100 { year + 2_000 } else { year };
        Some(format!("{year:04}-{month:02}-{day:02}"))
    };

    if let Some([year, month, day]) = parts('-').as_deref() {
        return Ok(date(*year, *month, *day));
    }

    if let Some([day, month, year]) = parts('.').as_deref() {
        return Ok(date(*year, *month, *day));
    }

    let parts = parts('/');
    let Some(&[first, second, third]) = parts.as_deref() else {
        return Ok(None);
    };
    if first > 31 {
        return Ok(date(first, second, third));
    }

    match order {
        Some(DateOrder::DayFirst) => Ok(date(third, second, first)),
        Some(DateOrder::MonthFirst) => Ok(date(third, first, second)),
        None if first == second => Ok(date(third, first, second)),
        None => Err(format!(
            "ambiguous date `{text}`: pass `--dates day-first` or `--dates month-first`"
        )),
    }
}

/// Normalizes `23:59`, `23:59:59,25` or `11:59 PM` to `hh:mm:ss.ffffff`.
fn iso_clock(text: &str) -> Option<String> {
    if text.is_empty() {
        return Some("00:00:00.000000".to_owned());
    }

    let upper = text.to_ascii_uppercase();
    let (clock, half_day_hours) = match upper.strip_suffix("PM") {
        Some(clock) => (clock.trim(), Some(12)),
        None => match upper.strip_suffix("AM") {
            Some(clock) => (clock.trim(), Some(0)),
            None => (upper.as_str(), None),
        },
    };

    let mut parts = clock.splitn(3, ':');
    let mut hour: u32 = parts.next()?.parse().ok()?;
    let minute: u32 = parts.next()?.parse().ok()?;
    let seconds = parts.next().unwrap_or("0").replace(',', ".");
    let (second, fraction) = seconds.split_once('.').unwrap_or((&seconds, ""));
    let second: u32 = second.parse().ok()?;

    if let Some(half_day_hours) = half_day_hours {
        hour = hour % 12 + half_day_hours;
    }
    let fraction: String = fraction.chars().chain("000000".chars()).take(6).collect();
    Some(format!("{hour:02}:{minute:02}:{second:02}.{fraction}"))
}

/// Splits a time of day from its UTC offset, which is returned in minutes.
fn split_offset(text: &str) -> Option<(&str, i64)> {
    if let Some(clock) = text.strip_suffix(['Z', 'z']) {
        return Some((clock.trim_end(), 0));
    }
    let Some(at) = text.rfind(['+', '-']) else {
        return Some((text, 0));
    };

    let (clock, offset) = text.split_at(at);
    let digits: String = offset.chars().filter(char::is_ascii_digit).collect();
    let (hours, minutes) = digits.split_at_checked(2).unwrap_or((&digits, ""));
    let minutes = if minutes.is_empty() { "0" } else { minutes };
    let offset_min = hours.parse::<i64>().ok()? * 60 + minutes.parse::<i64>().ok()?;
    let sign = if offset.starts_with('-') { -1 } else { 1 };
    Some((clock.trim_end(), sign * offset_min))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn all_supported_formats_give_the_same_time() {
        let moment = Micros::parse("2026-03-31T14:05:00.000000Z").unwrap();
        for text in [
            "2026-03-31T14:05:00Z",
            "2026-03-31 14:05",
            "2026-03-31t16:05:00.000+02:00",
            "2026-03-31 09:05:00 -0500",
            "31.03.2026 14:05",
            "31.3.26 14:05:00",
            "31/03/2026 2:05 PM",
            "1774965900",
            "1774965900000",
        ] {
            assert_eq!(parse(text, Some(DateOrder::DayFirst)), Ok(moment), "{text}");
        }

        assert_eq!(
            parse("3/31/2026 14:05", Some(DateOrder::MonthFirst)),
            Ok(moment)
        );
        for text in [
            "",
            "yesterday",
            "2026-02-30",
            "31.03.2026 25:00",
            "12:30",
            "7",
        ] {
            assert!(parse(text, None).is_err(), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_date_needs_its_order() {
        assert!(parse("01/02/2026", None).unwrap_err().contains("--dates"));
    }
}
