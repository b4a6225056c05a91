//! Parses a quota.

use std::str::FromStr;

const UNITS: [(&str, u64); 10] = [
    ("", 1),
    ("B", 1),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];

/// The ledger's numbers are below this.
const BYTES_LIMIT: u64 = 1 << 53;

/// A number of bytes, or no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quota(pub(super) Option<u64>);

impl FromStr for Quota {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "none" {
            return Ok(Self(None));
        }

        let digits = text.trim_end_matches(|char: char| char.is_ascii_alphabetic());
        let unit = text.strip_prefix(digits).unwrap_or_default();
        let unit = UNITS
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(unit));
        let (Ok(number), Some((_, factor))) = (digits.trim_end().parse::<u64>(), unit) else {
            return Err("expected a whole number with a unit, such as 500MB or 50GiB, or `none`");
        };

        match number.checked_mul(*factor) {
            Some(bytes) if bytes < BYTES_LIMIT => Ok(Self(Some(bytes))),
            _ => Err("expected less than 8192TiB"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_a_whole_number_with_a_known_unit() {
        for (text, bytes) in [
            ("none", None),
            ("0", Some(0)),
            ("5 kb", Some(5_000)),
            ("50GiB", Some(50 << 30)),
        ] {
            assert_eq!(text.parse(), Ok(Quota(bytes)), "{text}");
        }

        for text in [
            "",
            "GiB",
            "5G",
            "1.5GiB",
            "-1",
            "8192TiB",
            "99999999999TB",
            "5é",
        ] {
            assert!(text.parse::<Quota>().is_err(), "{text}");
        }
    }
}
