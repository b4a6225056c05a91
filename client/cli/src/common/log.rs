//! The log of the commands that serve until they are stopped.

use std::fs::File;
use std::io::{self, IsTerminal as _};

use tracing_subscriber::EnvFilter;

/// Sends the events that `RUST_LOG` selects to standard error.
pub(crate) fn start_log() {
    start_log_at("info");
}

/// Like [`start_log`], with another default for `RUST_LOG`.
pub(crate) fn start_log_at(default: &str) {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(default));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(io::stderr().is_terminal())
        .with_writer(io::stderr)
        // A failed write would be reported with `eprintln!`, which panics on the same full disk.
        .log_internal_errors(false)
        .init();
}

/// Sends the events that `filter` selects to a file.
pub(crate) fn start_file_log(file: File, filter: &str) {
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(filter))
        .with_ansi(false)
        .with_writer(file)
        .log_internal_errors(false)
        .init();
}
