//! The history of a run, as observed by its clients and its nemesis.
//!
//! A history is a list of [`Event`]s ordered by one monotonic clock. A process invokes an
//! operation, which completes with `:ok`, `:fail` or `:info` (see [`Outcome`]). The keys are
//! Jepsen's, so its tools can read the EDN format. The JSON format has the same content, one event
//! per line.
//!
//! ```text
//! {:index 4, :time 1203944, :process 3, :type :invoke, :f :get, :value {:key "acme/9f.."}, :node 2}
//! {:index 5, :time 1904100, :process 3, :type :ok, :f :get, :value {:found :hit, :output "51..", ..}, :node 2}
//! ```

mod classify;
mod codec;
mod operations;
mod sdk;
mod term;

use candor_ledger::entry::MissReason;

pub use classify::{Class, Tries, class_of, class_of_code, is_alarm};
pub use codec::ParseError;
pub use operations::{Malformed, Operation, Outcome, merge_retries};
pub use sdk::Completion;
pub use term::{Term, TermError};

/// All events of a run, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The events by ascending `index`, starting at 0.
    pub events: Vec<Event>,
}

/// An invocation, completion or fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Its position in the history.
    pub index: u64,
    /// Nanoseconds on the harness's monotonic clock, taken before a request is sent or after a
    /// response is received.
    pub time_ns: u64,
    /// The process that it belongs to.
    pub process: Process,
    /// The node that was tried first; the SDK may move on to others.
    pub node: Option<u64>,
    /// Its type and value.
    pub kind: EventKind,
}

/// A sequential actor in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Process {
    /// A logical client. After an `:info` it is retired, and its thread continues as a new process.
    Client(u64),
    /// The process that injects and heals faults.
    Nemesis,
}

/// The type and value of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// `:invoke`: a client is about to send a request.
    Invoke(Invocation),
    /// `:ok`: the response was verified and is in the ledger.
    Ok {
        /// The operation's function.
        f: F,
        /// The response.
        response: Response,
    },
    /// `:fail`: the call certainly appended no entry, and never will.
    Fail(OpError),
    /// `:info`: the call may have taken effect, or still may.
    Info(OpError),
    /// An action of the nemesis.
    Fault(Fault),
}

/// The function of an operation, Jepsen's `:f`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum F {
    /// An auditor's attestation.
    Attest,
    /// A lookup.
    Get,
    /// A request for an entry's proof.
    Receipt,
    /// Undoing a revocation.
    Reinstate,
    /// Undoing the retirement of a model.
    ReinstateModel,
    /// Retiring a model.
    RetireModel,
    /// A revocation.
    Revoke,
    /// Storing a result.
    Set,
    /// Superseding a result, or refreshing it.
    Supersede,
}

/// An operation's function and arguments. A key is `<tenant>/<64 hex digits of the fingerprint>`;
/// an output is the 64 hex digits of its SHA3-256.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invocation {
    /// Records an auditor's attestation.
    Attest {
        /// The result's key.
        key: String,
    },
    /// Looks up a result.
    Get {
        /// The result's key.
        key: String,
    },
    /// Requests the proof of an entry.
    Receipt {
        /// The entry's sequence number.
        seq: u64,
    },
    /// Undoes a revocation.
    Reinstate {
        /// The result's key.
        key: String,
        /// The output's digest.
        output: String,
    },
    /// Undoes the retirement of a key's own model.
    ReinstateModel {
        /// The result's key.
        key: String,
    },
    /// Retires the model that this key alone has, in favour of [`crate::workload::NEXT_MODEL`].
    RetireModel {
        /// The result's key.
        key: String,
    },
    /// Revokes an output.
    Revoke {
        /// The result's key.
        key: String,
        /// The output's digest.
        output: String,
    },
    /// Stores an output.
    Set {
        /// The result's key.
        key: String,
        /// The output's digest.
        output: String,
        /// The time to live.
        ttl_ms: u64,
    },
    /// Supersedes a result.
    Supersede {
        /// The result's key.
        key: String,
        /// The replacement's key. For a refresh, it is `key`.
        successor: String,
    },
}

/// A verified response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The entry that backs the response: the request's own, except for [`Invocation::Receipt`].
    pub seq: u64,
    /// That entry's ledger time in microseconds, if the response includes it.
    pub time_us: Option<u64>,
    /// The request ID, if the response includes it. For a receipt, it is not the entry's.
    pub request: Option<String>,
    /// Whether a request with the same ID had already taken effect.
    pub replayed: bool,
    /// The size of the latest checkpoint that came with the response.
    pub size: Option<u64>,
    /// The result.
    pub result: OpResult,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OpResult {
    /// The attestation was recorded.
    Attested,
    /// A different output is already stored.
    Conflict {
        /// The stored output.
        held: String,
    },
    /// A value was served.
    Hit {
        /// Its digest.
        output: String,
        /// Version of the result.
        version: u64,
        /// The latest entry that wrote it.
        write_seq: u64,
    },
    /// The lookup was a miss.
    Missed(Miss),
    /// The proof is valid.
    Proved,
    /// The state does not allow the operation, and an entry records that.
    Refused {
        /// The stable reason.
        reason: String,
        /// The successor, if it caused the refusal.
        successor: Option<String>,
    },
    /// The output may be served again.
    Reinstated {
        /// Version of the result.
        version: u64,
    },
    /// The output may not be served any more.
    Revoked {
        /// Version of the result.
        version: u64,
    },
    /// The result or its model was superseded, perhaps by itself.
    Superseded,
    /// The output was stored.
    Written {
        /// Version of the result.
        version: u64,
        /// Whether it was already stored, so that only its expiry time changed.
        renewed: bool,
        /// The expiry time, in microseconds of ledger time.
        expires_us: u64,
    },
}

