//! Read access to a record in the ledger: its fields, and when its event occurred.

use std::borrow::Cow;
use std::time::Duration;

use candor_ledger::canonical::Value;
use candor_ledger::entry::{Body, Entry, RecordAdd};
use candor_ledger::time::Micros;

use crate::record::names;
pub use crate::record::schema::value_at;
use crate::record::schema::{Field, FieldType, RecordKind, Status, field};

/// A record is late if the ledger received it more than this long after its event.
pub(crate) const LATE_HOURS: u32 = 24;

/// The time that a record may take to reach the ledger, and still meet a deadline.
pub const SHIPPING_ALLOWANCE: Duration = Duration::from_mins(5);

/// A revision of the judging rules. Earlier ones stay, because a
/// report is verified by the revision that it was made with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Revision {
    /// That of release 0.1.0, under which a stated time can meet a deadline.
    V1,
    /// That of release 0.2.0, under which a stated time never gives a "yes".
    V2,
    /// That of release 0.3.0. Labels compare by value, names read as typed, and a review that only a
    /// decision states is shown as such.
    V3,
    /// That of release 0.4.0. Contents are proved. A term that nobody stated is not required, an
    /// attempt that no model answered is not judged, and an outcome must agree with its review.
    V4,
    /// That of release 0.5.0. A trial takes no effect, a mandate can map outcomes to results, and a
    /// gateway's caller is judged under its own name.
    V5,
    /// That of release 0.6.0. An outcome of unknown meaning gives no "yes" after an override, a
    /// decision that is filed again keeps its reviews, and no outcome makes a trial real.
    V6,
    /// The current one. A colleague's record about a model or a finding counts only with the role for it.
    #[default]
    V7,
}

impl Revision {
    /// Returns a stored name as this revision shows it.
    pub(crate) fn display(self, name: &str) -> Cow<'_, str> {
        if self < Self::V3 {
            return name.into();
        }
        names::display(name)
    }
}

/// The role of the content that holds a record's erasable fields, as one JSON object.
pub const ERASABLE_FIELDS_ROLE: &str = "texts";

/// The environments in which a model is only tried out, in lower case.
pub const TRIAL_ENVIRONMENTS: [&str; 2] = ["shadow", "staging"];

/// Returns whether an `environment` is one of [`TRIAL_ENVIRONMENTS`], in any letter case.
pub fn is_trial_environment(environment: &str) -> bool {
    let mut names = TRIAL_ENVIRONMENTS.iter();
    names.any(|name| name.eq_ignore_ascii_case(environment))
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

    /// Returns the kind, unless it is a custom one.
    pub fn kind(self) -> Option<RecordKind> {
        RecordKind::parse(&self.body.kind)
    }

    /// Returns whether the record has this kind.
    pub fn is_a(self, kind: RecordKind) -> bool {
        self.body.kind == kind
    }

    /// Returns whether the record is a decision or a model call.
    pub fn is_model_use(self) -> bool {
        self.is_a(RecordKind::Decision) || self.is_a(RecordKind::Inference)
    }

    /// Returns whether its writer labelled it `shadow` or `staging`.
    pub fn is_trial(self) -> bool {
        self.get(field::ENVIRONMENT)
            .is_some_and(is_trial_environment)
    }

    /// Returns whether a field of the schema was recorded, but with a value that is erasable.
    pub fn has_erasable(self, name: &str) -> bool {
        let names = self.get(field::CANDOR_ERASABLE).unwrap_or_default();
        self.body.content.contains_key(ERASABLE_FIELDS_ROLE)
            && names.iter().any(|listed| listed.as_str() == Some(name))
    }

    /// Returns whether the record is a model call that failed before any model answered, such as
    /// one that hit a rate limit. Any trace of an answer outweighs the status that it states.
    pub fn is_unanswered(self) -> bool {
        let has_failed = matches!(
            self.get(field::STATUS),
            Some(Status::Error | Status::Timeout)
        );
        if !has_failed || !self.is_a(RecordKind::Inference) {
            return false;
        }

        // The body of an HTTP error is recorded like an answer.
        let has_output = match self.get(field::HTTP_STATUS) {
            Some(status) => status < 400,
            None => self.has(field::OUTPUT_HASH) || self.body.content.contains_key("answer"),
        };
        let traces = [
            field::FINISH_REASONS.raw(),
            field::OBSERVED_MODEL.raw(),
            field::PREDICTION.raw(),
            field::REQUESTED_TOOLS.raw(),
        ];
        !has_output
            && !traces.into_iter().any(|trace| self.has(trace))
            && self.get(field::TOKENS_OUTPUT).unwrap_or(0) == 0
    }

    /// Returns a permanent field, unless it is absent or does not fit its type.
    pub fn get<T: FieldType>(self, field: Field<T>) -> Option<T::Output<'e>> {
        field.read(&self.body.record)
    }

    /// Returns whether a permanent field has a value, of whichever type.
    pub fn has<T: FieldType>(self, field: Field<T>) -> bool {
        self.get(field.raw()).is_some()
    }

    /// Returns each metric of a model's event that states whether it passed.
    pub fn evaluations(self) -> impl Iterator<Item = (&'e str, bool)> {
        let items = self
            .get(field::EVALUATIONS)
            .or(self.get(field::CANDOR_EVALUATIONS));
        items.unwrap_or_default().iter().filter_map(|item| {
            let item = item.as_object()?;
            Some((
                item.get("metric")?.as_str()?,
                item.get("passed")?.as_bool()?,
            ))
        })
    }

    /// Returns the persons concerned: pseudonyms, or any value in an early ledger.
    pub fn persons(self) -> impl Iterator<Item = &'e Value> {
        [field::PERSON.raw(), field::CANDOR_PERSONS.raw()]
            .into_iter()
            .filter_map(move |field| self.get(field))
            .flat_map(|value| value.as_array().unwrap_or(std::slice::from_ref(value)))
    }

    /// Returns whether the record's kind, which may be a custom one, has this name.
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
        let stated = self.get(field::OCCURRED);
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

/// Returns a string as it is, and any other value as JSON.
pub fn value_text(value: &Value) -> Cow<'_, str> {
    value
        .as_str()
        .map_or_else(|| value.to_text().into(), Cow::Borrowed)
}

/// Many systems report whole seconds, so such a `time` stands for all of its second.
pub(crate) fn is_not_after(event: Micros, time: Micros) -> bool {
    event <= time || (time.0.is_multiple_of(1_000_000) && time.as_seconds() == event.as_seconds())
}

/// Formats a time to the second.
pub fn seconds(time: Micros) -> String {
    let text = time.to_string();
    let without_fraction = text.get(.."2026-01-01T00:00:00".len());
    format!("{}Z", without_fraction.unwrap_or(&text))
}
