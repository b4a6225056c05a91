//! What the entries of one subject mean for its expiry.

use std::collections::{BTreeMap, BTreeSet};

use candor_verify::canonical::Value;
use candor_verify::entry::{Body, Entry, RecordAdd, Subject, Write};
use candor_verify::ids::Seq;
use candor_verify::index::is_indexed;
use candor_verify::time::Micros;

use crate::codec::{Malformed, Reader, Writer};
use crate::rules::expiry::Obstacle;
use crate::rules::{HoldAction, Lifecycle, erasure_request, model_of};

/// The start of the reason of an erasure that a retention rule, and no request, has caused.
pub const RETENTION_REASON: &str = "retention:";

/// The reason under which a restore erases a value that no copy had.
const LOST_REASON: &str = "lost-in-restore";

/// The decision ids under which Candor's own programs account for what they did.
const HOUSEKEEPING: [&str; 4] = [
    "candor-searches",
    "console-findings",
    "console-tasks",
    "retention",
];
const HOUSEKEEPING_PREFIXES: [&str; 2] = ["candor.", "console-webhooks-"];

/// A kind, a model and a category: those of a record, or those that a rule requires.
pub(super) type Labels = [Option<String>; 3];

/// A summary of one subject's entries, from the first on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The position of its first entry.
    pub first: Seq,
    /// The number of its entries, and the last.
    pub lifecycle: Lifecycle,
    /// Whether it is under a legal hold.
    pub is_held: bool,
    /// Whether it has an erasure on request.
    pub is_requested: bool,
    /// The cases that its writes name.
    pub cases: BTreeSet<String>,
    has_write_without_case: bool,
    /// The time of its newest write, or record that is no hold or erasure.
    dated: Option<Micros>,
    /// The time of its newest entry that is no `value.erase`, or else of its first.
    touched: Micros,
    labels: BTreeSet<Labels>,
    /// The contents and revoked outputs that no later entry of its own has erased.
    unerased: BTreeSet<[u8; 32]>,
    /// The same for all outputs, each with its latest deadline.
    outputs: BTreeMap<[u8; 32], Micros>,
}

/// Returns whether a subject never expires.
pub fn is_permanent(tenant: &str, subject: &Subject) -> bool {
    let is_permanent_subject = match subject {
        Subject::Decision(id) => {
            let mut prefixes = HOUSEKEEPING_PREFIXES.into_iter();
            HOUSEKEEPING.contains(&id.as_str()) || prefixes.any(|prefix| id.starts_with(prefix))
        }
        Subject::Fingerprint(_) => false,
        Subject::Ledger | Subject::Model(_) => true,
    };
    is_permanent_subject || !is_indexed(tenant)
}

impl Facts {
    /// Starts with a subject's first entry.
    pub fn new(entry: &Entry) -> Result<Self, Obstacle> {
        if is_permanent(&entry.tenant, &entry.subject) {
            return Err(Obstacle::Permanent(entry.seq));
        }

        let mut facts = Self {
            first: entry.seq,
            lifecycle: Lifecycle { n: 0, last: Seq(0) },
            is_held: false,
            is_requested: false,
            cases: BTreeSet::new(),
            has_write_without_case: false,
            dated: None,
            touched: entry.time,
            labels: BTreeSet::new(),
            unerased: BTreeSet::new(),
            outputs: BTreeMap::new(),
        };
        facts.push(entry)?;
        Ok(facts)
    }

    /// Takes the subject's next entry. Fails if one was skipped.
    pub fn push(&mut self, entry: &Entry) -> Result<(), Obstacle> {
        let Lifecycle { n, last } = self.lifecycle;
        if entry.n != n + 1 || entry.subject_prev != (n > 0).then_some(last) {
            return Err(Obstacle::Partial(self.first));
        }
        self.lifecycle = Lifecycle {
            n: entry.n,
            last: entry.seq,
        };

        match &entry.body {
            Body::Erase(erase) => {
                self.unerased.remove(&erase.digest);
                self.outputs.remove(&erase.digest);
                self.is_requested |=
                    !erase.reason.starts_with(RETENTION_REASON) && erase.reason != LOST_REASON;
                return Ok(());
            }
            Body::RecordAdd(add) => self.push_record(add, entry.time),
            Body::Write(write) => self.push_write(write, entry.time),
            // Once the revocation has expired, only an erasure keeps the output from being set again.
            Body::Revoke(revocation) => {
                self.unerased.insert(revocation.output_hash);
            }
            Body::Reinstate(revocation) => {
                self.unerased.remove(&revocation.output_hash);
            }
            _ => {}
        }
        self.touched = entry.time;
        Ok(())
    }

