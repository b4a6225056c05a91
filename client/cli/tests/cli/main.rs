//! Runs the `candor` program. One test binary holds every module, so that it is linked only once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

mod backup;
#[cfg(all(feature = "outside-programs", feature = "s3", feature = "server"))]
mod bucket;
mod common;
mod dev;
mod holds;
#[cfg(all(feature = "network-namespaces", feature = "server"))]
mod hosts;
mod local;
mod node;
mod records;
#[cfg(feature = "server")]
mod replay;
#[cfg(feature = "server")]
mod saved_files;
mod secured;
mod usage;
#[cfg(feature = "server")]
mod verify;
