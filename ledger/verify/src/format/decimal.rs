//! Decimal numbers in a canonical text form, for settings such as temperature.
//!
//! Languages print the same binary float in different ways, which would make clients miss each
//! other's cached results. A fingerprint therefore contains a decimal as
//!
//! ```text
//! -?(0|[1-9][0-9]{0,17})(\.[0-9]{0,16}[1-9])?     at most 18 digits in all, and not -0
//! ```
//!
//! The server accepts only this form; SDKs normalise their users' input. Neither rounds.

use core::fmt;

/// Maximum number of digits on both sides of the point together. Any such number fits in an `i64`,
/// in units of its last digit.
pub const DIGITS_MAX: usize = 18;

/// Maximum input length. The canonical form has at most 20 bytes with sign and point, and no real
/// model setting is padded beyond this limit.
pub const TEXT_LEN_MAX: usize = 64;

/// A decimal number, held as its canonical text.
///
/// Equal numbers have equal text. There is no arithmetic, and no conversion from a binary float.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Decimal(String);

impl Decimal {
    /// Parses the canonical form, as the server does.
    ///
    /// # Errors
    /// Fails if the text is not a number, or not in canonical form.
    pub fn parse(text: &str) -> Result<Self, DecimalError> {
        let decimal = Self::normalise(text)?;
        if decimal.0 == text {
            return Ok(decimal);
        }
        Err(DecimalError::NotCanonical {
            found: text.to_owned(),
            canonical: decimal.0,
        })
    }

    /// Parses any decimal notation, as an SDK does: `0.70`, `.7`, `+7e-1` and `0.7` are all equal.
    ///
    /// # Errors
    /// Fails for anything but a decimal number (`NaN`, `inf`, hexadecimal, whitespace, empty text),
    /// and for numbers that need more than [`DIGITS_MAX`] digits, which are never rounded.
    pub fn normalise(text: &str) -> Result<Self, DecimalError> {
        if text.len() > TEXT_LEN_MAX {
            return Err(DecimalError::TooLong { len: text.len() });
        }

        let parts = Parts::parse(text).ok_or_else(|| DecimalError::NotANumber(text.to_owned()))?;
        let number = parts
            .to_text()
            .ok_or_else(|| DecimalError::TooManyDigits(text.to_owned()))?;
        Ok(Self(number))
    }

    /// The canonical text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// An error from parsing a decimal number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecimalError {
    /// The text is not a decimal number.
    #[error("{0:?} is not a decimal number")]
    NotANumber(String),
    /// The number is not in canonical form.
    #[error("`{found}` must be written `{canonical}`")]
    NotCanonical {
        /// The input.
        found: String,
        /// The canonical form.
        canonical: String,
    },
    /// The text is longer than [`TEXT_LEN_MAX`].
    #[error("the number has `{len}` characters, the limit is {TEXT_LEN_MAX}")]
    TooLong {
        /// Its length in bytes.
        len: usize,
    },
    /// The number cannot be written with [`DIGITS_MAX`] digits.
    #[error("`{0}` needs more than {DIGITS_MAX} digits: round it first")]
    TooManyDigits(String),
}

/// The parts of a number as written: `[+-] whole [. fraction] [e exponent]`.
struct Parts<'a> {
    negative: bool,
    whole: &'a str,
    fraction: &'a str,
    exponent: i64,
}

impl<'a> Parts<'a> {
    /// `None` when the text does not follow the grammar.
    fn parse(text: &'a str) -> Option<Self> {
        let (negative, unsigned) = split_sign(text);
        let (number, exponent) = match unsigned.split_once(['e', 'E']) {
            Some((number, exponent)) => (number, read_exponent(exponent)?),
            None => (unsigned, 0),
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));

        let digits = || whole.bytes().chain(fraction.bytes());
        let well_formed = digits().next().is_some() && digits().all(|byte| byte.is_ascii_digit());
        well_formed.then_some(Self {
            negative,
            whole,
            fraction,
            exponent,
        })
    }

    /// The canonical text; `None` when it has too many digits.
    fn to_text(&self) -> Option<String> {
        let all = format!("{}{}", self.whole, self.fraction);
        let significant = all.trim_start_matches('0');
        let leading = all.len() - significant.len();
        let digits = significant.trim_end_matches('0');
        if digits.is_empty() {
            return Some("0".to_owned());
        }

        // The position of the point, counted from the first digit of `digits`.
        let point = signed(self.whole.len())
            .checked_add(self.exponent)?
            .checked_sub(signed(leading))?;
        let number = place_point(digits, point)?;
        let sign = if self.negative { "-" } else { "" };
        Some(format!("{sign}{number}"))
    }
}

/// Returns whether a number is negative, and its text without the sign.
fn split_sign(text: &str) -> (bool, &str) {
    match (text.strip_prefix('-'), text.strip_prefix('+')) {
        (Some(rest), _) => (true, rest),
        (_, Some(rest)) => (false, rest),
        _ => (false, text),
    }
}

