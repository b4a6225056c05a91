//! The cluster that the demo's steps run on, and their output.

use std::time::Duration;

use candor_client::{Client, ClientBuilder};

use crate::Cluster;
use crate::dev::auditor::{AuditRun, Auditor};
use crate::dev::directory::DevDirectory;
use crate::dev::{Options, Reporter};

/// An election takes about a second; this leaves room for a busy machine.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_mins(1);

/// The cluster and tools that the demo runs on.
pub(crate) struct Demo<'a> {
    pub(crate) options: &'a Options,
    pub(crate) folder: &'a DevDirectory,
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) auditor: &'a Auditor,
    pub(crate) reporter: &'a dyn Reporter,
}

impl Demo<'_> {
    pub(super) fn step(&self, number: u8, title: &str) -> anyhow::Result<()> {
        self.reporter.result(&format!("step {number}  {title}"))
    }

    pub(super) fn line(&self, label: &str, text: impl AsRef<str>) -> anyhow::Result<()> {
        self.reporter
            .result(&format!("  {label:<10} {}", text.as_ref()))
    }

    /// Prints a line only with `--verbose`.
    pub(super) fn detail(&self, line: impl AsRef<str>) -> anyhow::Result<()> {
        if !self.options.verbose {
            return Ok(());
        }
        self.reporter.result(line.as_ref())
    }

    pub(super) fn report_run(&self, run: &AuditRun) -> anyhow::Result<()> {
        self.detail(format!("  $ {}", run.command))?;
        let code = run
            .exit_code
            .map_or("killed".to_owned(), |code| code.to_string());
        let outcome = run.line_with("outcome").unwrap_or_default();
        self.detail(format!("  exit {code}     {outcome}"))
    }

    /// Runs the auditor, and fails with `problem` unless it exits with `status`.
    pub(super) async fn audit_expecting_status(
        &self,
        arguments: &[&str],
        status: i32,
        problem: &str,
    ) -> anyhow::Result<AuditRun> {
        let run = self
            .auditor
            .run(arguments, &std::env::current_dir()?)
            .await?;
        if run.exit_code != Some(status) {
            return Err(run.unexpected(problem));
        }
        Ok(run)
    }

    /// Builds a verifying client for `service-a`.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        Ok(ClientBuilder::from(self.folder.client_settings(CALL_TIMEOUT)?).build()?)
    }
}
