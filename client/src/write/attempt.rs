//! What a way in says about a record's past, which decides the stages that it needs.

use candor_ledger::entry::Subject;
use candor_ledger::ids::RequestId;
use candor_ledger::time::Micros;

use crate::request::parsed::ParsedRecord;

/// A record for a [`Writer`](crate::internal::Writer).
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The record.
    pub parsed: ParsedRecord,
    /// Whether, and how, it may have been sent before.
    pub attempt: Attempt,
    /// Whether what it reports has happened already, so that a refusal would only lose the record.
    pub is_decided: bool,
}

/// Whether a record may have been sent before, and how the earlier copy is recognised.
#[derive(Clone, Debug)]
pub enum Attempt {
    /// It is new, even if an equal one is in the ledger.
    First,
    /// It was sent as this request, whose outcome is unknown.
    After(RequestId),
    /// Any equal record counts as an earlier copy.
    Deduplicated,
    /// Its `source_id` is made from an idempotency key. Only the same caller's copy counts.
    Keyed {
        /// Whether that may be too new for a search to find it without a read barrier.
        may_be_recent: bool,
    },
    /// It has waited in a journal.
    Queued(Queued),
}

/// What a journal knows about one of its records.
#[derive(Clone, Debug)]
pub struct Queued {
    /// The time from which erasures cover it.
    pub since: Micros,
    /// Whether an equal record in the ledger is its earlier copy.
    pub may_be_recorded: bool,
    /// The other subjects under which that copy may be.
    pub earlier_subjects: Vec<Subject>,
    /// Whether a caller of the JSON API may have sent it before, when it got another number.
    pub is_numbered_request: bool,
    /// Whether it has another record's contents under roles of its own, so that any erasure takes all.
    pub is_stand_in: bool,
    /// The erased roles that an earlier attempt has found, or an empty list for all.
    pub erased: Option<Vec<String>>,
}

impl Outgoing {
    /// Describes a new record whose caller can still act on a refusal.
    pub fn new(parsed: ParsedRecord) -> Self {
        Self {
            parsed,
            attempt: Attempt::First,
            is_decided: false,
        }
    }
}

impl Attempt {
    /// Whether the earlier copy is looked for in the record's case, so that it must go where that went.
    pub(super) fn is_compared_in_case(&self) -> bool {
        match self {
            Self::First | Self::Keyed { .. } => false,
            Self::After(_) | Self::Deduplicated => true,
            Self::Queued(queued) => queued.may_be_recorded,
        }
    }

    pub(super) fn queued(&self) -> Option<&Queued> {
        match self {
            Self::Queued(queued) => Some(queued),
            _ => None,
        }
    }
}
