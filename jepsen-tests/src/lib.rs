//! Candor's fault tests and benchmarks.
//!
//! - [`harness`] runs clusters of real node processes and injects faults into them.
//! - [`workload`], [`sustained`] and [`expiry`] generate load.
//! - [`recording`] records what clients observe as a [`history`], which the checkers in [`check`]
//!   verify. The simulation uses these three as well.
//! - [`faults`] has the fault tests, and [`benchmarks`] the benchmarks.
//!
//! The `candor-jepsen` program runs each of these, and is also the node program of their clusters.
#![forbid(unsafe_code)]

pub mod benchmarks;
pub mod check;
pub mod expiry;
pub mod faults;
pub mod harness;
pub mod history;
pub mod recording;
pub mod sustained;
pub mod wire;
pub mod workload;

/// Runs a command's future on a new multi-threaded runtime.
///
/// # Errors
/// Fails if the runtime cannot be built or the command fails.
pub fn block_on(command: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?
        .block_on(command)
}
