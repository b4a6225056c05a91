//! Reads copies of JSON-RPC messages, and writes the errors for those that are not forwarded.

use candor_ledger::digest::{TaggedDigest, sha3_256};
use serde_json::{Value, json};

use crate::api_error::ErrorCode;
use crate::json::parse_lenient;

const PARSE_ERROR: i32 = -32_700;
const INTERNAL_ERROR: i32 = -32_603;

/// The members that decide whether a message is a tool call, and of what.
const SIGNIFICANT_MEMBERS: [&str; 5] = ["arguments", "id", "method", "name", "params"];

/// The messages of one HTTP body, event or line.
#[derive(Default)]
pub(super) struct Messages {
    values: Vec<Value>,
    is_batch: bool,
}

/// One request, notification or response.
#[derive(Clone, Copy)]
pub(super) struct Message<'a>(&'a Value);

/// The reason why messages were not forwarded, or got no response.
pub(super) struct Refusal {
    pub(super) code: ErrorCode,
    pub(super) message: String,
}

impl Messages {
    /// Returns `None` for anything but JSON or blank space.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        if bytes.trim_ascii().is_empty() {
            return Some(Self::default());
        }

        let (values, is_batch) = match parse_lenient(bytes).ok()? {
            Value::Array(values) => (values, true),
            single => (vec![single], false),
        };
        Some(Self { values, is_batch })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Message<'_>> {
        self.values.iter().map(Message)
    }

    pub(super) fn has_method(&self, method: &str) -> bool {
        self.iter().any(|message| message.method() == Some(method))
    }

    /// Checks for members such as `Method`. Servers that ignore case, as Go's decoder does, would
    /// read another call than the one that is recorded.
    pub(super) fn is_ambiguous(&self) -> bool {
        // `to_uppercase` also folds letters outside ASCII, such as the long s, as those servers do.
        let is_case_variant = |key: &String| {
            SIGNIFICANT_MEMBERS
                .iter()
                .any(|name| key != name && key.to_uppercase().eq_ignore_ascii_case(name))
        };

        self.iter()
            .flat_map(|message| [message.0, message.at("/params")])
            .filter_map(Value::as_object)
            .any(|object| object.keys().any(is_case_variant))
    }

    /// Returns the error response to each request, or `None` if there is no request.
    pub(super) fn errors(&self, refusal: &Refusal) -> Option<Value> {
        let requests = self.iter().filter(|message| message.method().is_some());
        let mut errors = requests.filter_map(|request| Some(refusal.to_json(request.id()?)));
        if !self.is_batch {
            return errors.next();
        }

        let errors: Vec<_> = errors.collect();
        if errors.is_empty() {
            None
        } else {
            Some(errors.into())
        }
    }
}

impl<'a> Message<'a> {
    /// Returns the value at a JSON pointer, or null.
    pub(super) fn at(self, pointer: &str) -> &'a Value {
        at(self.0, pointer)
    }

    /// Returns a part that has a `result` or an `error` of its own, as a task does.
    pub(super) fn member(self, pointer: &str) -> Self {
        Self(self.at(pointer))
    }

    pub(super) fn method(self) -> Option<&'a str> {
        self.at("/method").as_str()
    }

    pub(super) fn id(self) -> Option<&'a Value> {
        Some(self.at("/id")).filter(|id| !id.is_null())
    }
}

impl Refusal {
    pub(super) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }

    pub(super) fn to_json(&self, id: &Value) -> Value {
        let code = match self.code {
            ErrorCode::InvalidBody => PARSE_ERROR,
            _ => INTERNAL_ERROR,
        };
        let data = json!({ "candor_error": self.code.as_str() });
        let error = json!({ "code": code, "message": self.message, "data": data });
        json!({ "jsonrpc": "2.0", "id": id, "error": error })
    }
}

/// Returns the value at a JSON pointer, or null.
pub(super) fn at<'a>(value: &'a Value, pointer: &str) -> &'a Value {
    value.pointer(pointer).unwrap_or(&Value::Null)
}

/// Digests a value as compact JSON with sorted keys.
pub(super) fn digest(value: &Value) -> TaggedDigest {
    TaggedDigest::sha3(sha3_256(value.to_string().as_bytes()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn half_an_emoji_is_readable_but_a_member_in_another_case_is_not() {
        let parse = |text: &str| Messages::parse(text.as_bytes());
        let cut = parse(r#"{"result": "\ud83d\ude00 \\ud83d \ud83d"}"#).unwrap();
        let text = cut.iter().next().unwrap().at("/result");
        assert_eq!(text, "\u{1f600} \\ud83d \u{fffd}");
        assert!(parse(r#"{"id": NaN}"#).is_none() && parse("\"\\").is_none());
        for (text, is_ambiguous) in [
            (r#"{"method": "ping", "Method": "tools/call"}"#, true),
            (r#"[{"params": {"name": "a", "NAME": "b"}}]"#, true),
            (r#"{"param\u017f": {}}"#, true),
            (r#"{"params": {"arguments": {"Name": "a"}}}"#, false),
        ] {
            assert_eq!(parse(text).unwrap().is_ambiguous(), is_ambiguous, "{text}");
        }
    }
}
