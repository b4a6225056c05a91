//! From an operation to an entry: commands, their one order, and what each node does with them.

pub mod applied;
pub mod apply;
pub mod clock;
pub mod clock_step;
pub mod command;
pub mod consensus;
pub mod manifest;
pub mod marker_queue;
pub mod markers;
pub mod outcome;
pub mod proposer;
mod seal_group;
pub mod sealer;
pub mod snapshots;

#[doc(hidden)]
pub use self::{marker_queue as offers, snapshots as shelf};
