//! Recording a run: the workload, the history on a single clock, and the directory that stores it.
//!
//! These work the same with real and simulated nodes.

mod clients;
mod leaders;
mod membership;
mod recorder;
pub mod served_checkpoint;
mod store;

pub use candor_local::complete_lines;
pub use clients::{ClientPlan, Clients, TIMEOUT, TRY_TIMEOUT};
pub use leaders::Leaders;
pub use membership::{JoinRole, Membership, MembershipChange, execute_change};
pub use recorder::{Recorder, Recording};
pub use store::RunFiles;
