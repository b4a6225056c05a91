//! `candor ops health`: a health check for the local node, or for another of our servers.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use candor_ledger::escape::escaped;
use candor_runtime::client;
use clap::Args;
use reqwest::Url;
use serde_json::json;

use crate::common::output::Output;
use crate::common::session::block_on;

const TIMEOUT: Duration = Duration::from_secs(5);
const REASONS_LEN_MAX: usize = 8 << 10;

/// Check whether the local node is ready to serve, or whether another server is alive.
///
/// Exits with status 0 if it is. Otherwise prints each reason and exits with status 1. Works as a
/// health check in containers that have no shell.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor ops health --config node.toml
  candor ops health --url https://localhost:7480/readyz --ca ca.crt")]
pub(crate) struct Arguments {
    /// Configuration file that the node runs with.
    #[arg(long, value_name = "FILE", required_unless_present = "url")]
    config: Option<PathBuf>,
    /// The `/readyz` or `/livez` address of a gateway, console, anchor or watcher.
    #[arg(long, value_name = "URL", conflicts_with = "config")]
    url: Option<Url>,
    /// CA certificate for verifying the server at --url. Default: the system's certificates.
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    ca: Option<PathBuf>,
}

/// Runs `candor ops health`.
pub(crate) fn run(arguments: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let problems = block_on(async {
        if let Some(config) = &arguments.config {
            return Ok(candor_node::process::check_ready(config).await?);
        }
        let url = arguments.url.clone().context("pass --config or --url")?;
        check_url(url, arguments.ca.as_deref()).await
    })?;

    let reasons: Vec<_> = problems.iter().flat_map(|text| text.lines()).collect();
    let fields = json!({ "ready": problems.is_none(), "reasons": reasons });
    let (text, code) = match problems {
        None => ("ready".to_owned(), ExitCode::SUCCESS),
        Some(reasons) => (reasons.trim_end().to_owned(), ExitCode::FAILURE),
    };
    output.print(fields, || text)?;
    Ok(code)
}

/// Returns why the server is not healthy, if it is not.
async fn check_url(url: Url, ca: Option<&Path>) -> anyhow::Result<Option<String>> {
    // A proxy's response says nothing about this server.
    let client = client::builder_for(&url, ca)?.no_proxy().timeout(TIMEOUT);
    Ok(match client.build()?.get(url).send().await {
        Ok(response) if response.status().is_success() => None,
        Ok(response) => {
            let status = response.status();
            let body = client::read_body(response, REASONS_LEN_MAX)
                .await?
                .unwrap_or_default();
            let body = String::from_utf8_lossy(&body);
            let mut lines = vec![format!("the server responded with {status}")];
            lines.extend(body.lines().map(|line| escaped(line).to_string()));
            Some(lines.join("\n"))
        }
        Err(error) => Some(format!("{:#}", anyhow::Error::from(error.without_url()))),
    })
}
