//! The entries that requests append, across retries, nodes and crashes.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    unreachable_pub,
    reason = "test"
)]

mod cache_guide;
mod concurrent;
mod deliveries;
mod idempotency;
mod invalidated;
mod keys;
mod patterns;
mod point_in_time;
pub mod raw;
mod reads;
