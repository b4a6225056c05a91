//! Sets up and checks a Candor installation: the logic of `candor ops init` and `candor doctor`.
//!
//! This crate is internal to the `candor` program, and has no stable interface. Nothing here prints
//! or parses a command line.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod ca;
#[doc(hidden)]
pub mod certs;
#[doc(hidden)]
pub mod cluster;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod doctor;
pub mod files;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod init;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod service_list;

#[doc(hidden)]
pub use cluster::Cluster;
