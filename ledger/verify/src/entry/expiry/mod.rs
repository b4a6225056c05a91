//! The formats of expiry: its four records, and the stubs that replace expired entries.
//!
//! This module checks only their form. `candor_ledger::internal::expiry` decides what may expire.

use super::{Body, Entry, RecordAdd, Subject};
use crate::format::canonical::{Object, Value};
use crate::format::digest::{ChainHash, TaggedDigest};
use crate::format::fingerprint::name_problem;
use crate::format::ids::Seq;
use crate::format::time::Micros;

mod positions;
mod stub;

pub use positions::Positions;
pub use stub::{Stub, hashes_of, leaf_of};

/// The decision id of a tenant's declarations and removals.
pub const DECISION: &str = "candor.expiry";
/// The decision id of its lists.
pub const LISTS_DECISION: &str = "candor.expiry.lists";
/// The decision id of its confirmations.
pub const CONFIRMATIONS_DECISION: &str = "candor.expiry.confirmations";

/// The kind of a [`ExpiryRecord::List`].
pub const LIST_KIND: &str = "candor.expiry.list";
/// The kind of a [`Declaration`].
pub const DECLARATION_KIND: &str = "candor.expiry.declaration";
/// The kind of a [`Removal`].
pub const REMOVAL_KIND: &str = "candor.expiry.removal";
/// The kind of a [`ExpiryRecord::Confirmation`].
pub const CONFIRMATION_KIND: &str = "candor.expiry.confirmation";

/// Maximum number of subjects in one expiry.
pub const SUBJECTS_MAX: u64 = 2_000;

/// The verdict under which cached results are counted.
pub const CACHED: &str = "cached";
/// The verdict under which the subject of erasure requests is counted. It is no case.
pub const REQUESTS: &str = "requests";
/// The verdict of a case that has nothing to judge.
pub const UNJUDGED: &str = "unjudged";
/// The verdict of a case that is a violation.
pub const VIOLATION: &str = "no";

const VERDICTS: [&str; 7] = [
    "as_stated",
    CACHED,
    VIOLATION,
    "not_evidenced",
    REQUESTS,
    UNJUDGED,
    "yes",
];

/// Bounds the work that a forged declaration can cause.
const ENTRIES_LIMIT: u64 = 1 << 32;

/// A request id has 48 bits for its time.
const FLOOR_MS_LIMIT: u64 = 1 << 48;

/// One of the records that make an expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpiryRecord {
    /// A second actor confirms this revision of the retention settings.
    Confirmation(u64),
    /// Some subjects are to expire.
    Declaration(Declaration),
    /// Some of their entries.
    List(Positions),
    /// They have expired.
    Removal(Removal),
}

/// The statement that some subjects are to expire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    /// The positions of its lists.
    pub lists: Positions,
    /// The revision of the retention settings that it cites.
    pub revision: u64,
    /// The name of a rule of that revision, or `None` if the subjects expire on erasure requests.
    pub rule: Option<String>,
    /// The number of entries.
    pub entries: u64,
    /// See [`Stub::extend_digest`].
    pub digest: [u8; 32],
    /// The greatest time among the ids of the entries' state-changing requests, or 0.
    pub floor_ms: u64,
    /// The subjects, each counted once, in ascending order.
    pub counts: Vec<Count>,
}

/// The number of an expiry's subjects that have one model, month and verdict.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Count {
    /// The model's stored name, or an empty text.
    pub model: String,
    /// `YYYY-MM`, in UTC.
    pub month: String,
    /// `yes`, `as_stated`, `not_evidenced`, [`VIOLATION`], [`UNJUDGED`], [`CACHED`] or [`REQUESTS`].
    pub verdict: String,
    /// At least 1.
    pub subjects: u64,
}

/// The record from which a declaration's entries count as gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Removal {
    /// The position of the declaration.
    pub declaration: Seq,
    /// That of the declaration.
    pub floor_ms: u64,
    /// Everything that has expired of the tenant, including this expiry.
    pub totals: Totals,
}

