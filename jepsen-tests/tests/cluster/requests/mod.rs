//! What a request leaves in the ledger, however often it is sent, wherever, and whoever dies.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    unreachable_pub,
    reason = "test"
)]

mod idempotency;
mod invalidated;
mod patterns;
mod point_in_time;
pub mod raw;
mod readme;
mod reads;
