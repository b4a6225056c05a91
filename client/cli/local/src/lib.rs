//! Runs clusters of real node processes on this machine, and generates load for them.
//!
//! `candor dev` and the fault tests use this crate. A cluster consists of the same processes,
//! directories and ports as a real deployment. To run another program beside the nodes, implement
//! [`Service`] and wrap it in a [`Process`].
//!
//! ```no_run
//! # #[cfg(feature = "cluster")]
//! # async fn example() -> anyhow::Result<()> {
//! use candor_local::Setup;
//!
//! let mut cluster = Setup::new("target/debug/candor").bootstrap().await?;
//! let client = cluster.client("service-a")?;
//! // ... load ...
//! let leader = cluster.leader().await?;
//! cluster.kill(leader)?;
//! cluster.start(leader).await?;
//! cluster.settle().await?;
//! let same = cluster.compare_ledgers()?;
//! # Ok(())
//! # }
//! ```
//!
//! Running clusters requires the feature `cluster`. Without it, the crate has only [`load`] and
//! [`bootstrap()`], which client-only builds also need. The feature `replay` adds the replay of
//! a recorded trace, and `dev` the cluster of `candor dev` with its demo and sample data.
#![forbid(unsafe_code)]

use std::time::Duration;

mod bootstrap;
#[cfg(feature = "dev")]
pub mod dev;
pub mod load;
#[cfg(feature = "cluster")]
mod nodes;
#[cfg(feature = "dev")]
mod provision;
#[cfg(feature = "replay")]
pub mod replay;
#[cfg(feature = "dev")]
pub mod serve;

pub use bootstrap::{bootstrap, bootstrap_replacing, member_from_identity};
#[cfg(feature = "cluster")]
pub use nodes::*;

/// The timeout for every wait on a cluster. It is long enough for the slowest machine, so that only
/// a hang causes a failure.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
