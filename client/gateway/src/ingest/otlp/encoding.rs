//! The two encodings of OTLP's messages.

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Number, Value, json};

use crate::json::parse_lenient;

/// Fields that have several spellings, and that no record uses.
const UNREAD_FIELDS: [&str; 8] = [
    "bytesValue",
    "droppedAttributesCount",
    "droppedEventsCount",
    "droppedLinksCount",
    "entityRefs",
    "flags",
    "kind",
    "severityNumber",
];

#[derive(Clone, Copy, Debug)]
pub(in crate::ingest) enum Encoding {
    Json,
    Protobuf,
}

impl Encoding {
    pub(in crate::ingest) fn from_headers(headers: &HeaderMap) -> Self {
        match headers.get(header::CONTENT_TYPE) {
            Some(value)
                if value
                    .as_bytes()
                    .to_ascii_lowercase()
                    .starts_with(b"application/json") =>
            {
                Self::Json
            }
            _ => Self::Protobuf,
        }
    }

    pub(super) fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/x-protobuf",
        }
    }

    pub(in crate::ingest) fn response(self, body: Vec<u8>) -> Response {
        ([(header::CONTENT_TYPE, self.media_type())], body).into_response()
    }

    pub(super) fn decode<M: Message + Default + DeserializeOwned>(
        self,
        body: &[u8],
    ) -> Result<M, String> {
        match self {
            Self::Json => decode_json(body).map_err(|error| error.to_string()),
            Self::Protobuf => M::decode(body).map_err(|error| error.to_string()),
        }
    }

    pub(super) fn encode(self, message: &(impl Message + Serialize)) -> Vec<u8> {
        match self {
            Self::Json => serde_json::to_vec(message).unwrap_or_default(),
            Self::Protobuf => message.encode_to_vec(),
        }
    }
}

/// The generated types read only the usual spelling of protobuf's JSON. Any other is rewritten
/// first, which takes more memory.
fn decode_json<M: Default + DeserializeOwned>(body: &[u8]) -> serde_json::Result<M> {
    if let Ok(message) = serde_json::from_slice(body) {
        return Ok(message);
    }

    let mut export = parse_lenient(body)?;
    normalise(&mut export);
    if export.as_object().is_some_and(Map::is_empty) {
        return Ok(M::default());
    }
    serde_json::from_value(export)
}

/// Every object is a message, so the name of a member tells its type.
fn normalise(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(normalise),
        Value::Object(members) => {
            for (name, member) in &mut *members {
                normalise(member);
                normalise_member(name, member);
            }

            // Null stands for a field's default, and a sender may omit any default.
            members.retain(|_, member| !member.is_null());
            if members.contains_key("value") {
                members.entry("key").or_insert(json!(""));
            }
        }
        _ => {}
    }
}

fn normalise_member(name: &str, member: &mut Value) {
    match (name, &mut *member) {
        ("arrayValue" | "kvlistValue", Value::Object(list)) => {
            list.entry("values").or_insert(json!([]));
        }
        ("attributes", Value::Array(items)) => items.retain(|item| *item != json!({})),
        // No record can hold `NaN` or `Infinity`, in either encoding.
        ("doubleValue", Value::String(text)) => *member = json!(text.parse::<f64>().ok()),
        // JavaScript sends any whole number as an integer, even one beyond the range.
        ("intValue", _) => *member = json!(integer(member)),
        ("code", Value::String(text)) if text.starts_with("STATUS_CODE_") => {
            *member = json!(StatusCode::from_str_name(text).map(i32::from));
        }
        (
            "code"
            | "endTimeUnixNano"
            | "observedTimeUnixNano"
            | "startTimeUnixNano"
            | "timeUnixNano",
            _,
        ) => {
            if let Some(number) = integer(member) {
                *member = number.into();
            }
        }
        // A span without its IDs is rejected later, and alone.
        ("parentSpanId" | "spanId" | "traceId", Value::String(id))
            if hex::decode(&*id).is_err() =>
        {
            id.clear();
        }
        _ if UNREAD_FIELDS.contains(&name) => *member = Value::Null,
        _ => {}
    }
}

/// Reads an integer, which may be quoted, or have a fraction of zero or an exponent.
fn integer(value: &Value) -> Option<i64> {
    let number: Number = match value {
        Value::String(text) => text.parse().ok()?,
        other => other.as_number()?.clone(),
    };
    number
        .as_i64()
        .or_else(|| number.as_f64()?.to_string().parse().ok())
}
