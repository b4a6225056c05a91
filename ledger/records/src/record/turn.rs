//! The fields by which a gateway finds the earlier turns of a conversation.
//!
//! A proxied model call has a lookup key in `call_id`, which the nodes index, and marks in
//! `candor_turn`, which tell apart the calls under one key. Both are keyed digests. The released
//! schemas have neither, so only values of exactly this form are permanent.
//!
//! A response leaves before its call is linked, so it may name the case by a [`TurnId`].

use std::fmt;
use std::time::Duration;

use candor_ledger::time::Micros;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::record::schema::{RecordKind, field};
use crate::record::view::Record;

/// The start of a lookup key.
pub const KEY_PREFIX: &str = "link-";

/// The hex digits of a lookup key.
pub const KEY_DIGITS: usize = 32;

/// The hex digits of a mark.
pub const MARK_DIGITS: usize = 16;

/// The members of `candor_turn`.
const MARKS: [&str; 9] = [
    "answer", "calls", "context", "follows", "guessed", "item", "reply", "seal", "stated",
];

/// The `operation` of the step that links a call to an answer in another case. Its `call_id` is the
/// [`branch_key`] of the answering call or, if that is not known, its [`TurnMarks::answer_key`].
pub const BRANCH: &str = "branch";

/// The start of a [`TurnId`]. A random ID has it once in four billion times, and is then looked up
/// in vain.
const TURN_ID_PREFIX: &str = "ca5e1d00";

/// The hex digits of a [`TurnId`], which is also a W3C trace ID.
const TURN_ID_DIGITS: usize = 32;

/// The time after which a call is no longer expected in the ledger: the gateway's default timeout,
/// and an allowance for clocks.
const CALL_DURATION_MAX: Duration = Duration::from_mins(15);

const MICROS_PER_SECOND: u64 = 1_000_000;

/// The value of a record's `candor_turn`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct TurnMarks {
    /// The model's output.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<String>,
    /// The IDs of the `requested_tools`, in their order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<String>,
    /// The request's history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// The span of the previous turn, if that is in the same case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follows: Option<String>,
    /// The span of the previous turn, in any case, if only equal text links the two.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guessed: Option<String>,
    /// The ID of the response's message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub item: Option<String>,
    /// The history up to the reply to the previous turn, if later turns were not found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply: Option<String>,
    /// Binds the call and its case to the caller, so that marks cannot be copied to another record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seal: Option<String>,
    /// Like `guessed`, if an ID links the two. Gateways up to 0.3.0 wrote neither.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stated: Option<String>,
}

impl TurnMarks {
    /// Returns the marks of a record, which may be none.
    pub fn of(record: Record<'_>) -> Self {
        let value = record.get(field::CANDOR_TURN);
        let marks = value.and_then(|value| serde_json::from_str(&value.to_text()).ok());
        marks.unwrap_or_default()
    }

    /// Stands for the way in which the call continues the previous turn. A retry has the same.
    pub fn continuation(&self) -> Option<&String> {
        self.reply.as_ref().or(self.context.as_ref())
    }

    /// Returns the key that the call shares with all that gave the same answer to the same history.
    pub fn answer_key(&self) -> Option<String> {
        let context = self.context.as_ref()?;
        let answer = self.answer.as_ref()?;
        Some(format!("{KEY_PREFIX}{context}{answer}"))
    }
}

/// Returns the key of the [`BRANCH`] steps that lead to the call with this span.
pub fn branch_key(span_id: &str) -> String {
    format!("{KEY_PREFIX}{span_id:0>KEY_DIGITS$}")
}

/// The decision ID in the response to a call that may continue a conversation.
///
/// Unless it has records of its own, it stands for the case that the call has joined. Its form says
/// so, which spares all other IDs the lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TurnId {
    /// The start of the call, since the Unix epoch.
    seconds: u32,
    random: u64,
}

impl TurnId {
    /// Returns the ID for a call that starts now.
    pub fn new(now: Micros, random: u64) -> Self {
        let seconds = u32::try_from(now.0 / MICROS_PER_SECOND).unwrap_or(u32::MAX);
        Self { seconds, random }
    }

    /// Returns `None` for any other decision ID.
    pub fn parse(id: &str) -> Option<Self> {
        let digits = id.strip_prefix(TURN_ID_PREFIX)?;
        if !is_hex(id, TURN_ID_DIGITS) || id != id.to_ascii_lowercase() {
            return None;
        }

        let (seconds, random) = digits.split_at(8);
        Some(Self {
            seconds: u32::from_str_radix(seconds, 16).ok()?,
            random: u64::from_str_radix(random, 16).ok()?,
        })
    }

    /// Like [`TurnId::parse`], for a subject as text or a bare decision ID.
    pub fn from_subject(text: &str) -> Option<Self> {
        Self::parse(text.strip_prefix("decision:").unwrap_or(text))
    }

    /// Whether the call may still be on its way to the ledger.
    pub fn is_recent(self, now: Micros) -> bool {
        let age = (now.0 / MICROS_PER_SECOND).abs_diff(self.seconds.into());
        Duration::from_secs(age) < CALL_DURATION_MAX
    }
}

impl fmt::Display for TurnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seconds, random } = self;
        write!(f, "{TURN_ID_PREFIX}{seconds:08x}{random:016x}")
    }
}

/// Whether a field holds a turn's lookup key or marks, which mean nothing to a reader.
pub(crate) fn is_link_field(kind: &str, name: &str, value: &Value) -> bool {
    let keys = [
        field::CALL_ID.name(),
        field::CANDOR_TYPED_ID.name(),
        field::CONVERSATION.name(),
    ];
    match value {
        Value::String(text) if keys.contains(&name) => {
            let digits = text.strip_prefix(KEY_PREFIX);
            digits.is_some_and(|digits| is_hex(digits, KEY_DIGITS))
        }
        Value::Object(marks)
            if name == field::CANDOR_TURN.name() && kind == RecordKind::Inference =>
        {
            marks
                .iter()
                .all(|(name, value)| MARKS.contains(&name.as_str()) && has_only_marks(value))
        }
        _ => false,
    }
}

fn has_only_marks(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().all(has_only_marks),
        Value::String(text) => is_hex(text, MARK_DIGITS),
        _ => false,
    }
}

pub(crate) fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_form_of_a_turns_id_is_taken_for_one() {
        let start = Micros(1_790_000_000 * MICROS_PER_SECOND);
        let turn = TurnId::new(start, 0xab);
        let text = turn.to_string();
        assert_eq!(text, "ca5e1d006ab13b8000000000000000ab");
        assert_eq!(TurnId::from_subject(&text), Some(turn));
        assert_eq!(
            TurnId::from_subject(&format!("decision:{text}")),
            Some(turn)
        );

        for other in [
            "ca5e1d006ab13b8000000000000000AB",
            "ca5e1d00+ab13b8000000000000000ab",
            "ca5e1d00",
            "0a5e1d006ab13b8000000000000000ab",
        ] {
            assert_eq!(TurnId::from_subject(other), None, "{other}");
        }

        assert!(turn.is_recent(start.plus_millis(600_000)));
        assert!(!turn.is_recent(start.plus_millis(3_600_000)));
    }
}
