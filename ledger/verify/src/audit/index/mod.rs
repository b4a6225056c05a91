//! Proofs that some entries are all that were recorded under a name, or that there are none.
//!
//! Every entry has [`names`]. A [`Run`] is a Merkle tree over the sorted (name, position) pairs of
//! a range of entries, and its root is recorded in the ledger. A [`Slice`] of each run shows one
//! name's leaves between their neighbours.
//!
//! A proof about a person also shows the tenant's [`ProvedRegister`]. Its [`Coverage`] says whether
//! the names are those of every spelling under every key.
//!
//! The operator makes the runs, so they count only once somebody else has recomputed them from all
//! entries: a checker in the policy, or the auditor's own replay. Start with
//! [`verify_index_evidence`].

mod coverage;
mod event;
pub(crate) mod expiries;
pub(crate) mod file;
mod leaf;
mod listing;
mod name;
mod person;
mod register;
mod run;
pub(crate) mod verdict;

pub use coverage::{Coverage, Shown};
pub use event::{Event, Selector, starts_rules_4};
pub use file::{
    INDEX_FORMAT, INDEX_FORMAT_V2, INDEX_FORMAT_V3, IndexEntry, IndexEvidence, MATCHES_MAX,
    NAMES_MAX, NAMES_MAX_V2, is_index_evidence,
};
pub use leaf::{Group, LEAF_LEN, Leaf};
pub use name::{By, Name, is_indexed, names};
pub use person::ExpectedPerson;
pub use register::ProvedRegister;
pub use run::{MalformedRun, RUN_SCHEMA, Run, RunProof, Slice, SliceError, shows_rules_4};
pub use verdict::{ExpectedIndex, IndexReport, verify_index_evidence};