/// The size of one or more expiries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The number of cases.
    pub cases: u64,
    /// The number of those that were violations.
    pub violations: u64,
    /// The number of cached results.
    pub results: u64,
    /// The number of entries, also of erasure requests.
    pub entries: u64,
}

/// Returns whether a record kind is reserved for expiry.
pub fn is_kind(kind: &str) -> bool {
    [LIST_KIND, DECLARATION_KIND, REMOVAL_KIND, CONFIRMATION_KIND].contains(&kind)
}

/// Returns whether a subject is reserved for expiry, and so is no case.
pub fn is_subject(subject: &Subject) -> bool {
    let ids = [DECISION, LISTS_DECISION, CONFIRMATIONS_DECISION];
    matches!(subject, Subject::Decision(id) if ids.contains(&id.as_str()))
}

impl ExpiryRecord {
    /// Returns the record of an entry, if it is a well-formed one. Only a list has a meaning
    /// before rules 5.
    pub fn of(entry: &Entry) -> Option<Self> {
        match &entry.body {
            Body::RecordAdd(add) => Self::read(&entry.subject, add),
            _ => None,
        }
    }

    /// Like [`ExpiryRecord::of`], for an entry's subject and body.
    pub fn read(subject: &Subject, add: &RecordAdd) -> Option<Self> {
        let record = Self::from_object(&add.kind, &add.record)?;
        let is_in_place = *subject == record.subject() && add.schema == record.schema();
        (is_in_place && add.content.is_empty()).then_some(record)
    }

    /// Parses the fields of a record of this kind.
    pub fn from_object(kind: &str, fields: &Object) -> Option<Self> {
        let record = match kind {
            CONFIRMATION_KIND => Self::Confirmation(fields.get("revision")?.as_u64()?),
            DECLARATION_KIND => Self::Declaration(Declaration::read(fields)?),
            LIST_KIND => Self::List(Positions::read(fields.get("positions")?)?),
            REMOVAL_KIND => Self::Removal(Removal::read(fields)?),
            _ => return None,
        };

        // The round trip exposes an unknown field, and a second spelling of a value.
        (record.to_object() == *fields).then_some(record)
    }

    /// Returns the record's fields.
    pub fn to_object(&self) -> Object {
        match self {
            Self::Confirmation(revision) => Object::from([("revision", Value::number(*revision))]),
            Self::Declaration(declaration) => declaration.to_object(),
            Self::List(positions) => Object::from([("positions", positions.to_value())]),
            Self::Removal(removal) => removal.to_object(),
        }
    }

    /// Returns the record's kind.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Confirmation(_) => CONFIRMATION_KIND,
            Self::Declaration(_) => DECLARATION_KIND,
            Self::List(_) => LIST_KIND,
            Self::Removal(_) => REMOVAL_KIND,
        }
    }

    /// Returns the record's schema.
    pub fn schema(&self) -> String {
        format!("{}/1", self.kind())
    }

    /// Returns the record's subject.
    pub fn subject(&self) -> Subject {
        let id = match self {
            Self::Confirmation(_) => CONFIRMATIONS_DECISION,
            Self::Declaration(_) | Self::Removal(_) => DECISION,
            Self::List(_) => LISTS_DECISION,
        };
        Subject::Decision(id.to_owned())
    }
}

impl Declaration {
    /// Returns the number of its subjects.
    pub fn subjects(&self) -> u64 {
        self.counts.iter().map(|count| count.subjects).sum()
    }

    /// Returns the size of this expiry.
    pub fn totals(&self) -> Totals {
        let mut totals = Totals {
            entries: self.entries,
            ..Totals::default()
        };
        for count in &self.counts {
            if count.verdict == CACHED {
                totals.results += count.subjects;
            } else if count.verdict != REQUESTS {
                totals.cases += count.subjects;
            }
            if count.verdict == VIOLATION {
                totals.violations += count.subjects;
            }
        }
        totals
    }

