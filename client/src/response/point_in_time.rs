//! The results of point-in-time lookups.

use bytes::Bytes;
use candor_ledger::entry::{MissReason, Model};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{Past, StoredResult};
use candor_ledger::time::Micros;

use crate::response::recorded::Recorded;
use crate::response::trail::{AuditTrail, TrailEntry};

/// A subject's lifecycle as it was at a past moment.
///
/// Every entry is proved to be included in the log, and the state is derived from the entries.
/// [`PastTrail::caveats`] lists what only the responding node asserts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastTrail {
    /// The events up to the moment.
    pub trail: AuditTrail,
    /// The ledger time at the moment, against which expiry is evaluated.
    pub time: Micros,
    /// The state at the moment, if the subject is a fingerprint.
    pub past: Option<Past>,
    /// The first event after the moment, if any. It refers to its predecessor, which proves that no
    /// event is missing.
    pub next: Option<Seq>,
    /// The `model.supersede` entry of the result's model, if the model was superseded by then.
    pub gave_way: Option<TrailEntry>,
    /// The result's model, whether superseded or not.
    pub(crate) model: Option<Model>,
}

/// The outcome that a get had, or would have had, at a past moment. The result may since have been
/// revoked, superseded or replaced, so this type deliberately does not convert to the return types
/// of a get.
///
/// # What is proved
///
/// - The request is itself an entry, [`PastLookup::read`], with the caller, the subject and the
///   moment.
/// - The state at the moment follows by the ledger rules from all earlier events of the
///   fingerprint, and each is proved to be included in the log ([`PastLookup::past`]). The first
///   event after the moment refers to its predecessor. This proves that no event was omitted, and
///   thus that nothing superseded, revoked or renewed the result in between. Once sealed, the
///   request itself is such an event.
/// - The value matches the hash that the write recorded.
///
/// # What only the responding node asserts
///
/// [`PastLookup::caveats`] lists these claims:
///
/// - The result's *model* had not been superseded by then. No entry confirms that a model is still
///   current.
/// - If the moment was given as a time, the ledger had [`PastLookup::size`] entries then. Nothing
///   else in the response depends on this.
/// - A value is no longer stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastLookup {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) size: TreeSize,
    pub(crate) outcome: PastOutcome,
    pub(crate) read: Recorded,
    pub(crate) past: PastTrail,
    pub(crate) named_by_time: bool,
}

/// The outcome of a get at a past moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PastOutcome {
    /// A result was ACTIVE, and its value is still stored.
    Value(PastValue),
    /// A result was ACTIVE, but neither the responding node nor the members that it asked still
    /// store the value.
    NotKept(StoredResult),
    /// The get was a miss, for this reason.
    Nothing(MissReason),
}

/// A value that was ACTIVE at a past moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastValue {
    /// The bytes of the output.
    pub bytes: Bytes,
    /// The media type that the writer declared.
    pub media_type: String,
    /// The result at that moment: its version, write entry and expiry.
    pub held: StoredResult,
}

impl PastTrail {
    /// Moves the events out, leaving this trail empty.
    pub fn take_trail(&mut self) -> AuditTrail {
        let entries = std::mem::take(&mut self.trail.entries);
        AuditTrail {
            entries,
            ..self.trail.clone()
        }
    }

    /// Lists what is not proved, one sentence per item.
    pub fn caveats(&self) -> Vec<String> {
        let mut caveats = Vec::new();
        if self.next.is_none() {
            caveats.push(
                "only the responding node asserts that no further event had happened by \
                     then: no later event refers to the last one"
                    .to_owned(),
            );
        }
        if let Some(model) = &self.model
            && self.gave_way.is_none()
        {
            caveats.push(format!(
                "only the responding node asserts that model {model} had not been \
                     superseded by then"
            ));
        }
        caveats
    }
}

impl PastLookup {
    /// The requested fingerprint.
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// The number of entries in the ledger at the moment.
    pub fn size(&self) -> TreeSize {
        self.size
    }

    /// The time of the moment, against which expiry was evaluated.
    pub fn time(&self) -> Micros {
        self.past.time
    }

    /// The outcome of a get at the moment.
    pub fn outcome(&self) -> &PastOutcome {
        &self.outcome
    }

    /// The `cache.read_as_of` entry that this lookup appended.
    pub fn read(&self) -> &Recorded {
        &self.read
    }

    /// The events before the moment, and the state derived from them.
    pub fn past(&self) -> &PastTrail {
        &self.past
    }

    /// Lists what is not proved, one sentence per item.
    pub fn caveats(&self) -> Vec<String> {
        let mut caveats = self.past.caveats();
        if self.named_by_time {
            caveats.push(format!(
                "only the responding node asserts that the ledger had {} entries by then",
                self.size
            ));
        }
        if let PastOutcome::NotKept(_) = self.outcome {
            let caveat = "only the responding node asserts that the value is no longer stored";
            caveats.push(caveat.to_owned());
        }
        caveats
    }
}
