//! Node processes and the cluster that they form.

mod cluster;
pub mod directories;
pub mod http;
mod ledgers;
mod node;
mod operate;
pub(crate) mod ports;
mod process;
mod random;
mod setup;

pub use cluster::Cluster;
pub use directories::DirectorySize;
pub use ledgers::complete_lines;
pub use node::{Hosts, Node};
pub(crate) use process::StartupError;
pub use process::{Process, Service};
pub use random::random_name;
pub use setup::{Principal, Setup};
