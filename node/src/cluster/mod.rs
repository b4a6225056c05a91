//! A node as a cluster member: identity, keys, membership, peer connections, snapshots and repair.

mod copies;
pub mod duties;
pub mod events;
pub mod genesis;
pub mod identity;
pub mod invitation;
pub mod keys;
pub mod members;
pub mod peers;
pub mod redo;
pub mod restore;
pub mod snapshot;
pub mod verifier;

pub use members::{Cluster, NewMember};

pub use crate::commit::markers::MarkerRequest;
