//! The mechanisms that Candor's programs share, each in one version.
//!
//! | item | feature | for |
//! | --- | --- | --- |
//! | [`Backoff`] | none | the delays between attempts |
//! | [`duration`] | none | durations in flags and configuration files |
//! | `now` | none | the wall clock |
//! | `locked` | none | locks in a process that may fork |
//! | `stop_signal` | `signal` | SIGTERM and Ctrl-C |
//! | `server` | `server` | HTTP listeners, with TLS, timeouts and graceful shutdown |
//! | `client` | `client` | HTTP requests |
//!
//! The node does not use this crate: its clock, signals and sockets are behind the interface that
//! the simulation replaces.
#![forbid(unsafe_code)]

mod backoff;
#[cfg(feature = "client")]
pub mod client;
mod clock;
pub mod duration;
mod lock;
#[cfg(any(feature = "client", feature = "server"))]
mod pem;
#[cfg(feature = "server")]
pub mod server;
#[cfg(feature = "signal")]
mod signal;

pub use backoff::Backoff;
pub use clock::{accept_clock, check_clock, now};
pub use lock::locked;
#[cfg(feature = "signal")]
pub use signal::stop_signal;
