//! From an operation to an entry: commands, their one order, and what each node does with them.

pub mod applied;
pub mod apply;
pub mod clock;
pub mod clock_step;
pub mod command;
pub mod consensus;
mod group;
pub mod manifest;
pub mod markers;
pub mod offers;
pub mod outcome;
pub mod proposer;
pub mod sealer;
pub mod shelf;
