//! This node among the others: who it is, who they are, and what one gives or takes over from
//! another.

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
