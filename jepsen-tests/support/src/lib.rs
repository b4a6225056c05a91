//! Fixtures that the tests of several crates share: sample ledgers with real keys, and a mock cluster.
#![forbid(unsafe_code)]
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::needless_pass_by_value,
    clippy::assigning_clones,
    clippy::return_self_not_must_use,
    clippy::too_many_lines,
    reason = "test"
)]

pub mod expired;
pub mod indexed;
#[cfg(feature = "mock")]
pub mod mock;
pub mod pack;
pub mod sample;
pub mod witnessed;
