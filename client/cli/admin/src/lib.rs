//! Sets up and checks a Candor installation: the logic of `candor ops init` and `candor doctor`.
//!
//! This crate is internal to the `candor` program, and has no stable interface. Nothing here prints
//! or parses a command line.
#![forbid(unsafe_code)]

pub mod ca;
pub mod certs;
pub mod cluster;
#[cfg(feature = "server")]
pub mod doctor;
pub mod files;
#[cfg(feature = "server")]
pub mod init;
#[cfg(feature = "server")]
pub mod service_list;

pub use cluster::Cluster;
