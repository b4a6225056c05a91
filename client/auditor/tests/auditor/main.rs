//! Runs `candor-audit`. One test binary holds every module, so that it is linked only once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

mod cli;
#[cfg(feature = "online")]
mod common;
#[cfg(feature = "online")]
mod expiry;
mod export;
#[cfg(feature = "online")]
mod grpc;
#[cfg(feature = "online")]
mod online;
