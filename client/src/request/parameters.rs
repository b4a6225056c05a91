//! Parameters: everything other than the seven fingerprint fields that can change an output.

use candor_ledger::canonical::{self, INT_MAX, Object, Value};
use candor_ledger::decimal::{Decimal, DecimalError};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::fingerprint::FieldError;

/// Named settings: strings, integers and booleans. Their canonical JSON is the eighth field of a
/// fingerprint.
///
/// Include everything that can change the output: seed, token limit, stop words, tools, response
/// format, retrieved context, policy version. Pass a list or object as a digest of its bytes, and a
/// fraction as a decimal. Binary floats are not accepted, because languages print them differently.
///
/// The limit is 16 KiB of canonical JSON, checked when the fingerprint is computed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters(Object);

/// The value of a parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParameterValue(Value);

impl Parameters {
    /// Creates an empty set of parameters.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a parameter, replacing any with the same name.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: impl Into<ParameterValue>) -> Self {
        self.0.insert(name.into(), value.into().0);
        self
    }

    /// Keeps the parameters whose names pass a test.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        let kept = self.0.iter().filter(|(name, _)| is_kept(name));
        let kept = kept.map(|(name, value)| (name.to_owned(), value.clone()));
        self.0 = kept.collect();
    }

    /// Adds a decimal given as text, such as `0.95` or `1e-05`, in normalized form.
    ///
    /// # Errors
    /// Fails if the text is not a decimal number or needs more than 18 digits.
    pub fn with_decimal(self, name: impl Into<String>, text: &str) -> Result<Self, DecimalError> {
        let decimal = Decimal::normalise(text)?;
        Ok(self.with(name, decimal.to_string()))
    }

    /// Adds the SHA3-256 digest of anything that is not a string, integer or boolean.
    ///
    /// The caller must keep the bytes stable: the same tools need the same order and formatting.
    #[must_use]
    pub fn with_digest_of(self, name: impl Into<String>, bytes: &[u8]) -> Self {
        self.with(name, TaggedDigest::sha3(sha3_256(bytes)).to_string())
    }

    /// Parses a JSON object of strings, integers and booleans.
    ///
    /// # Errors
    /// [`FieldError`] for a duplicate key, a fraction, a list, an object, null, or an integer
    /// beyond 2^53 - 1.
    pub fn parse(json: &str) -> Result<Self, FieldError> {
        let invalid = |problem| FieldError {
            field: "parameters",
            problem,
        };
        let value = canonical::parse(json.as_bytes())
            .map_err(|error| invalid(format!("is not valid JSON: {error}")))?;
        let object = value
            .as_object()
            .ok_or_else(|| invalid("is not an object".to_owned()))?;
        let is_scalar =
            |value: &Value| matches!(value, Value::Str(_) | Value::Int(_) | Value::Bool(_));
        match object.iter().find(|(_, value)| !is_scalar(value)) {
            None => Ok(Self(object.clone())),
            Some((key, value)) => Err(invalid(format!(
                "has {} in `{}`: pass its digest, or a decimal as a string",
                value.kind(),
                key.escape_debug()
            ))),
        }
    }

    /// The number of parameters.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no parameters.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a parameter that is a string.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    /// Maps the string values. `replace` gets each name and value, and returns `None` to keep the
    /// value.
    pub(crate) fn map_strings(&self, replace: impl Fn(&str, &str) -> Option<String>) -> Self {
        let map = |(name, value): (&str, &Value)| {
            let text = match value {
                Value::Str(text) => replace(name, text),
                _ => None,
            };
            (
                name.to_owned(),
                text.map_or_else(|| value.clone(), Value::from),
            )
        };
        Self(self.0.iter().map(map).collect())
    }

    /// Returns the canonical JSON, which is `{}` without parameters.
    pub fn to_text(&self) -> String {
        Value::Object(self.0.clone()).to_text()
    }
}

impl From<&str> for ParameterValue {
    fn from(text: &str) -> Self {
        Self(Value::from(text))
    }
}

impl From<String> for ParameterValue {
    fn from(text: String) -> Self {
        Self(Value::from(text))
    }
}

/// Values beyond 2^53 - 1, such as 64-bit seeds, become decimal strings, because JSON parsers would
/// round them.
impl From<i64> for ParameterValue {
    fn from(number: i64) -> Self {
        if (-INT_MAX..=INT_MAX).contains(&number) {
            Self(Value::Int(number))
        } else {
            Self(Value::from(number.to_string()))
        }
    }
}

/// Converts like an `i64`.
impl From<u64> for ParameterValue {
    fn from(number: u64) -> Self {
        i64::try_from(number).map_or_else(|_| number.to_string().into(), Self::from)
    }
}

impl From<i32> for ParameterValue {
    fn from(number: i32) -> Self {
        Self(Value::Int(i64::from(number)))
    }
}

impl From<u32> for ParameterValue {
    fn from(number: u32) -> Self {
        Self(Value::from(number))
    }
}

impl From<bool> for ParameterValue {
    fn from(flag: bool) -> Self {
        Self(Value::from(flag))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn parameters_are_canonical_and_reject_unsupported_values() {
        let built = Parameters::new()
            .with("seed", 7)
            .with("json", true)
            .with("stop", "\n")
            .with_decimal("min_p", "5e-2")
            .unwrap();
        let text = r#"{"json":true,"min_p":"0.05","seed":7,"stop":"\n"}"#;
        assert_eq!(built.to_text(), text);
        assert_eq!(Parameters::parse(text).unwrap(), built);

        let tools = Parameters::new().with_digest_of("tools", b"[]").to_text();
        assert!(tools.starts_with(r#"{"tools":"sha3-256:"#));
        for invalid in [
            r#"{"seed":1,"seed":2}"#,
            r#"{"min_p":0.05}"#,
            r#"{"tools":[]}"#,
            r#"{"format":{}}"#,
            r#"{"stop":null}"#,
            r#"{"seed":9007199254740992}"#,
            "[]",
            "",
        ] {
            assert_eq!(
                Parameters::parse(invalid).unwrap_err().field,
                "parameters",
                "{invalid}"
            );
        }

        assert!(Parameters::new().with_decimal("min_p", "NaN").is_err());
        let seeds = Parameters::new()
            .with("a", INT_MAX)
            .with("b", i64::MIN)
            .with("c", u64::MAX);
        let text =
            r#"{"a":9007199254740991,"b":"-9223372036854775808","c":"18446744073709551615"}"#;
        assert_eq!(seeds.to_text(), text);
    }
}