    /// Returns the time from which its periods count.
    pub fn since(&self) -> Micros {
        self.dated.unwrap_or(self.touched)
    }

    /// Returns the values that must be erased before it can expire at this time. An entry about
    /// another subject may have erased them already.
    pub fn values_to_erase(&self, time: Micros) -> BTreeSet<[u8; 32]> {
        let outputs = self.outputs.iter();
        let servable = outputs.filter(|(_, deadline)| time < **deadline);
        let servable = servable.map(|(digest, _)| digest);
        self.unerased.iter().chain(servable).copied().collect()
    }

    /// Returns whether it is a result that was only ever written for cases.
    pub fn follows_cases(&self) -> bool {
        !self.cases.is_empty() && !self.has_write_without_case
    }

    /// Returns whether one record or write has all the labels that a rule sets.
    pub(super) fn is_in(&self, scope: &Labels) -> bool {
        let fits = |labels: &Labels| {
            let mut pairs = scope.iter().zip(labels);
            pairs.all(|(wanted, own)| wanted.is_none() || wanted == own)
        };
        scope.iter().all(Option::is_none) || self.labels.iter().any(fits)
    }

    fn push_record(&mut self, add: &RecordAdd, time: Micros) {
        let text = |name| match add.record.get(name)? {
            Value::Str(text) => Some(text.clone()),
            other => Some(other.to_text()),
        };
        let labels = [Some(add.kind.clone()), text("model"), text("category")];
        self.labels.insert(labels);

        let digests = add.content.values().map(|content| content.digest);
        self.unerased.extend(digests);

        if let Some(action) = HoldAction::of(&add.kind, add.record.get("action")) {
            self.is_held = action == HoldAction::Set;
        } else if add.kind != erasure_request::KIND {
            self.dated = Some(time);
        }
    }

    fn push_write(&mut self, write: &Write, time: Micros) {
        let model = model_of(&write.fields).map(|model| model.name);
        self.labels.insert([None, model, None]);
        self.dated = Some(time);

        let deadline = self.outputs.entry(write.output_hash).or_default();
        *deadline = time.plus_millis(write.ttl_ms).max(*deadline);

        self.cases.extend(write.told.decision.clone());
        self.has_write_without_case |= write.told.decision.is_none();
    }

    /// Writes all but the values, which stay erased once they were checked.
    pub(super) fn write(&self, out: &mut Writer) {
        out.varint(self.first.0);
        out.varint(self.lifecycle.n).varint(self.lifecycle.last.0);
        out.flag(self.is_held).flag(self.is_requested);
        out.flag(self.has_write_without_case).u64(self.since().0);

        out.count(self.cases.len());
        for id in &self.cases {
            out.text(id);
        }

        out.count(self.labels.len());
        for label in self.labels.iter().flatten() {
            out.option(label.as_deref(), Writer::text);
        }
    }

    pub(super) fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let read_labels = |input: &mut Reader<'_>| {
            Ok([
                input.option(Reader::text)?,
                input.option(Reader::text)?,
                input.option(Reader::text)?,
            ])
        };
        Ok(Self {
            first: Seq(input.varint()?),
            lifecycle: Lifecycle {
                n: input.varint()?,
                last: Seq(input.varint()?),
            },
            is_held: input.flag()?,
            is_requested: input.flag()?,
            has_write_without_case: input.flag()?,
            dated: None,
            touched: input.micros()?,
            cases: input.list(Reader::text)?.into_iter().collect(),
            labels: input.list(read_labels)?.into_iter().collect(),
            unerased: BTreeSet::new(),
            outputs: BTreeMap::new(),
        })
    }
}
