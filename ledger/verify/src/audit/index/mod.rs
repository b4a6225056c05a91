//! Proofs that some entries are all that were recorded under a name, or that there are none.
//!
//! Every entry has [`names`]. A [`Run`] is a Merkle tree over the sorted (name, position) pairs of
//! a range of entries, and its root is recorded in the ledger. A [`Slice`] of each run shows one
//! name's leaves between their neighbours.
//!
//! The operator makes the runs, so they count only once somebody else has recomputed them from all
//! entries: a checker in the policy, or the auditor's own replay.

mod leaf;
mod name;
mod run;

pub use leaf::{Group, LEAF_LEN, Leaf};
pub use name::{By, Name, is_indexed, names};
pub use run::{MalformedRun, RUN_SCHEMA, Run, RunProof, Slice, SliceError};