/// Parses an exponent. One beyond `i64` saturates: either way the number is 0 or has too many
/// digits.
fn read_exponent(text: &str) -> Option<i64> {
    let (negative, digits) = split_sign(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let magnitude = digits.parse::<i64>().unwrap_or(i64::MAX);
    Some(if negative { -magnitude } else { magnitude })
}

/// Inserts the point after the first `point` digits, padding with zeros if `point` is negative or
/// exceeds their count. `digits` neither starts nor ends with 0.
fn place_point(digits: &str, point: i64) -> Option<String> {
    let zeros = |count: i64| usize::try_from(count).ok().filter(|n| *n < DIGITS_MAX);
    let text = if point <= 0 {
        format!("0.{}{digits}", "0".repeat(zeros(point.checked_neg()?)?))
    } else if point >= signed(digits.len()) {
        format!(
            "{digits}{}",
            "0".repeat(zeros(point - signed(digits.len()))?)
        )
    } else {
        let (whole, fraction) = digits.split_at(usize::try_from(point).ok()?);
        format!("{whole}.{fraction}")
    };

    let count = text.bytes().filter(u8::is_ascii_digit).count();
    (count <= DIGITS_MAX).then_some(text)
}

/// Lengths here are at most [`TEXT_LEN_MAX`].
fn signed(len: usize) -> i64 {
    i64::try_from(len).expect("invariant: the text was found to be short")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_notation_of_a_number_is_normalised() {
        for (canonical, spellings) in [
            (
                "0.7",
                &["0.70", ".7", "+7e-1", "07e-1", "0.07E+1", "7.E-1"][..],
            ),
            (
                "0",
                &["0.0", "-0", "-0.0", "+0", "0e99999999999999999999", "0."],
            ),
            ("0.00001", &["1e-05", "1E-5", "0.1e-4", "0.0000100"]),
            ("1", &["+1.0", "1.", "001", "10e-1"]),
            ("-1.5", &["-1.50", "-15e-1", "-0.15E1"]),
            ("100", &["1E2", "1e+2", "100.000"]),
            (
                "999999999999999999",
                &["999999999999999999.0", "9.99999999999999999e17"],
            ),
            ("0.00000000000000001", &["1e-17"]),
            ("100000000000000000", &["1e17"]),
        ] {
            assert_eq!(Decimal::parse(canonical).unwrap().as_str(), canonical);
            for spelling in spellings {
                assert_eq!(Decimal::normalise(spelling).unwrap().as_str(), canonical);
                let refused = Decimal::parse(spelling).unwrap_err();
                let found = (*spelling).to_owned();
                let canonical = canonical.to_owned();
                assert_eq!(refused, DecimalError::NotCanonical { found, canonical });
            }
        }
    }

    #[test]
    fn rejects_invalid_numbers_and_never_rounds() {
        for text in [
            "",
            "+",
            "-",
            ".",
            "e5",
            "1e",
            "1e+",
            "1e1.5",
            "NaN",
            "nan",
            "inf",
            "-Infinity",
            "0x10",
            "1_000",
            "1,5",
            " 1",
            "1 ",
            "1\n",
            "--1",
            "+-1",
            "1.2.3",
            "1e5e5",
            "٣",
            "1f",
            "½",
        ] {
            let refused = Decimal::normalise(text).unwrap_err();
            assert_eq!(refused, DecimalError::NotANumber(text.to_owned()));
            assert!(Decimal::parse(text).is_err(), "{text:?}");
        }

        for text in [
            "1e18",
            "1e-18",
            "1234567890.123456789",
            "0.123456789012345678",
            "1000000000000000000",
            "1e99999999999999999999",
            "1e-9223372036854775808",
            "0.1e-9223372036854775807",
        ] {
            let refused = Decimal::normalise(text).unwrap_err();
            assert_eq!(refused, DecimalError::TooManyDigits(text.to_owned()));
        }

        let len = TEXT_LEN_MAX + 1;
        let refused = Decimal::normalise(&"0".repeat(len)).unwrap_err();
        assert_eq!(refused, DecimalError::TooLong { len });
        assert_eq!(
            Decimal::normalise(&"0".repeat(TEXT_LEN_MAX))
                .unwrap()
                .as_str(),
            "0"
        );
    }

    /// An independent implementation of the grammar in the module's documentation.
    fn follows_the_grammar(text: &str) -> bool {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (whole, fraction) = match unsigned.split_once('.') {
            Some((whole, fraction)) => (whole, Some(fraction)),
            None => (unsigned, None),
        };
        let digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let count = whole.len() + fraction.unwrap_or("").len();
        digits(whole)
            && (whole == "0" || !whole.starts_with('0'))
            && fraction.is_none_or(|fraction| digits(fraction) && !fraction.ends_with('0'))
            && count <= 18
            && text != "-0"
    }

    proptest! {
        #[test]
        fn exactly_the_grammar_is_canonical(
            text in prop_oneof![
                "-?(0|[1-9][0-9]{0,18})(\\.[0-9]{0,17}[0-9])?",
                "[-+.eE0-9]{0,7}",
            ],
        ) {
            prop_assert_eq!(Decimal::parse(&text).is_ok(), follows_the_grammar(&text));
            if let Ok(decimal) = Decimal::normalise(&text) {
                prop_assert!(follows_the_grammar(decimal.as_str()), "{}", decimal);
                prop_assert_eq!(Decimal::parse(decimal.as_str()), Ok(decimal.clone()));
                // Binary floats are precise enough to detect a lost digit or a moved point.
                let (given, canonical): (f64, f64) =
                    (text.parse().unwrap(), decimal.as_str().parse().unwrap());
                prop_assert!((given - canonical).abs() <= given.abs() * 1e-15);
            }
        }
    }
}
