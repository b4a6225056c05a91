//! Clusters of real node processes, and what breaks the world that they run in.
//!
//! A node is this crate's own binary with its `node` command, which calls the function that
//! `candor node` calls. What a test sees is what an operator would: processes, folders, ports. Clusters
//! themselves are those of `candor_local`.
//!
//! ```no_run
//! # async fn story() -> anyhow::Result<()> {
//! use candor_jepsen::harness::Setup;
//!
//! let mut cluster = Setup::new("target/debug/candor-jepsen").found().await?;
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

pub mod freeze;
pub mod injectors;
pub mod loop_disk;
pub mod namespaces;
pub mod network;
mod programs;
mod testbed;

pub use candor_local::{
    Cluster, PATIENCE, Principal, Same, Setup, folders, found, http, lines_of, node_of,
};
pub use testbed::Testbed;
