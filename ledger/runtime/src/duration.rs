//! Parses durations such as `1h`, `90s`, `1h30m`, `250ms` and `7d`.

use std::time::Duration;

/// Parses one or more numbers, each followed by a unit such as `d`, `h`, `m`, `s` or `ms`.
///
/// The result is in whole milliseconds, and capped at `u64::MAX` of them, so that adding it to a time cannot overflow.
pub fn parse(text: &str) -> Result<Duration, String> {
    // The library reads `1M` as a month, which would stretch a token meant to last a minute.
    if text.contains('M') {
        return Err("`M` is ambiguous: write `m` for minutes, or days such as `30d`".to_owned());
    }

    let total =
        humantime::parse_duration(text).map_err(|error| format!("{error}; expected {EXPECTED}"))?;
    let millis = u64::try_from(total.as_millis()).unwrap_or(u64::MAX);
    Ok(Duration::from_millis(millis))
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
            "-1h",
            "1x",
            "1M",
            "1h30",
            "18446744073709551615m",
            "99999999999999999999h",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert!(parse_positive("0s").is_err());
        assert!(parse_positive("500us").is_err());
    }
}