/// The reason for a miss. A successor is given as a key.
pub type Miss = MissReason<String>;

/// The error of a call that got no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpError {
    /// The operation's function.
    pub f: F,
    /// The stable error code. Never empty.
    pub error: String,
    /// The request ID, if known.
    pub request: Option<String>,
}

/// An action of the nemesis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Its name, such as `kill`.
    pub name: String,
    /// Whether the fault starts or stops.
    pub step: Step,
    /// The affected nodes.
    pub nodes: Vec<u64>,
}

/// The start or end of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// The fault has taken effect, or may have.
    Start,
    /// The fault has certainly ended. A crash ends when the node has been restarted.
    Stop,
}

/// Returns a subject's key: `<tenant>/<hex>` for a fingerprint in any tagged form, otherwise the
/// subject itself.
pub fn key_of(tenant: &str, subject: &str) -> String {
    let digest = subject.strip_prefix("fingerprint:").unwrap_or(subject);
    match digest.strip_prefix("sha3-256:") {
        Some(hex) => format!("{tenant}/{hex}"),
        None => subject.to_owned(),
    }
}

/// Returns the hex digits of a digest, with or without its tag.
pub fn hex_of(digest: &str) -> String {
    let raw = digest.strip_prefix("sha3-256:");
    raw.unwrap_or(digest).to_owned()
}

impl Response {
    /// Creates a response that has only a sequence number and a result.
    pub fn new(seq: u64, result: OpResult) -> Self {
        Self {
            seq,
            time_us: None,
            request: None,
            replayed: false,
            size: None,
            result,
        }
    }
}

impl OpResult {
    /// Whether this is a possible result of the function `f`.
    pub fn is_of(&self, f: F) -> bool {
        match self {
            Self::Attested => f == F::Attest,
            Self::Conflict { .. } | Self::Written { .. } => f == F::Set,
            Self::Hit { .. } | Self::Missed(_) => f == F::Get,
            Self::Proved => f == F::Receipt,
            Self::Refused { .. } => f.is_change(),
            Self::Reinstated { .. } => f == F::Reinstate,
            Self::Revoked { .. } => f == F::Revoke,
            Self::Superseded => matches!(f, F::ReinstateModel | F::RetireModel | F::Supersede),
        }
    }
}

impl Invocation {
    /// Returns the function.
    pub fn f(&self) -> F {
        match self {
            Self::Attest { .. } => F::Attest,
            Self::Get { .. } => F::Get,
            Self::Receipt { .. } => F::Receipt,
            Self::Reinstate { .. } => F::Reinstate,
            Self::ReinstateModel { .. } => F::ReinstateModel,
            Self::RetireModel { .. } => F::RetireModel,
            Self::Revoke { .. } => F::Revoke,
            Self::Set { .. } => F::Set,
            Self::Supersede { .. } => F::Supersede,
        }
    }

    /// Whether it is a refresh or a retirement, after which the same output can be stored again.
    pub fn ends_without_bar(&self) -> bool {
        match self {
            Self::RetireModel { .. } => true,
            Self::Supersede { key, successor } => key == successor,
            _ => false,
        }
    }

    /// Returns the key, if the operation has one.
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Attest { key }
            | Self::Get { key }
            | Self::Reinstate { key, .. }
            | Self::ReinstateModel { key }
            | Self::RetireModel { key }
            | Self::Revoke { key, .. }
            | Self::Set { key, .. }
            | Self::Supersede { key, .. } => Some(key),
            Self::Receipt { .. } => None,
        }
    }
}

impl F {
    /// All functions, in alphabetical order.
    pub const ALL: [Self; 9] = [
        Self::Attest,
        Self::Get,
        Self::Receipt,
        Self::Reinstate,
        Self::ReinstateModel,
        Self::RetireModel,
        Self::Revoke,
        Self::Set,
        Self::Supersede,
    ];

    /// Returns the name used in histories.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Attest => "attest",
            Self::Get => "get",
            Self::Receipt => "receipt",
            Self::Reinstate => "reinstate",
            Self::ReinstateModel => "reinstate-model",
            Self::RetireModel => "retire-model",
            Self::Revoke => "revoke",
            Self::Set => "set",
            Self::Supersede => "supersede",
        }
    }

    /// Whether the operation appends its own entry and takes effect at most once.
    pub fn is_change(self) -> bool {
        !matches!(self, Self::Get | Self::Receipt)
    }

    /// Whether the operation appends its own entry.
    pub fn makes_entry(self) -> bool {
        self != Self::Receipt
    }
}

#[cfg(test)]
mod tests;
