//! Read access to a record in the ledger: its fields, and when its event occurred.

use std::borrow::Cow;
use std::time::Duration;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::{Body, Entry, RecordAdd};
use candor_ledger::time::Micros;

/// A record is late if the ledger received it more than this long after its event.
pub(crate) const LATE_HOURS: u32 = 24;

/// The time that a record may take to reach the ledger, and still meet a deadline.
pub const SHIPPING_ALLOWANCE: Duration = Duration::from_mins(5);

/// A revision of the judging rules and of the wording of timelines. Earlier ones stay, because a
/// report is verified by the revision that it was made with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Revision {
    /// That of release 0.1.0, under which a stated time can meet a deadline.
    V1,
    /// The current one, under which a stated time never gives a "yes".
    #[default]
    V2,
}

/// A record together with its entry.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Record<'e> {
    /// The entry, with the authenticated actor and the time of recording.
    pub entry: &'e Entry,
    /// The record's kind, fields and contents.
    pub body: &'e RecordAdd,
}

impl<'e> Record<'e> {
    /// Returns the entry's record, if it has one.
    pub fn of(entry: &'e Entry) -> Option<Self> {
        match &entry.body {
            Body::RecordAdd(body) => Some(Self { entry, body }),
            _ => None,
        }
    }

    /// Returns whether the record has this kind.
    pub fn is(self, kind: &str) -> bool {
        self.body.kind == kind
    }

    /// Returns the permanent field at a [path](value_at).
    pub fn field(self, path: &str) -> Option<&'e Value> {
        value_at(&self.body.record, path)
    }

    /// Returns a field that is a string.
    pub fn text(self, path: &str) -> Option<&'e str> {
        self.field(path)?.as_str()
    }

    /// Returns when the event occurred. That is the time of recording if the record states no time
    /// or a later one, because nothing is recorded before it happens.
    pub fn occurred(self) -> Micros {
        let stated = self
            .text("occurred")
            .and_then(|time| Micros::parse_typed(time).ok());
        stated.map_or(self.entry.time, |time| time.min(self.entry.time))
    }

    /// Returns whether the record reached the ledger more than a day after its event.
    pub fn is_late(self) -> bool {
        self.delay() > Duration::from_hours(LATE_HOURS.into())
    }

    /// Returns how long after its event the record reached the ledger.
    pub fn delay(self) -> Duration {
        Duration::from_micros(self.entry.time.0 - self.occurred().0)
    }
}

/// Looks up a dotted path such as `tokens.output` or `guardrails.0.verdict`. Null counts as absent.
pub fn value_at<'o>(fields: &'o Object, path: &str) -> Option<&'o Value> {
    let nested = || {
        let mut parts = path.split('.');
        let first = fields.get(parts.next()?)?;
        parts.try_fold(first, |value, part| match value {
            Value::Object(members) => members.get(part),
            Value::Array(items) => items.get(part.parse::<usize>().ok()?),
            _ => None,
        })
    };
    let value = fields.get(path).or_else(nested);
    value.filter(|value| **value != Value::Null)
}

/// Returns a string as it is, and any other value as JSON.
pub fn value_text(value: &Value) -> Cow<'_, str> {
    value
        .as_str()
        .map_or_else(|| value.to_text().into(), Cow::Borrowed)
}

/// Formats a time to the second.
pub fn seconds(time: Micros) -> String {
    let text = time.to_string();
    let without_fraction = text.get(.."2026-01-01T00:00:00".len());
    format!("{}Z", without_fraction.unwrap_or(&text))
}
