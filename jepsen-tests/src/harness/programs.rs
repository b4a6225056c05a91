//! Runs the system programs that the harness needs.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

/// Runs a program to completion.
///
/// # Errors
/// Fails if the program is missing, or with its standard error if it fails.
pub(super) fn run(program: &str, arguments: &[&str], paths: &[&Path]) -> anyhow::Result<()> {
    let output = Command::new(program).args(arguments).args(paths).output();
    let output = output.with_context(|| format!("cannot run `{program}`"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    let line = arguments.join(" ");
    ensure!(
        output.status.success(),
        "`{program} {line}` failed: {}",
        stderr.trim()
    );
    Ok(())
}
