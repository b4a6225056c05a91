//! Ledger time: microseconds with one canonical text form.

use core::fmt;

/// Microseconds since 1970-01-01T00:00:00Z, leap seconds not counted.
///
/// Text form: `YYYY-MM-DDThh:mm:ss.ffffffZ`, always 27 characters; years 1970 to 9999.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Micros(pub u64);

/// An error from parsing a time; holds the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a time of the form YYYY-MM-DDThh:mm:ss.ffffffZ")]
pub struct TimeError(pub String);

impl Micros {
    /// The latest time that the text form can represent: the end of the year 9999.
    pub const MAX: Self = Self(253_402_300_799_999_999);

    /// From milliseconds since the epoch, saturating at [`Micros::MAX`].
    pub fn from_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000)).min(Self::MAX)
    }

    /// Whole milliseconds since the epoch.
    pub fn as_millis(self) -> u64 {
        self.0 / 1_000
    }

    /// Whole seconds since the epoch, as in a cosignature's time.
    pub fn as_seconds(self) -> u64 {
        self.0 / 1_000_000
    }

    /// This time plus a duration, saturating at [`Micros::MAX`].
    #[must_use]
    pub fn plus_millis(self, millis: u64) -> Self {
        Self(self.0.saturating_add(millis.saturating_mul(1_000))).min(Self::MAX)
    }

    /// Parses the canonical text form.
    ///
    /// # Errors
    /// [`TimeError`] for any other text, including dates that do not exist.
    pub fn parse(text: &str) -> Result<Self, TimeError> {
        let micros = parse_fields(text).ok_or_else(|| TimeError(text.to_owned()))?;
        Ok(Self(micros))
    }

    /// Parses user input such as `2026-05-14T10:00:00Z` or `2026-05-14 12:00+02:00`, with up to six
    /// fractional digits. A date alone means the start of that day in UTC.
    ///
    /// # Errors
    /// [`TimeError`] for any other text, such as a time without an offset.
    pub fn parse_typed(text: &str) -> Result<Self, TimeError> {
        read_typed(text.trim()).ok_or_else(|| TimeError(text.to_owned()))
    }

    /// Like [`Micros::parse_typed`], for the end of a range: a date means the last microsecond of
    /// that day.
    ///
    /// # Errors
    /// The same as [`Micros::parse_typed`].
    pub fn parse_typed_end(text: &str) -> Result<Self, TimeError> {
        let start = Self::parse_typed(text)?;
        Ok(if text.contains(':') {
            start
        } else {
            Self(start.0 + DAY_MICROS - 1)
        })
    }

    /// The text form.
    pub(crate) fn to_ascii(self) -> [u8; 27] {
        let micros = self.0.min(Self::MAX.0);
        let seconds = micros / 1_000_000;
        let (year, month, day) = civil_from_days(seconds / 86_400);
        let second_of_day = seconds % 86_400;

        // Every entry has a time, and `write!` takes several times as long.
        let mut text = *b"0000-00-00T00:00:00.000000Z";
        #[rustfmt::skip]
        let [
            y0, y1, y2, y3, _, m0, m1, _, d0, d1, _,
            h0, h1, _, i0, i1, _, s0, s1, _, u0, u1, u2, u3, u4, u5, _,
        ] = &mut text;
        write_digits([y0, y1, y2, y3], year);
        write_digits([m0, m1], month);
        write_digits([d0, d1], day);
        write_digits([h0, h1], second_of_day / 3_600);
        write_digits([i0, i1], second_of_day / 60 % 60);
        write_digits([s0, s1], second_of_day % 60);
        write_digits([u0, u1, u2, u3, u4, u5], micros % 1_000_000);
        text
    }
}

/// The number of fractional digits in ledger time.
const FRACTION_DIGITS: usize = 6;
const DAY_MICROS: u64 = 86_400 * 1_000_000;

