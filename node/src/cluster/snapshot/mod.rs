//! Snapshots made of verified ledger files. They allow the Raft log to be purged, and let a node
//! that needs purged entries catch up.
//!
//! A snapshot is a pair (j, s), where s is a sealed size and j is the log ID of the command that
//! closed it. Raft delivers its [`Manifest`]. Entries and notes are fetched from any peer, verified
//! and staged ([`fetch`], [`incoming`]). The node then restarts in-process, extends its ledger to
//! s, writes a marker at (j, s) and starts its Raft log after j ([`install`]). The state is never
//! transferred, because it is derived from the ledger. Of the entry files in its archive, the node
//! stages and installs only the leaves and the index.
//!
//! ```text
//! apply:  seal at j ........ checkpoint s            -> SnapshotRegistry::sealed
//! lane:   ........ two markers at or above j         -> (j, s) may be offered
//! purge:  the log has grown: `snapshot` file, then openraft purges up to an older j   (purge.rs)
//! ```
//!
//! The set of checkpoints stored at j is a function of the Raft log, so the manifest lists it. A
//! listed note that the peers have since pruned is skipped. That is safe: only a command after j
//! can have pruned it, the receiver applies that command too, and pruning removes a checkpoint
//! regardless of whether the others are present.

pub(super) mod erased;
pub mod fetch;
pub mod incoming;
pub mod install;
pub mod purge;
pub mod roster;
pub mod values;

#[cfg(test)]
mod tests;
