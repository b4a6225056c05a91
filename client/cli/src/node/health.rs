//! `candor health`: a readiness check for the local node.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use crate::common::output::write_data;
use crate::common::session::block_on;

/// Check whether the local node is ready to serve.
///
/// Exits with status 0 if it is. Otherwise prints each reason and exits with status 1. Works as a
/// health check in containers that have no shell.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Configuration file that the node runs with.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

/// Runs `candor health`.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let response = block_on(async {
        let response = candor_node::process::check_ready(&arguments.config).await;
        Ok(response?)
    })?;
    let (text, code) = match response {
        None => ("ready".to_owned(), ExitCode::SUCCESS),
        Some(reasons) => (reasons.trim_end().to_owned(), ExitCode::FAILURE),
    };
    write_data(text.as_bytes(), true)?;
    Ok(code)
}