impl fmt::Display for Micros {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.to_ascii();
        f.write_str(core::str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

/// Writes a number's digits into places that are initialized to `0`.
fn write_digits<const N: usize>(places: [&mut u8; N], mut number: u64) {
    for place in places.into_iter().rev() {
        *place += u8::try_from(number % 10).unwrap_or_default();
        number /= 10;
    }
}

fn read_typed(text: &str) -> Option<Micros> {
    let Some((day, time)) = text.split_once(['T', 't', ' ']) else {
        return Micros::parse(&format!("{text}T00:00:00.000000Z")).ok();
    };

    let (time, offset) = time.split_at(time.find(['Z', 'z', '+', '-'])?);
    let east = !offset.starts_with('-');
    let offset = match offset {
        "Z" | "z" => 0,
        _ => offset_micros(offset.get(1..)?)?,
    };

    let (clock, fraction) = time
        .trim_end()
        .split_once('.')
        .unwrap_or((time.trim_end(), "0"));
    let seconds = if clock.len() == "10:00".len() {
        ":00"
    } else {
        ""
    };
    let local = format!("{day}T{clock}{seconds}.{fraction:0<FRACTION_DIGITS$}Z");
    let Micros(local) = Micros::parse(&local).ok()?;

    let utc = if east {
        local.checked_sub(offset)
    } else {
        local.checked_add(offset)
    };
    utc.map(Micros).filter(|time| *time <= Micros::MAX)
}

/// Parses an offset of less than a day: `hh:mm`, `hhmm` or `hh`.
fn offset_micros(text: &str) -> Option<u64> {
    let digits = text.replacen(':', "", 1);
    let (hours, minutes) = digits.split_at_checked(2)?;
    let minutes = if minutes.is_empty() { "00" } else { minutes };
    if minutes.len() != 2 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let hours: u64 = hours.parse().ok()?;
    let minutes: u64 = minutes.parse().ok()?;
    (hours < 24 && minutes < 60).then_some((hours * 60 + minutes) * 60_000_000)
}

fn parse_fields(text: &str) -> Option<u64> {
    let shape = b"dddd-dd-ddTdd:dd:dd.ddddddZ";
    let fits = |(byte, shape): (u8, &u8)| match *shape {
        b'd' => byte.is_ascii_digit(),
        fixed => byte == fixed,
    };
    if text.len() != shape.len() || !text.bytes().zip(shape).all(fits) {
        return None;
    }

    let number = |from: usize, len: usize| {
        let digits = text.bytes().skip(from).take(len);
        digits.fold(0, |number, digit| number * 10 + u64::from(digit - b'0'))
    };
    let date = (number(0, 4), number(5, 2), number(8, 2));
    let hours = number(11, 2);
    let minutes = number(14, 2);
    let seconds = number(17, 2);
    let days = days_from_civil(date.0, date.1, date.2)?;

    // The round trip rejects June 31 and every other date that does not exist.
    let exists = civil_from_days(days) == date && hours < 24 && minutes < 60 && seconds < 60;
    let second_of_day = hours * 3_600 + minutes * 60 + seconds;
    exists.then_some((days * 86_400 + second_of_day) * 1_000_000 + number(20, FRACTION_DIGITS))
}

/// Days since 1970-01-01 of a proleptic Gregorian date; months count from March so that the leap
/// day comes last, and 719,468 is the day number of 1970-01-01 counted from 0000-03-01.
fn days_from_civil(year: u64, month: u64, day: u64) -> Option<u64> {
    if !(1970..=9999).contains(&year) || !(1..=12).contains(&month) || !(1..=31).contains(&day) {
        return None;
    }

    let year = if month <= 2 { year - 1 } else { year };
    // An era is the calendar's cycle of 400 years, or 146,097 days. From March on, the lengths of
    // the months repeat every 5 months, or 153 days.
    let era = year / 400;
    let year_of_era = year % 400;
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    (era * 146_097 + day_of_era).checked_sub(719_468)
}

/// The inverse of [`days_from_civil`].
fn civil_from_days(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468;
    let era = days / 146_097;
    let day_of_era = days % 146_097;
    let year_of_era =
        (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);

    let from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * from_march + 2) / 5 + 1;
    let month = if from_march < 10 {
        from_march + 3
    } else {
        from_march - 9
    };

    // January and February end the year that began in March.
    let march_year = year_of_era + era * 400;
    let year = if month <= 2 {
        march_year + 1
    } else {
        march_year
    };
    (year, month, day)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn known_instants_have_their_canonical_form() {
        // Seconds from `date -u -d ... +%s`.
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00.000000Z"),
            (951_782_400, "2000-02-29T00:00:00.000000Z"),
            (1_747_216_861, "2025-05-14T10:01:01.000000Z"),
            (4_107_542_400, "2100-03-01T00:00:00.000000Z"),
            (253_402_300_799, "9999-12-31T23:59:59.000000Z"),
        ] {
            assert_eq!(Micros(seconds * 1_000_000).to_string(), text);
            assert_eq!(Micros::parse(text).unwrap(), Micros(seconds * 1_000_000));
        }
    }

    #[test]
    fn rejects_non_canonical_times() {
        for text in [
            "",
            "2025-05-14T10:01:01Z",
            "2025-05-14t10:01:01.000000Z",
            "2025-02-29T00:00:00.000000Z",
            "2025-06-31T00:00:00.000000Z",
            "2025-13-01T00:00:00.000000Z",
            "2025-01-01T24:00:00.000000Z",
            "2025-01-01T00:60:00.000000Z",
            "1969-12-31T23:59:59.999999Z",
            "+025-01-01T00:00:00.000000Z",
            "2025-01-01T00:00:00.000000z",
        ] {
            assert!(Micros::parse(text).is_err(), "{text}");
        }
    }
}
