//! Fault tests on clusters of real node processes.
//!
//! [`trial`] is the Jepsen-style test: a random nemesis, a recorded history and all checkers. Each
//! of the other modules tests one scenario in depth.

pub mod catch_up;
pub mod disk_full;
pub mod mass_invalidation;
pub mod power_loss;
pub mod trial;
pub mod upgrade;
