//! The calendar, the actors and the random numbers that the sample's generators share.

use candor_client::{FingerprintFields, NewRecord};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_records::record::schema::RecordKind;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::misdeed::Misdeed;

pub(crate) const MINUTE_MS: u64 = 60_000;
pub(crate) const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;

/// The age in days of the year's first day.
pub(crate) const DAYS: u64 = 364;

/// The ages in days from which their successors do the work.
pub(crate) const APPROVER_LEAVES: u64 = 150;
pub(crate) const REVIEWER_LEAVES: u64 = 200;

/// The time of day at which the day's records are shipped.
pub(crate) const CLOSING_MS: u64 = 18 * HOUR_MS;

/// The choices that determine a year.
#[derive(Clone)]
pub struct Plan {
    pub seed: u64,
    pub end: Micros,
    /// The percentage of the usual number of cases.
    pub volume: u64,
    pub misdeeds: Vec<Misdeed>,
}

/// The holders of the sample's tokens. A day's records are added in this order, because an approval
/// must be in the ledger before a decision, and a decision before its review.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Actor {
    Platform,
    Approver,
    NextApprover,
    Lender,
    Reviewer,
    NextReviewer,
    Servicing,
    Assistant,
    Officer,
}

/// A record, and the actor that adds it.
pub struct SampleRecord {
    pub actor: Actor,
    pub(crate) time: Micros,
    pub record: NewRecord,
    /// The request and response, if this is a call that the cache serves.
    pub hit: Option<(FingerprintFields, &'static str)>,
}

/// The records of the year that ends at a given time.
pub(crate) struct Year {
    pub(crate) plan: Plan,
    pub(crate) records: Vec<SampleRecord>,
    random: Xoshiro256PlusPlus,
}

impl Actor {
    pub const ALL: [Self; 9] = [
        Self::Platform,
        Self::Approver,
        Self::NextApprover,
        Self::Lender,
        Self::Reviewer,
        Self::NextReviewer,
        Self::Servicing,
        Self::Assistant,
        Self::Officer,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Platform => "synthetic-ml-platform",
            Self::Approver => "synthetic-model-risk",
            Self::NextApprover => "synthetic-risk-board",
            Self::Lender => "synthetic-lender",
            Self::Reviewer => "synthetic-credit-desk",
            Self::NextReviewer => "synthetic-underwriting",
            Self::Servicing => "synthetic-servicing",
            Self::Assistant => "synthetic-assistant",
            Self::Officer => "synthetic-officer",
        }
    }
}

impl Year {
    pub(crate) fn new(plan: Plan) -> Self {
        Self {
            records: Vec::new(),
            random: Xoshiro256PlusPlus::seed_from_u64(plan.seed),
            plan,
        }
    }

    pub(crate) fn plants(&self, misdeed: Misdeed) -> bool {
        self.plan.misdeeds.contains(&misdeed)
    }

    /// Returns when an event of a working day reaches the ledger.
    pub(crate) fn closing(&self, time: Micros) -> Micros {
        let midnight = time.as_millis() / DAY_MS * DAY_MS;
        Micros::from_millis(midnight + CLOSING_MS).min(self.plan.end)
    }

    /// Scales a usual number of cases to the planned volume.
    pub(crate) fn scaled(&mut self, count: u64) -> u64 {
        (count * self.plan.volume + self.between(0, 99)) / 100
    }

    /// Returns midnight UTC of the day with this age. Today has the age 0.
    pub(crate) fn day(&self, age: u64) -> Micros {
        Micros::from_millis((self.plan.end.as_millis() / DAY_MS - age) * DAY_MS)
    }

    pub(crate) fn is_weekend(&self, age: u64) -> bool {
        // 1 January 1970 was a Thursday.
        matches!(self.day(age).as_millis() / DAY_MS % 7, 2 | 3)
    }

    /// Returns whether a time is in the last complete calendar month.
    pub(crate) fn is_last_month(&self, time: Micros) -> bool {
        let month = |time: Micros| {
            time.to_string()
                .chars()
                .take("YYYY-MM".len())
                .collect::<String>()
        };
        let last_month = (0..=31)
            .map(|age| month(self.day(age)))
            .find(|earlier| *earlier != month(self.plan.end));
        last_month == Some(month(time))
    }

    /// Returns ascending times within a day, most of them around noon. None is in the last hour.
    pub(crate) fn draw_times(&mut self, age: u64, count: u64) -> Vec<Micros> {
        let day = self.day(age);
        let end = self.plan.end;
        let offset = |_| self.between(6 * HOUR_MS, 12 * HOUR_MS) + self.between(0, 5 * HOUR_MS);
        let mut times: Vec<_> = (0..count)
            .map(offset)
            .map(|offset| day.plus_millis(offset))
            .filter(|time| time.plus_millis(HOUR_MS) <= end)
            .collect();
        times.sort_unstable();
        times
    }

    /// Returns a number from `low` up to and including `high`.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        self.random.random_range(low..=high)
    }

    /// Like [`Self::between`], with most numbers near `low`.
    pub(crate) fn skewed(&mut self, low: u64, high: u64) -> u64 {
        low + (high - low) * self.between(0, 1_000).pow(3) / 1_000_000_000
    }

    /// Returns `true` with a probability of `per_mille` in 1,000.
    pub(crate) fn chance(&mut self, per_mille: u64) -> bool {
        self.between(0, 999) < per_mille
    }

    /// Adds a record, unless it would occur after the end.
    pub(crate) fn add(
        &mut self,
        actor: Actor,
        subject: &Subject,
        kind: RecordKind,
        time: Micros,
        mut fields: Value,
    ) -> anyhow::Result<Option<&mut SampleRecord>> {
        if time > self.plan.end {
            return Ok(None);
        }
        if fields.get("environment").is_none() {
            extend(&mut fields, json!({ "environment": "synthetic" }));
        }
        extend(&mut fields, json!({ "occurred": time.to_string() }));

        let kind = kind.name();
        let schema = candor_records::schema_of(kind);
        self.records.push(SampleRecord {
            actor,
            time,
            record: NewRecord::new(subject.clone(), kind, &schema, &fields.to_string())?,
            hit: None,
        });
        Ok(self.records.last_mut())
    }
}

/// Adds the members of one JSON object to another.
pub(crate) fn extend(fields: &mut Value, more: Value) {
    if let (Value::Object(fields), Value::Object(more)) = (fields, more) {
        fields.extend(more);
    }
}

pub(crate) fn customer(number: u64) -> String {
    format!("synthetic-customer-{number:04}")
}

/// Formats a number of thousandths as a decimal.
pub(crate) fn thousandths(value: u64) -> String {
    format!("{}.{:03}", value / 1_000, value % 1_000)
}

pub(crate) fn digest(text: &str) -> String {
    TaggedDigest::sha3(sha3_256(text.as_bytes())).to_string()
}
