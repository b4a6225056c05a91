//! The rules of the ledger: from commands to entries, and from entries to state.
//!
//! [`decide`] runs requests against the state and builds the entries that record them. [`evolve`]
//! applies one entry to the state, and rejects any entry that `decide` could not have appended
//! there. A node calls `decide`, which calls `evolve` for each entry. An auditor calls only
//! `evolve`, and so finds the entry at which a cluster broke the rules, even if it is validly
//! signed. [`past`] reconstructs a result's state at an earlier point in time.
//!
//! All of this is pure. Time and randomness come with the command ([`Stamp`]); everything else
//! comes from the records of a [`StateView`], which are a function of the earlier entries. There is
//! no clock, random number generator, floating point, unordered map or configuration.

pub(crate) mod allowed;
pub(crate) mod decide;
mod dedup;
mod effect;
pub mod erasure_request;
mod error;
pub(crate) mod evolve;
pub(crate) mod expiry;
mod index;
mod operation;
mod outcome;
pub(crate) mod overlay;
mod past;
pub mod privileged;
pub mod register;
pub mod roles;
pub mod settings;
pub(crate) mod state;

pub use allowed::{
    Effective, RULES_NEWEST, RULES_V1, RULES_V2, RULES_V3, RULES_V4, RULES_V5, RULES_V6,
    SUCCESSORS_MAX, effective, model_of,
};
pub use candor_verify::entry::Params;
pub use decide::{DecideError, Ruling, SealDue, ValueName, decide};
pub use error::{EvolveError, Rule};
pub(crate) use evolve::{Digests, advance, advance_stub, obstructed};
pub use evolve::{evolve, evolve_all};
pub use index::{ID_FIELDS, Index, id_name, key_name, model_name, names, observed_model_name};
pub use operation::{
    AddRecord, Admin, Attest, Change, EraseValue, Get, Item, ModelSupersede, Operation, ReadAsOf,
    ReadContent, Request, RequestError, Revoke, Set, Stamp, Supersede,
};
pub use outcome::{ChangeError, Hit, Miss, Outcome, PastRead, RecordedResponse, TickSummary};
pub use past::{Past, PastBuilder, PastError, past};
pub(crate) use state::CompactState;
pub use state::{
    Cascade, Changes, DedupFloor, HOLD_KIND, HoldAction, HoldFact, Holds, Key, KeysetName,
    LegalHold, Lifecycle, LogState, MemoryState, ModelSuperseded, Prefix, RECORD_VERSION,
    REVOKED_MAX, Record, RequestRecord, Response, ResultKind, ResultRecord, ResultStatus,
    StateDigest, StateHasher, StateView, StoredResult, ViewError, get_lifecycle as lifecycle,
    get_log as log, get_result as lookup, resolve_prefix,
};

// For ledgers with expiries.
