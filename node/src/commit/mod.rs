//! The commit path: batches operations into commands, orders them with Raft, applies them to the
//! ledger on every node, and seals the result.

pub mod applied;
pub mod apply;
pub mod clock;
pub mod clock_step;
pub mod command;
pub mod consensus;
pub(crate) mod duties;
mod expiry;
pub(crate) mod keyring;
pub mod manifest;
pub mod marker_queue;
pub mod markers;
pub mod outcome;
pub(crate) mod precondition;
pub mod proposer;
mod seal_group;
pub mod sealer;
pub mod snapshots;
