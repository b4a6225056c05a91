//! Clusters of real processes, in one program: most of each test is waiting, so they run beside each other.

mod catch_up;
#[cfg(feature = "outside-tools")]
mod clocks;
mod common;
mod crashes;
mod damage;
mod harness;
mod heal;
mod mass_invalidation;
mod membership;
mod range;
mod requests;
mod tiles;
mod trial;
mod upgrade;
mod wire;