    /// Returns the record's fields.
    pub fn to_object(&self) -> Object {
        let counts: Vec<Value> = self.counts.iter().map(Count::to_value).collect();
        Object::from([
            ("counts", counts.into()),
            ("digest", TaggedDigest::sha3(self.digest).to_string().into()),
            ("entries", Value::number(self.entries)),
            ("floor_ms", Value::number(self.floor_ms)),
            ("lists", self.lists.to_value()),
            ("revision", Value::number(self.revision)),
        ])
        .with("rule", self.rule.as_deref().map(Value::from))
    }

    fn read(fields: &Object) -> Option<Self> {
        let number = |key| fields.get(key)?.as_u64();
        let counts = fields.get("counts")?.as_array()?.iter().map(Count::read);
        let rule = fields.get("rule").and_then(Value::as_str);
        let rule = rule.filter(|name| name_problem(name).is_none());
        let declaration = Self {
            lists: Positions::read(fields.get("lists")?)?,
            revision: number("revision")?,
            rule: rule.map(str::to_owned),
            entries: number("entries").filter(|entries| *entries < ENTRIES_LIMIT)?,
            digest: ChainHash::parse(fields.get("digest")?.as_str()?).ok()?.0,
            floor_ms: number("floor_ms").filter(|millis| *millis < FLOOR_MS_LIMIT)?,
            counts: counts.collect::<Option<_>>()?,
        };

        let subjects = declaration.subjects();
        let keys = declaration.counts.iter().map(Count::key);
        let is_valid = (1..=SUBJECTS_MAX.min(declaration.entries)).contains(&subjects)
            && keys.is_sorted_by(|left, right| left < right);
        is_valid.then_some(declaration)
    }
}

impl Count {
    fn key(&self) -> [&str; 3] {
        [&self.model, &self.month, &self.verdict].map(String::as_str)
    }

    /// Returns the form that a record has.
    pub fn to_value(&self) -> Value {
        let mut items = Vec::from(self.key().map(Value::from));
        items.push(Value::number(self.subjects));
        items.into()
    }

    /// Reads [`Self::to_value`]. Returns `None` for an invalid count.
    pub fn read(value: &Value) -> Option<Self> {
        let [model, month, verdict, subjects] = value.as_array()? else {
            return None;
        };
        let count = Self {
            model: model.as_str()?.to_owned(),
            month: month.as_str()?.to_owned(),
            verdict: verdict.as_str()?.to_owned(),
            subjects: subjects.as_u64()?,
        };

        let is_valid = (count.model.is_empty() || name_problem(&count.model).is_none())
            && Micros::parse(&format!("{}-01T00:00:00.000000Z", count.month)).is_ok()
            && VERDICTS.contains(&count.verdict.as_str())
            && (1..=SUBJECTS_MAX).contains(&count.subjects);
        is_valid.then_some(count)
    }
}

impl Removal {
    fn to_object(self) -> Object {
        Object::from([
            ("cases", Value::number(self.totals.cases)),
            ("declaration", Value::number(self.declaration.0)),
            ("entries", Value::number(self.totals.entries)),
            ("floor_ms", Value::number(self.floor_ms)),
            ("results", Value::number(self.totals.results)),
            ("violations", Value::number(self.totals.violations)),
        ])
    }

    fn read(fields: &Object) -> Option<Self> {
        let number = |key| fields.get(key)?.as_u64();
        Some(Self {
            declaration: Seq(number("declaration")?),
            floor_ms: number("floor_ms").filter(|millis| *millis < FLOOR_MS_LIMIT)?,
            totals: Totals {
                cases: number("cases")?,
                violations: number("violations")?,
                results: number("results")?,
                entries: number("entries")?,
            },
        })
    }
}

impl Totals {
    /// Returns the sum of both.
    #[must_use]
    pub fn plus(self, more: Self) -> Self {
        Self {
            cases: self.cases.saturating_add(more.cases),
            violations: self.violations.saturating_add(more.violations),
            results: self.results.saturating_add(more.results),
            entries: self.entries.saturating_add(more.entries),
        }
    }
}
