//! Recorded runs: clients that ask everything, what they saw on one clock, and the folder it is stored in.
//!
//! Where the nodes run, on a machine or in a simulation, is the business of whoever records.

mod clients;
mod leaders;
mod membership;
mod recorder;
pub mod served_checkpoint;
mod store;

pub use candor_local::lines_of;
pub use clients::{Ask, Clients, TIMEOUT, TRY_TIMEOUT};
pub use leaders::Leaders;
pub use membership::{Membership, Order, Rank, carry_out};
pub use recorder::{Recorder, Taken};
pub use store::Stored;
