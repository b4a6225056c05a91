//! What stood at a moment of the past.

use bytes::Bytes;
use candor_ledger::entry::{MissReason, Model};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{Held, Past};
use candor_ledger::time::Micros;

use crate::response::recorded::Recorded;
use crate::response::trail::{AuditTrail, TrailEntry};

/// The lifecycle of a subject as it stood at a moment.
///
/// Nothing in it is the answering node's word but what [`PastTrail::caveats`] says: every entry is
/// proved to lie in the log, and what stood follows from the entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastTrail {
    /// The events that had happened by then.
    pub trail: AuditTrail,
    /// The ledger's time at the moment: deadlines are held against it.
    pub time: Micros,
    /// What stood at the moment, if the subject is a fingerprint.
    pub past: Option<Past>,
    /// The first event after the moment, if there was one since. It names the event before, so it
    /// proves that none is missing.
    pub next: Option<Seq>,
    /// The `model.supersede` from the result's model, if one stood by then.
    pub gave_way: Option<TrailEntry>,
    /// The result's model, whether it gave way or not.
    pub(crate) model: Option<Model>,
}

/// What a get was, or would have been, answered at a moment of the past. Not a result: what is in it
/// may have been revoked, superseded or set anew since, so nothing here converts into what a get
/// returns.
///
/// # What is proved
///
/// - The question is an entry of the log, [`PastLookup::read`]: who asked, about what, as of when.
/// - What stood at the moment follows, by the rules of the ledger, from all events of the fingerprint
///   before it, and each of them is proved to lie in the log ([`PastLookup::past`]). The next event
///   after the moment names the one before it. This proves that no event was left out, and so that
///   nothing superseded, revoked or renewed the result in between. The question itself is such an
///   event as soon as it is sealed.
/// - The value hashes to what the write recorded.
///
/// # What is the answering node's word
///
/// What [`PastLookup::caveats`] lists: that the result's *model* had not given way by then (no
/// entry says that a model goes on); where a moment was named by its time, that the ledger had
/// [`PastLookup::size`] entries then, on which nothing else in the answer rests; and that a value is
/// not kept any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastLookup {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) size: TreeSize,
    pub(crate) outcome: PastOutcome,
    pub(crate) read: Recorded,
    pub(crate) past: PastTrail,
    pub(crate) named_by_time: bool,
}

/// What a get met at a moment of the past.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PastOutcome {
    /// A result was ACTIVE, and its value is still kept.
    Value(PastValue),
    /// A result was ACTIVE. Its value is not kept any more, neither by the node that answered nor by
    /// a member that it asked.
    NotKept(Held),
    /// There was nothing to serve, for this reason.
    Nothing(MissReason),
}

/// A value that was ACTIVE once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastValue {
    /// The bytes of the output.
    pub bytes: Bytes,
    /// What its writer called it.
    pub media_type: String,
    /// The result as it stood at the moment: version, write, deadline.
    pub held: Held,
}

impl PastTrail {
    /// The events, for a caller who goes on with them; none are left here.
    pub fn take_trail(&mut self) -> AuditTrail {
        let entries = std::mem::take(&mut self.trail.entries);
        AuditTrail {
            entries,
            ..self.trail.clone()
        }
    }

    /// What is not proved, one sentence each.
    pub fn caveats(&self) -> Vec<String> {
        let mut caveats = Vec::new();
        if self.next.is_none() {
            caveats.push(
                "that no further event had happened by then is the answering node's word: no later \
                 event names the last one"
                    .to_owned(),
            );
        }
        if let (Some(model), None) = (&self.model, &self.gave_way) {
            caveats.push(format!(
                "that model {model} had not given way by then is the answering node's word"
            ));
        }
        caveats
    }
}

impl PastLookup {
    /// What was asked about.
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// How many entries the ledger had at the moment.
    pub fn size(&self) -> TreeSize {
        self.size
    }

    /// The time of the moment, which deadlines were held against.
    pub fn time(&self) -> Micros {
        self.past.time
    }

    /// What a get met.
    pub fn outcome(&self) -> &PastOutcome {
        &self.outcome
    }

    /// The old name of [`PastLookup::outcome`].
    pub fn then(&self) -> &PastOutcome {
        &self.outcome
    }

    /// The `cache.read_as_of` entry that this very question left.
    pub fn read(&self) -> &Recorded {
        &self.read
    }

    /// The events before the moment, and what follows from them.
    pub fn past(&self) -> &PastTrail {
        &self.past
    }

    /// What is not proved, one sentence each.
    pub fn caveats(&self) -> Vec<String> {
        let mut caveats = self.past.caveats();
        if self.named_by_time {
            caveats.push(format!(
                "that the ledger had {} entries by then is the answering node's word",
                self.size
            ));
        }
        if let PastOutcome::NotKept(_) = self.outcome {
            let told = "that the value is not kept any more is the answering node's word";
            caveats.push(told.to_owned());
        }
        caveats
    }
}
