//! Parses durations such as `1h`, `90s`, `1h30m`, `250ms` and `7d`.

use std::time::Duration;

/// Parses one or more integers, each followed by a unit: `d`, `h`, `m`, `s` or `ms`.
///
/// The result is capped at `u64::MAX` milliseconds, so that adding it to a time cannot overflow.
pub fn parse(text: &str) -> Result<Duration, String> {
    let mut remaining = text.trim();
    let mut total = Duration::ZERO;
    if remaining.is_empty() {
        return Err(format!("expected {EXPECTED}"));
    }

    while !remaining.is_empty() {
        let (digits, rest) = split_while(remaining, |c| c.is_ascii_digit());
        let (unit, rest) = split_while(rest, |c| c.is_ascii_alphabetic());
        let number: u64 = digits.parse().map_err(|_| {
            format!("`{remaining}` does not start with an integer; expected {EXPECTED}")
        })?;
        let unit_ms: u32 = match unit {
            "d" => 86_400_000,
            "h" => 3_600_000,
            "m" | "min" => 60_000,
            "s" => 1_000,
            "ms" => 1,
            "" => return Err(format!("`{digits}` has no unit; expected {EXPECTED}")),
            other => return Err(format!("unknown unit `{other}`; expected {EXPECTED}")),
        };

        total = Duration::from_millis(number)
            .checked_mul(unit_ms)
            .and_then(|part| total.checked_add(part))
            .ok_or_else(|| format!("`{text}` is too long"))?;
        remaining = rest.trim_start();
    }
    Ok(total.min(Duration::from_millis(u64::MAX)))
}

/// Like [`parse`], but rejects zero.
pub fn parse_positive(text: &str) -> Result<Duration, String> {
    parse(text).and_then(positive)
}

/// Like [`parse`], for a flag that also takes a bare number of seconds.
pub fn parse_or_seconds(text: &str) -> Result<Duration, String> {
    match text.parse::<u64>() {
        Ok(seconds) => parse(&format!("{seconds}s")),
        Err(_) => parse(text),
    }
}

/// Rejects zero.
pub fn positive(duration: Duration) -> Result<Duration, String> {
    match duration {
        Duration::ZERO => Err("the duration must be greater than zero".to_owned()),
        duration => Ok(duration),
    }
}

const EXPECTED: &str = "a duration such as `1h`, `90s`, `1h30m`, `250ms` or `7d`";

fn split_while(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn parts_add_up_and_invalid_durations_are_rejected() {
        for (text, ms) in [
            ("1h", 3_600_000),
            ("1h30m", 5_400_000),
            ("1h 30m", 5_400_000),
            ("250ms", 250),
            ("7d", 604_800_000),
            ("0s", 0),
            (" 5min ", 300_000),
            ("18446744073709551615s", u64::MAX),
        ] {
            assert_eq!(parse(text).unwrap(), Duration::from_millis(ms), "{text}");
        }

        for text in [
            "",
            "h",
            "1",
            "1.5h",
            "-1h",
            "1y",
            "1h30",
            "18446744073709551615m",
            "99999999999999999999h",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert!(parse_positive("0s").is_err());
    }
}
