//! Legal holds, and the values that they protect from erasure.
//!
//! A hold also covers values that were added before it, even under older rules. So holds are not
//! state records, which must stay the same for older ledgers: each entry yields a [`HoldFact`], and
//! whoever checks erasures collects the facts that it needs in [`Holds`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use candor_verify::canonical::Value;
use candor_verify::entry::{Body, Entry, Op, Subject};
use candor_verify::ids::Seq;
use candor_verify::internal::stubs::Positions;

use crate::owned::stored_values;

/// The kind of the records that set and lift legal holds.
pub const HOLD_KIND: &str = "hold";

/// A legal hold that is in force.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LegalHold {
    /// The held subject, as written in entries.
    pub subject: String,
    /// The subject's latest `hold` record.
    pub seq: Seq,
}

/// The effect of a `hold` record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HoldAction {
    /// The subject is no longer held.
    Lift,
    /// The subject is held.
    Set,
}

/// The part of an entry that matters to legal holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HoldFact {
    /// The owning tenant.
    pub tenant: String,
    /// The record's subject, or the decision that a write names.
    pub subject: Subject,
    /// The entry.
    pub seq: Seq,
    /// The action, if the entry is a `hold` record.
    pub action: Option<HoldAction>,
    /// The values that a hold on the subject protects.
    pub digests: Vec<[u8; 32]>,
}

/// A collection of [`HoldFact`]s. Their order and repetitions do not matter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holds {
    tenants: BTreeMap<String, TenantHolds>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TenantHolds {
    /// The latest `hold` record of each subject.
    latest: BTreeMap<String, (Seq, HoldAction)>,
    /// Each value, with each subject that refers to it and the entry that does.
    references: BTreeSet<([u8; 32], String, Seq)>,
}

impl fmt::Display for LegalHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { subject, seq } = self;
        write!(f, "`{subject}`, which is under a legal hold (entry {seq})")
    }
}

impl HoldAction {
    /// Returns the action of a record with this kind and `action` field, or `None` for other kinds.
    /// Anything but `lift` sets a hold, so that a mistake keeps data instead of exposing it.
    pub fn of(kind: &str, action: Option<&Value>) -> Option<Self> {
        (kind == HOLD_KIND).then(|| match action.and_then(Value::as_str) {
            Some("lift") => Self::Lift,
            _ => Self::Set,
        })
    }
}

impl HoldFact {
    /// Returns the fact of an entry that was appended under this rules version, if it has one.
    pub fn of(entry: &Entry, rules: u32) -> Option<Self> {
        let (subject, action) = match &entry.body {
            Body::RecordAdd(add) => {
                let action = HoldAction::of(&add.kind, add.record.get("action"));
                if action.is_none() && add.content.is_empty() {
                    return None;
                }
                (entry.subject.clone(), action)
            }
            // Before records existed, nodes did not index writes by decision, so they could not find them.
            Body::Write(write) if rules >= Op::RecordAdd.rules() => {
                let decision = Subject::Decision(write.told.decision.clone()?);
                (decision, None)
            }
            _ => return None,
        };

        Some(Self {
            tenant: entry.tenant.clone(),
            subject,
            seq: entry.seq,
            action,
            digests: stored_values(entry),
        })
    }
}

impl Holds {
    /// Adds a fact.
    pub fn add(&mut self, fact: &HoldFact) {
        let tenant = self.tenants.entry(fact.tenant.clone()).or_default();
        let subject = fact.subject.to_string();
        let references = fact
            .digests
            .iter()
            .map(|digest| (*digest, subject.clone(), fact.seq));
        tenant.references.extend(references);

        if let Some(action) = fact.action {
            let latest = tenant.latest.entry(subject).or_insert((fact.seq, action));
            if latest.0 < fact.seq {
                *latest = (fact.seq, action);
            }
        }
    }

    /// Removes the facts of expired entries.
    pub(crate) fn forget(&mut self, expired: &Positions) {
        self.tenants.retain(|_, tenant| {
            tenant.latest.retain(|_, (seq, _)| !expired.contains(*seq));
            tenant
                .references
                .retain(|(_, _, seq)| !expired.contains(*seq));
            !tenant.latest.is_empty() || !tenant.references.is_empty()
        });
    }

    /// Returns whether the subject's latest `hold` record sets a hold.
    pub fn is_held(&self, tenant: &str, subject: &Subject) -> bool {
        let latest = self.latest(tenant, &subject.to_string());
        matches!(latest, Some((_, HoldAction::Set)))
    }

    /// Returns a hold that protects the value: of several, the one whose subject sorts first.
    pub fn protecting(&self, tenant: &str, digest: &[u8; 32]) -> Option<LegalHold> {
        Self::protecting_in(&[self], &[], tenant, digest)
    }

    /// Returns all values of a tenant that a hold protects.
    pub(crate) fn protected(&self, tenant: &str) -> BTreeSet<[u8; 32]> {
        let holds = self.tenants.get(tenant).into_iter();
        let references = holds.flat_map(|holds| &holds.references);
        let is_held = |subject| matches!(self.latest(tenant, subject), Some((_, HoldAction::Set)));
        let held = references.filter(|(_, subject, _)| is_held(subject));
        held.map(|(digest, _, _)| *digest).collect()
    }

    /// Like [`Holds::protecting`], for the union of several collections without expired entries.
    pub(in crate::rules) fn protecting_in(
        collections: &[&Self],
        expired: &[Positions],
        tenant: &str,
        digest: &[u8; 32],
    ) -> Option<LegalHold> {
        let tenants = collections
            .iter()
            .filter_map(|holds| holds.tenants.get(tenant));
        let references = tenants.flat_map(|tenant| {
            let from_digest = tenant.references.range((*digest, String::new(), Seq(0))..);
            from_digest.take_while(|(other, _, _)| other == digest)
        });
        let subjects = references
            .filter(|(_, _, seq)| !expired.iter().any(|positions| positions.contains(*seq)))
            .map(|(_, subject, _)| subject);

        let held = subjects.filter_map(|subject| {
            let records = collections
                .iter()
                .filter_map(|holds| holds.latest(tenant, subject));
            let (seq, action) = records.max_by_key(|(seq, _)| *seq)?;
            (action == HoldAction::Set).then_some((subject, seq))
        });

        let (subject, seq) = held.min()?;
        let subject = subject.clone();
        Some(LegalHold { subject, seq })
    }

    fn latest(&self, tenant: &str, subject: &str) -> Option<(Seq, HoldAction)> {
        self.tenants.get(tenant)?.latest.get(subject).copied()
    }
}
