//! Every rule of the product: from commands to entries, and from entries to state.
//!
//! [`decide`] answers what is asked of the state and composes the entries that say so. [`evolve`]
//! takes one entry into the state, and refuses what `decide` could not have appended there. A node
//! calls `decide`, which calls `evolve` for each entry. An auditor calls `evolve` alone, and so
//! finds the entry at which a cluster broke the rules, however well it is signed. [`past`] tells
//! what stood at an earlier moment.
//!
//! All of it is pure: time and randomness come with the command ([`Stamp`]), everything else from
//! the records of a [`StateView`], which are themselves a function of the entries before. There is
//! no clock, no random number, no float, no map without order, no configuration.

mod allowed;
mod decide;
mod dedup;
mod effect;
mod error;
mod evolve;
mod index;
mod operation;
mod outcome;
mod overlay;
mod past;
mod state;

pub use allowed::{
    Effective, RULES_KNOWN, RULES_NEWEST, RULES_V1, RULES_V2, SUCCESSORS_MAX, effective, model_of,
};
pub use candor_verify::entry::Params;
pub use decide::{DecideError, Ruling, SealDue, ValueName, decide};
pub use error::{EvolveError, Rule};
pub(crate) use evolve::{Digests, advance};
pub use evolve::{evolve, evolve_all};
pub use index::{Index, model_name, names};
pub use operation::{
    AddRecord, Admin, Attest, Change, EraseValue, Get, Item, ModelSupersede, Operation, ReadAsOf,
    ReadContent, Request, RequestError, Revoke, Set, Stamp, Supersede,
};
pub use outcome::{Answered, ChangeError, Hit, Miss, Outcome, PastRead, Ticked};
pub use past::{Past, PastError, PastTeller, past};
pub(crate) use state::CompactState;
pub use state::{
    Answer, Cascade, Changes, DedupFloor, Held, Key, KeysetName, Lifecycle, LogState, MemoryState,
    ModelSuperseded, Prefix, RECORD_VERSION, REVOKED_MAX, Record, RequestRecord, ResultKind,
    ResultRecord, Standing, StateDigest, StateHasher, StateView, ViewError,
    get_lifecycle as lifecycle, get_log as log, get_result as lookup, resolve_prefix,
};
