//! The calendar, the actors and the random numbers that the sample's generators share.

use candor_client::{FingerprintFields, NewRecord};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_records::schema::RecordKind;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

pub(super) const MINUTE_MS: u64 = 60_000;
pub(super) const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;

/// The age in days of the year's first day.
pub(super) const DAYS: u64 = 364;

/// The holders of the sample's tokens. Their records are added in this order, because an approval
/// must be in the ledger before a decision, and a decision before its review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Actor {
    Platform,
    Approver,
    Lender,
    Reviewer,
    Servicing,
    Assistant,
    Officer,
}

/// A record, and the actor that adds it.
pub(super) struct SampleRecord {
    pub(super) actor: Actor,
    pub(super) record: NewRecord,
    /// The request and response, if this is a call that the cache serves.
    pub(super) hit: Option<(FingerprintFields, &'static str)>,
}

/// The records of the year that ends at a given time.
pub(super) struct Year {
    pub(super) end: Micros,
    pub(super) records: Vec<SampleRecord>,
    random: Xoshiro256PlusPlus,
}

impl Actor {
    pub(super) const ALL: [Self; 7] = [
        Self::Platform,
        Self::Approver,
        Self::Lender,
        Self::Reviewer,
        Self::Servicing,
        Self::Assistant,
        Self::Officer,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Platform => "synthetic-ml-platform",
            Self::Approver => "synthetic-model-risk",
            Self::Lender => "synthetic-lender",
            Self::Reviewer => "synthetic-credit-desk",
            Self::Servicing => "synthetic-servicing",
            Self::Assistant => "synthetic-assistant",
            Self::Officer => "synthetic-officer",
        }
    }
}

impl Year {
    pub(super) fn until(end: Micros) -> Self {
        Self {
            end,
            records: Vec::new(),
            random: Xoshiro256PlusPlus::seed_from_u64(1),
        }
    }

    /// Returns midnight UTC of the day with this age. Today has the age 0.
    pub(super) fn day(&self, age: u64) -> Micros {
        Micros::from_millis((self.end.as_millis() / DAY_MS - age) * DAY_MS)
    }

    pub(super) fn is_weekend(&self, age: u64) -> bool {
        // 1 January 1970 was a Thursday.
        matches!(self.day(age).as_millis() / DAY_MS % 7, 2 | 3)
    }

    /// Returns whether a time is in the last complete calendar month.
    pub(super) fn is_last_month(&self, time: Micros) -> bool {
        let month = |time: Micros| {
            time.to_string()
                .chars()
                .take("YYYY-MM".len())
                .collect::<String>()
        };
        let last_month = (0..=31)
            .map(|age| month(self.day(age)))
            .find(|earlier| *earlier != month(self.end));
        last_month == Some(month(time))
    }

    /// Returns ascending times within a day, most of them around noon. None is after the end.
    pub(super) fn draw_times(&mut self, age: u64, count: u64) -> Vec<Micros> {
        let day = self.day(age);
        let end = self.end;
        let offset = |_| self.between(0, 12 * HOUR_MS) + self.between(0, 11 * HOUR_MS);
        let mut times: Vec<_> = (0..count)
            .map(offset)
            .map(|offset| day.plus_millis(offset))
            .filter(|time| *time <= end)
            .collect();
        times.sort_unstable();
        times
    }

    /// Returns a number from `low` up to and including `high`.
    pub(super) fn between(&mut self, low: u64, high: u64) -> u64 {
        self.random.random_range(low..=high)
    }

    /// Like [`Self::between`], with most numbers near `low`.
    pub(super) fn skewed(&mut self, low: u64, high: u64) -> u64 {
        low + (high - low) * self.between(0, 1_000).pow(3) / 1_000_000_000
    }

    /// Returns `true` with a probability of `per_mille` in 1,000.
    pub(super) fn chance(&mut self, per_mille: u64) -> bool {
        self.between(0, 999) < per_mille
    }

    /// Adds a record, unless it would occur after the end. Without a time, it occurs when it is
    /// recorded.
    pub(super) fn add(
        &mut self,
        actor: Actor,
        subject: &Subject,
        kind: RecordKind,
        occurred: impl Into<Option<Micros>>,
        mut fields: Value,
    ) -> anyhow::Result<Option<&mut SampleRecord>> {
        extend(&mut fields, json!({ "environment": "synthetic" }));
        match occurred.into() {
            Some(time) if time > self.end => return Ok(None),
            Some(time) => extend(&mut fields, json!({ "occurred": time.to_string() })),
            None => {}
        }

        let kind = kind.name();
        let schema = candor_records::schema_of(kind);
        self.records.push(SampleRecord {
            actor,
            record: NewRecord::new(subject.clone(), kind, &schema, &fields.to_string())?,
            hit: None,
        });
        Ok(self.records.last_mut())
    }
}

/// Adds the members of one JSON object to another.
pub(super) fn extend(fields: &mut Value, more: Value) {
    if let (Value::Object(fields), Value::Object(more)) = (fields, more) {
        fields.extend(more);
    }
}

pub(super) fn customer(number: u64) -> String {
    format!("synthetic-customer-{number:04}")
}

/// Formats a number of thousandths as a decimal.
pub(super) fn thousandths(value: u64) -> String {
    format!("{}.{:03}", value / 1_000, value % 1_000)
}

pub(super) fn digest(text: &str) -> String {
    TaggedDigest::sha3(sha3_256(text.as_bytes())).to_string()
}
