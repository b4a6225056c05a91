//! The texts in requests. Each type checks exactly what its schema states.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_ledger::fingerprint::NAME_LEN_MAX;
use candor_ledger::ids::Seq;
use candor_ledger::internal::{media_type_problem, name_problem};
use candor_ledger::time::Micros;
use schemars::JsonSchema;
use schemars::r#gen::SchemaGenerator;
use schemars::schema::Schema;
use serde::Deserialize;
use serde_json::{Value, json};

/// The pattern of the ledger's names: printable ASCII without spaces.
pub(super) const NAME_PATTERN: &str = "^[!-~]{1,200}$";

/// Declares a type that is parsed from a JSON string.
macro_rules! text {
    ($(#[$doc:meta])* $name:ident($inner:ty), $parse:expr, $schema:tt) => {
        $(#[$doc])*
        #[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
        #[serde(try_from = "String")]
        pub(super) struct $name(pub(super) $inner);

        impl TryFrom<String> for $name {
            type Error = String;

            fn try_from(text: String) -> Result<Self, String> {
                let parse: fn(String) -> Result<$inner, String> = $parse;
                parse(text).map(Self)
            }
        }

        impl JsonSchema for $name {
            fn is_referenceable() -> bool {
                false
            }

            fn schema_name() -> String {
                stringify!($name).to_owned()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                schema(json!($schema))
            }
        }
    };
}

text! {
    /// A name as the ledger stores it.
    Name(String),
    |text| match name_problem(&text) {
        Some(problem) => Err(problem),
        None => Ok(text),
    },
    { "type": "string", "pattern": NAME_PATTERN }
}

text! {
    /// A name as a person types it, before the SDK encodes it for the ledger.
    RawName(String),
    |text| match text.chars().count() {
        1..=NAME_LEN_MAX => Ok(text),
        _ => Err(format!("expected 1 to {NAME_LEN_MAX} characters")),
    },
    { "type": "string", "minLength": 1, "maxLength": NAME_LEN_MAX }
}

text! {
    /// The media type of a content.
    MediaType(String),
    |text| match media_type_problem(&text) {
        Some(problem) => Err(problem),
        None => Ok(text),
    },
    { "type": "string", "pattern": "^[ -~]{1,200}$" }
}

text! {
    /// Bytes in canonical base64.
    Base64(Vec<u8>),
    |text| STANDARD.decode(text).map_err(|error| format!("invalid base64: {error}")),
    {
        "type": "string",
        "pattern": "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$"
    }
}

text! {
    /// A time in RFC 3339. The ledger has none before 1970.
    Time(Micros),
    |text| match text.parse::<jiff::Timestamp>() {
        Ok(time) => Ok(Micros(time.as_microsecond().try_into().unwrap_or(0))),
        // A common "never", and later than `jiff` can represent.
        Err(_) if text.starts_with("9999-12-3") => Ok(Micros::MAX),
        Err(_) => Err("expected RFC 3339, such as 2026-05-14T10:00:00Z; in a URL, write `+` as `%2B`".to_owned()),
    },
    { "type": "string", "format": "date-time" }
}

text! {
    /// The position before which a list continues.
    Cursor(Seq),
    |text| match text.parse() {
        Ok(seq) if text.len() <= 16 && !text.starts_with('+') => Ok(Seq(seq)),
        _ => Err("expected the `next_cursor` of an earlier page".to_owned()),
    },
    { "type": "string", "pattern": "^[0-9]{1,16}$" }
}

/// Converts a literal schema.
pub(super) fn schema(literal: Value) -> Schema {
    serde_json::from_value(literal).expect("invariant: the literal is a valid schema")
}
