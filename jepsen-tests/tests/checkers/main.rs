//! Tests the checkers on invalid runs, on valid runs, and against other checkers.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

mod corpus;
mod mutations;
mod orders;
mod planted;
mod random;
mod rules;
mod scenario;
mod stored;
mod world;
