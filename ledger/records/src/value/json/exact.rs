//! JSON as it was given. Contents are stored in this form, because the ledger's rules against
//! fractions and nulls apply only to entries.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::IgnoredAny;
use serde_json::Value;

use super::{Unique, is_respelled, lossless_token, replace_tokens};
use crate::value::number;

/// The members of an object.
pub type ExactMembers = BTreeMap<String, Exact>;

/// A JSON value whose numbers keep their spelling. It displays as compact JSON with sorted members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exact {
    /// `null`, or Python's `NaN`, which JSON cannot express.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number as it was written.
    Number(String),
    /// A string.
    Text(String),
    /// A list.
    Array(Vec<Exact>),
    /// An object.
    Object(ExactMembers),
}

impl Exact {
    /// Parses what [`super::parse`] does. Of two equal keys, the last counts.
    pub fn parse(text: &str) -> Option<Self> {
        Self::parse_with(text, |indexed| serde_json::from_str(indexed).ok())
    }

    /// Like [`Self::parse`], but refuses what [`super::parse`] does, with the same message.
    pub(crate) fn parse_strictly(text: &str) -> Result<Self, String> {
        let parsed = Self::parse_with(text, |indexed| {
            let Unique(value) = serde_json::from_str(indexed).ok()?;
            Some(value)
        });

        let is_out_of_range =
            |number: &str| number.contains(['e', 'E']) && number::normalize(number, 0).is_none();
        match parsed {
            Some(value) if !value.has_number(&is_out_of_range) => Ok(value),
            // Only that parser knows the position of an error in the original text.
            parsed => {
                let value = super::parse(text)?;
                Ok(parsed.unwrap_or_else(|| value.into()))
            }
        }
    }

    fn parse_with(text: &str, parse: impl FnOnce(&str) -> Option<Value>) -> Option<Self> {
        // `serde_json` would round the numbers, so it gets their positions in this list instead.
        let mut numbers = Vec::new();
        let indexed = replace_tokens(text, |token| {
            let is_number = token.ends_with(|char: char| char.is_ascii_digit())
                && serde_json::from_str::<IgnoredAny>(token).is_ok();
            if !is_number {
                return if token.is_empty() {
                    None
                } else {
                    lossless_token(token)
                };
            }
            numbers.push(token.to_owned());
            Some((numbers.len() - 1).to_string())
        });

        let value = parse(&indexed)?;
        Some(Self::convert(value, &mut |index| {
            let index = index.as_u64().and_then(|index| usize::try_from(index).ok());
            let number = index.and_then(|index| numbers.get_mut(index));
            std::mem::take(number.expect("invariant: every number was replaced by its index"))
        }))
    }

    /// Parses an object.
    pub fn parse_members(text: &str) -> Option<ExactMembers> {
        match Self::parse(text)? {
            Self::Object(members) => Some(members),
            _ => None,
        }
    }

    /// Returns the value as [`super::parse`] gives it.
    pub fn to_value(&self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(flag) => (*flag).into(),
            Self::Number(text) => match number::safe_integer(text) {
                Some(integer) => integer.into(),
                None => number::to_json(number::normalize(text, 0).unwrap_or_else(|| text.clone())),
            },
            Self::Text(text) => text.as_str().into(),
            Self::Array(items) => items.iter().map(Self::to_value).collect(),
            Self::Object(members) => members
                .iter()
                .map(|(name, member)| (name.clone(), member.to_value()))
                .collect(),
        }
    }

    /// Whether [`Self::to_value`] changes the spelling of a number, as that of `3.10`.
    pub(crate) fn has_respelled_number(&self) -> bool {
        self.has_number(&is_respelled)
    }

    fn has_number(&self, is_wanted: &dyn Fn(&str) -> bool) -> bool {
        match self {
            Self::Null | Self::Bool(_) | Self::Text(_) => false,
            Self::Number(text) => is_wanted(text),
            Self::Array(items) => items.iter().any(|item| item.has_number(is_wanted)),
            Self::Object(members) => members.values().any(|member| member.has_number(is_wanted)),
        }
    }

    /// Whether an entry would store this value as it is.
    pub(crate) fn fits_entry(&self) -> bool {
        match self {
            Self::Null | Self::Bool(_) | Self::Text(_) => true,
            Self::Number(text) => number::safe_integer(text).is_some(),
            Self::Array(items) => items.iter().all(Self::fits_entry),
            Self::Object(members) => members
                .values()
                .all(|member| *member != Self::Null && member.fits_entry()),
        }
    }

    /// Gives a value that was read from this one its numbers and nulls back. Whatever has been
    /// changed or taken out since stays so.
    pub(crate) fn restore(&self, value: &Value) -> Self {
        match (self, value) {
            (Self::Number(text), _) if value == text || self.to_value() == *value => self.clone(),
            (Self::Array(given), Value::Array(items)) if given.len() == items.len() => {
                let pairs = given.iter().zip(items);
                Self::Array(pairs.map(|(given, item)| given.restore(item)).collect())
            }
            (Self::Object(given), Value::Object(members)) => {
                let nulls = given.iter().filter(|(_, member)| **member == Self::Null);
                let mut restored: ExactMembers =
                    nulls.map(|(name, _)| (name.clone(), Self::Null)).collect();
                for (name, member) in members.iter().filter(|(_, member)| !member.is_null()) {
                    let given = given.get(name).unwrap_or(&Self::Null);
                    restored.insert(name.clone(), given.restore(member));
                }
                Self::Object(restored)
            }
            // The structure was given as JSON in a text, such as a cell.
            (Self::Text(text), Value::Array(_) | Value::Object(_)) => {
                Self::parse(text).unwrap_or(Self::Null).restore(value)
            }
            _ => value.clone().into(),
        }
    }

    fn convert(value: Value, spell: &mut dyn FnMut(serde_json::Number) -> String) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(flag) => Self::Bool(flag),
            Value::Number(number) => Self::Number(spell(number)),
            Value::String(text) => Self::Text(text),
            Value::Array(items) => {
                let items = items.into_iter().map(|item| Self::convert(item, spell));
                Self::Array(items.collect())
            }
            Value::Object(members) => {
                let convert = |(name, member)| (name, Self::convert(member, spell));
                Self::Object(members.into_iter().map(convert).collect())
            }
        }
    }
}

impl From<Value> for Exact {
    fn from(value: Value) -> Self {
        Self::convert(value, &mut |number| number.to_string())
    }
}

impl fmt::Display for Exact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |position: usize| if position == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(flag) => write!(f, "{flag}"),
            Self::Number(text) => f.write_str(text),
            Self::Text(text) => write!(f, "{}", Value::from(text.as_str())),
            Self::Array(items) => {
                f.write_str("[")?;
                for (position, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", separator(position))?;
                }
                f.write_str("]")
            }
            Self::Object(members) => {
                f.write_str("{")?;
                for (position, (name, member)) in members.iter().enumerate() {
                    let name = Value::from(name.as_str());
                    write!(f, "{}{name}:{member}", separator(position))?;
                }
                f.write_str("}")
            }
        }
    }
}
