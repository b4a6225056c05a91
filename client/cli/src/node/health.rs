//! `candor health`: whether the node on this machine can serve.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use crate::common::output::write_data;
use crate::common::session::block_on;

/// Ask the node on this machine whether it can serve.
///
/// Ends with 0 when it can. Otherwise it prints each reason and ends with 1. Containers without a shell check
/// themselves with it.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The configuration that the node runs with.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

/// Asks it.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let asked = block_on(async {
        let asked = candor_node::process::ask_ready(&arguments.config).await;
        Ok(asked?)
    })?;
    let (said, code) = match asked {
        None => ("ready".to_owned(), ExitCode::SUCCESS),
        Some(reasons) => (reasons.trim_end().to_owned(), ExitCode::FAILURE),
    };
    write_data(said.as_bytes(), true)?;
    Ok(code)
}
