//! Clusters of real node processes, and fault injection for their environment.
//!
//! Each node is this crate's own program running its `node` command, which calls the same function
//! as `candor ops node`. The clusters come from `candor_local`, and have the same processes,
//! directories and ports as a real deployment.
//!
//! ```no_run
//! # async fn example() -> anyhow::Result<()> {
//! use candor_jepsen::harness::Setup;
//!
//! let mut cluster = Setup::new("target/debug/candor-jepsen").bootstrap().await?;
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

pub mod freeze;
pub mod injectors;
pub mod loop_disk;
pub mod namespaces;
pub mod network;
mod programs;
mod testbed;

pub use candor_local::{
    Cluster, DirectorySize, Principal, Setup, WAIT_TIMEOUT, bootstrap, complete_lines, directories,
    http, member_from_identity,
};
pub use testbed::Testbed;
