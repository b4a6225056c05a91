//! Tests on clusters of real processes. They mostly wait, so they share one program and run in
//! parallel.

mod catch_up;
#[cfg(feature = "outside-tools")]
mod clocks;
mod common;
mod crashes;
mod damage;
mod expiry;
mod harness;
mod heal;
mod history;
mod mass_invalidation;
mod membership;
mod range;
mod requests;
mod tiles;
mod trial;
mod upgrade;
mod wire;
