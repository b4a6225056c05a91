//! Reads numbers as text, so that no digit passes through a float.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Enough for every `f64`. A larger exponent would turn a few bytes into many.
const EXPONENT_MAX: i32 = 400;

/// The character between the integer part and the fraction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum DecimalMark {
    /// `1,234.5`
    Point,
    /// `1.234,5`
    Comma,
}

/// Parses an integer that the ledger can store as a number, in its shortest spelling only.
pub(crate) fn safe_integer(text: &str) -> Option<i64> {
    let integer: i64 = text.parse().ok()?;
    let is_shortest = !text.starts_with(['+', '0']) && !text.starts_with("-0") || text == "0";
    (is_shortest && integer.unsigned_abs() < 1 << 53).then_some(integer)
}

/// Returns a normalized number as the ledger stores it.
pub(crate) fn to_json(number: String) -> Value {
    safe_integer(&number).map_or_else(|| number.into(), Value::from)
}

/// Multiplies a number such as `-1.5e3` by `10^shift`, and writes it without an exponent or
/// redundant zeros.
pub(crate) fn normalize(text: &str, shift: i32) -> Option<String> {
    let (sign, text) = match text.strip_prefix(['-', '−']) {
        Some(text) => ("-", text),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let exponent: i32 = exponent.parse().ok()?;
    let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [integer, fraction].concat();
    if !is_digits(&digits) || !(-EXPONENT_MAX..=EXPONENT_MAX).contains(&exponent) {
        return None;
    }

    // Move the decimal point, and pad with zeros where it leaves the digits.
    let point = i32::try_from(integer.len()).ok()? + exponent + shift;
    let leading = "0".repeat(usize::try_from(-point).unwrap_or(0));
    let point = usize::try_from(point).unwrap_or(0);
    let trailing = "0".repeat(point.saturating_sub(digits.len()));
    let digits = [leading, digits, trailing].concat();
    let (integer, fraction) = digits.split_at_checked(point)?;

    let integer = integer.trim_start_matches('0');
    let fraction = fraction.trim_end_matches('0');
    Some(match (integer, fraction) {
        ("", "") => "0".to_owned(),
        ("", _) => format!("{sign}0.{fraction}"),
        (_, "") => format!("{sign}{integer}"),
        _ => format!("{sign}{integer}.{fraction}"),
    })
}

/// Reads a number that may have thousands separators, assuming this decimal mark.
pub(crate) fn read(text: &str, mark: DecimalMark, shift: i32) -> Option<String> {
    let (mark, separator) = match mark {
        DecimalMark::Point => ('.', ','),
        DecimalMark::Comma => (',', '.'),
    };
    let (integer, fraction) = text.split_once(mark).unwrap_or((text, ""));
    let groups: Vec<&str> = integer
        .split([separator, ' ', '\u{a0}', '\u{202f}', '\'', '’'])
        .collect();

    if let [first, rest @ .., last] = groups.as_slice() {
        let first = first.trim_start_matches(['-', '−', '+']);
        // Indian grouping has pairs in the middle: 12,34,567.
        let is_grouped = (1..=3).contains(&first.len())
            && !first.starts_with('0')
            && rest.iter().all(|group| (2..=3).contains(&group.len()))
            && last.len() == 3;
        if !is_grouped {
            return None;
        }
    }

    let point = if fraction.is_empty() { "" } else { "." };
    normalize(&format!("{}{point}{fraction}", groups.concat()), shift)
}

/// Splits `4.3 s` or `9,5%` into the number and its unit.
pub(crate) fn split_unit(text: &str) -> (&str, &str) {
    let number = text.trim_end_matches(|char: char| !char.is_ascii_digit());
    (number, text.get(number.len()..).unwrap_or_default().trim())
}

pub(crate) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
