//! Parses a quota.

use std::str::FromStr;

use bytesize::ByteSize;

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

        if text.contains('.') && !text.contains(char::is_alphabetic) {
            return Err("a fraction needs a unit, such as 1.5GiB");
        }

        match text.parse() {
            Ok(ByteSize(bytes)) if bytes < BYTES_LIMIT => Ok(Self(Some(bytes))),
            Ok(_) => Err("expected less than 8192TiB"),
            Err(_) => Err("expected a size such as 500MB or 50GiB, or `none`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_a_number_with_a_known_unit() {
        for (text, bytes) in [
            ("none", None),
            ("0", Some(0)),
            ("5 kb", Some(5_000)),
            ("50GiB", Some(50 << 30)),
        ] {
            assert_eq!(text.parse(), Ok(Quota(bytes)), "{text}");
        }

        for text in ["", "GiB", "-1", "1.5", "8192TiB", "99999999999TB", "5é"] {
            assert!(text.parse::<Quota>().is_err(), "{text}");
        }
    }
}
