//! The Candor server: a library that runs one node.
//!
//! A request passes through these modules in order, and each depends only on those after it:
//!
//! - [`api`] authenticates and validates requests.
//! - [`cluster`] manages identity, membership and communication with the other nodes.
//! - [`commit`] orders commands through Raft and applies them.
//! - [`data`] stores the Raft log, the ledger and the state.
//! - [`env`](mod@env) wraps the operating system.
//!
//! [`node`] starts and stops all of them. `ARCHITECTURE.md` describes the design.
#![forbid(unsafe_code)]

pub mod api;
pub mod cluster;
pub mod commit;
pub mod config;
pub mod data;
pub mod env;
pub mod error;
pub mod force_new_cluster;
pub mod metrics;
pub mod node;
pub mod process;
