//! Clusters of real node processes on this machine, and load for them.
//!
//! `candor dev` and the fault tests run their nodes by this, and whatever else needs a cluster can.
//! What a user sees is what an operator would: processes, folders, ports. Any other program that is to
//! run beside the nodes is a [`Service`] in a [`Process`] of its own.
//!
//! ```no_run
//! # #[cfg(feature = "cluster")]
//! # async fn story() -> anyhow::Result<()> {
//! use candor_local::Setup;
//!
//! let mut cluster = Setup::new("target/debug/candor").found().await?;
//! let client = cluster.client("service-a")?;
//! // ... load ...
//! let leader = cluster.leader().await?;
//! cluster.kill(leader)?;
//! cluster.start(leader).await?;
//! cluster.settle().await?;
//! let same = cluster.same_ledgers()?;
//! # Ok(())
//! # }
//! ```
//!
//! Feature `cluster` brings all of this; without it there are [`load`] and [`found()`], which a client
//! without a server needs as well.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

use std::time::Duration;

mod found;
pub mod load;
#[cfg(feature = "cluster")]
mod nodes;

pub use found::{found, found_after, node_of};
#[cfg(feature = "cluster")]
pub use nodes::*;

/// Whatever a cluster is waited for takes less, on the slowest machine: a hang, not a slow step,
/// becomes a failure.
pub const PATIENCE: Duration = Duration::from_secs(90);
