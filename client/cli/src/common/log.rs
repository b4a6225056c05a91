//! The log of the commands that serve until they are stopped.

use std::io::{self, IsTerminal as _};

use tracing_subscriber::EnvFilter;

/// Sends the events that `RUST_LOG` selects to standard error.
pub(crate) fn start_log() {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(io::stderr().is_terminal())
        .with_writer(io::stderr)
        // A failed write would be reported with `eprintln!`, which panics on the same full disk.
        .log_internal_errors(false)
        .init();
}
