//! A node as a cluster member: identity, keys, membership, peer connections, snapshots and repair.

pub(crate) mod archiver;
mod bookmark;
pub(crate) mod compactor;
pub mod continuation;
pub mod events;
pub mod genesis;
mod holds;
pub mod identity;
pub mod invitation;
mod joining;
pub mod keys;
pub mod members;
pub mod monitors;
mod new_member;
pub(crate) mod outputs;
pub mod peers;
pub mod redo;
mod redundant_copy;
pub mod restore;
mod rewriter;
pub(crate) mod rotation;
pub mod snapshot;
mod value_archiver;
pub mod verifier;

pub use members::{Cluster, NewMember};

pub use crate::commit::markers::MarkerRequest;
