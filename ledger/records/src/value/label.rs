//! Labels: predictions, reviewers' results and true results, which compare by value.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};

use candor_ledger::canonical::Value;
use icu_normalizer::ComposingNormalizerBorrowed;
use serde_json::Value as JsonValue;

use crate::value::{json, number};

/// A result. It prints as it was recorded, and compares by value.
///
/// Tools respell a column as it passes through them, so `1`, `"1"`, `1.0`, `true` and `"True"` are
/// one label. Every digit of a number counts. Codes such as `007` and `1E5` are text, in which
/// letter case counts and outer white space does not. Lists and objects compare by their members.
#[derive(Clone, Debug)]
pub struct Label<'t>(Cow<'t, str>);

impl<'t> Label<'t> {
    /// Reads a label from text.
    pub fn new(text: &'t str) -> Self {
        Self(text.into())
    }

    /// Reads a stored value.
    pub fn from_value(value: &'t Value) -> Self {
        value
            .as_str()
            .map_or_else(|| Self(value.to_text().into()), Self::new)
    }

    /// Returns the label as it was recorded. Escape it for display.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns a text that is equal for two labels exactly if they are equal.
    pub fn key(&self) -> Cow<'_, str> {
        if self.0.trim_start().starts_with(['[', '{'])
            && let Ok(nested) = json::parse(&self.0)
        {
            return nested_key(nested).to_string().into();
        }
        scalar_key(&self.0)
    }
}

fn scalar_key(text: &str) -> Cow<'_, str> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("true") {
        return "1".into();
    }
    if text.eq_ignore_ascii_case("false") {
        return "0".into();
    }

    if is_spelled_as_number(text)
        && let Some(number) = number::normalize(text, 0)
    {
        return number.into();
    }
    ComposingNormalizerBorrowed::new_nfc().normalize(text)
}

/// Programs print numbers without leading zeros, and an exponent with a sign or after a fraction.
fn is_spelled_as_number(text: &str) -> bool {
    let unsigned = text.trim_start_matches(['+', '-', '−']);
    match unsigned.as_bytes() {
        [b'0', b'0'..=b'9', ..] => false,
        [b'0'..=b'9' | b'.', ..] => {
            !unsigned.contains(['e', 'E']) || unsigned.contains(['.', '+', '-'])
        }
        _ => false,
    }
}

fn nested_key(value: JsonValue) -> JsonValue {
    match value {
        JsonValue::Null => JsonValue::Null,
        JsonValue::Array(items) => items.into_iter().map(nested_key).collect(),
        JsonValue::Object(members) => {
            let sorted: BTreeMap<_, _> = members.into_iter().collect();
            sorted
                .into_iter()
                .map(|(name, member)| (name, nested_key(member)))
                .collect()
        }
        JsonValue::String(text) => scalar_key(&text).into(),
        other => scalar_key(&other.to_string()).into(),
    }
}

impl PartialEq for Label<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || self.key() == other.key()
    }
}

impl Eq for Label<'_> {}

impl PartialOrd for Label<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Label<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl Hash for Label<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl fmt::Display for Label<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_equal_exactly_if_they_spell_one_value() {
        let values: [&[&str]; 13] = [
            &["1", "1.0", "+1", " 1.", "1.000e+00", "true", "True"],
            &["0", "-0.0", "FALSE"],
            &["0.00001", "1e-05", ".000010"],
            &["01"],
            &["100000"],
            &["1E5"],
            &["9007199254740992"],
            &["9007199254740993", "9007199254740993.0"],
            &["refus\u{e9}", "refuse\u{301} "],
            &["Refus\u{e9}"],
            &["[1,\"0.5\"]", "[1.0, 0.50]"],
            &["[0.5,1]"],
            &[r#"{"a":1,"b":0}"#, r#"{"b":false,"a":"1.0"}"#],
        ];

        for spellings in values {
            for left in spellings {
                for right in values.concat() {
                    let is_equal = Label::new(left) == Label::new(right);
                    assert_eq!(is_equal, spellings.contains(&right), "{left} and {right}");
                }
            }
        }
    }
}
