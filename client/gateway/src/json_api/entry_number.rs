//! The number of an entry in a request.

use candor_ledger::ids::Seq;
use schemars::JsonSchema;
use schemars::r#gen::SchemaGenerator;
use schemars::schema::Schema;
use serde::Deserialize;
use serde_json::{Number, json};

use super::text::schema;

/// The largest integer that no other is rounded to in floating point.
const EXACT_MAX: u64 = (1 << 53) - 1;

/// An integer as JSON Schema defines it, which includes `17.0`: some languages write all numbers so.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Number")]
pub(super) struct EntryNumber(u64);

impl TryFrom<Number> for EntryNumber {
    type Error = String;

    fn try_from(number: Number) -> Result<Self, String> {
        // A whole float is displayed with neither fraction nor exponent.
        let whole_float = || match number.as_f64()? {
            0.0 => Some(0),
            float => float.to_string().parse().ok(),
        };
        let whole = number.as_u64().or_else(whole_float);
        let exact = whole.filter(|whole| !number.is_f64() || *whole <= EXACT_MAX);
        exact
            .map(Self)
            .ok_or_else(|| format!("expected the number of an entry, not {number}"))
    }
}

impl From<EntryNumber> for Seq {
    fn from(number: EntryNumber) -> Self {
        Self(number.0)
    }
}

impl JsonSchema for EntryNumber {
    fn is_referenceable() -> bool {
        false
    }

    fn schema_name() -> String {
        "EntryNumber".to_owned()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schema(json!({ "type": "integer", "format": "uint64", "minimum": 0, "maximum": EXACT_MAX }))
    }
}

#[cfg(test)]
mod tests {
    use super::EntryNumber;

    #[test]
    fn a_whole_number_is_read_in_any_notation_and_a_rounded_one_is_refused() {
        for (text, expected) in [
            ("51805", Some(51_805)),
            ("51805.0", Some(51_805)),
            ("5e3", Some(5_000)),
            ("-0.0", Some(0)),
            ("1.5", None),
            ("-1", None),
            ("9007199254740993.0", None),
            ("\"17\"", None),
        ] {
            let number = serde_json::from_str::<EntryNumber>(text).ok();
            assert_eq!(number.map(|number| number.0), expected, "{text}");
        }
    }
}
