//! The services that run beside a cluster. Each is an ordinary client, off the commit path.
//!
//! - `anchor` sends the ledger's state to witnesses, time-stamp authorities and a locked bucket. It
//!   also builds the index behind proofs of completeness, and serves them.
//! - `feed` sends sealed, verified entries to a log system.
//! - [`backup`] copies a cluster's data, audits the copy, and restores it.
//!
//! All but creating and verifying backups needs the feature `server`.
//!
//! Nothing here prints or parses a command line: a service takes options, and returns its result or
//! reports through a callback. The anchor logs with `tracing`.
#![forbid(unsafe_code)]

#[cfg(feature = "server")]
pub mod anchor;
pub mod backup;
mod clock;
#[cfg(feature = "server")]
pub mod feed;
pub mod files;
pub mod human;
#[cfg(feature = "server")]
mod index;
pub mod recovery;
pub mod secrets;

/// The caller's options are invalid or contradict each other.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Usage(pub String);
