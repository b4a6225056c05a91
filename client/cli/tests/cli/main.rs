//! Runs the `candor` program. One test binary holds every module, so that it is linked only once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

#[cfg(feature = "server")]
mod access;
mod backup;
#[cfg(all(feature = "outside-programs", feature = "s3", feature = "server"))]
mod bucket;
mod common;
#[cfg(feature = "server")]
mod defaults;
mod dev;
#[cfg(feature = "server")]
mod doctor;
#[cfg(feature = "server")]
mod environment;
mod erasure;
mod holds;
#[cfg(all(
    target_os = "linux",
    feature = "network-namespaces",
    feature = "server"
))]
mod hosts;
#[cfg(feature = "server")]
mod init;
mod local;
mod node;
#[cfg(feature = "server")]
mod omissions;
mod records;
#[cfg(all(target_os = "linux", feature = "server"))]
mod recovery;
#[cfg(feature = "server")]
mod replay;
#[cfg(feature = "server")]
mod saved_files;
// Each node has a loopback address of its own, and other systems configure only 127.0.0.1.
#[cfg(target_os = "linux")]
mod secured;
#[cfg(feature = "server")]
mod serve;
mod usage;
#[cfg(feature = "server")]
mod verify;
