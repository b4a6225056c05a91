//! The paths of version 0.1.0. New code uses [`candor_runtime`].

pub use candor_runtime::server::{Acceptor, serve};
pub use candor_runtime::stop_signal;
