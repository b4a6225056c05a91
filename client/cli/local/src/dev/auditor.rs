//! Runs `candor audit` as a separate process and extracts lines from its report.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context as _;
use tokio::process::Command;

use super::DetailedError;
use super::programs::{self, command_line};

/// The current executable, used as the auditor.
#[derive(Clone, Debug)]
pub(crate) struct Auditor {
    program: PathBuf,
    /// The command that starts the program from the current directory.
    invocation: Vec<String>,
}

/// The result of running the auditor.
#[derive(Clone, Debug)]
pub(crate) struct AuditRun {
    /// The command line, written as if `candor` were on the `PATH`.
    pub(crate) command: String,
    pub(crate) exit_code: Option<i32>,
    pub(crate) text: String,
}

impl Auditor {
    pub(crate) fn new() -> anyhow::Result<Self> {
        let (program, invocation) = programs::current()?;
        Ok(Self {
            program,
            invocation,
        })
    }

    /// Runs `candor verify` or `candor audit`, and waits for it.
    pub(crate) async fn run(&self, arguments: &[&str], folder: &Path) -> anyhow::Result<AuditRun> {
        let output = Command::new(&self.program)
            .args(arguments)
            .current_dir(folder)
            .stdin(Stdio::null())
            .output()
            .await
            .with_context(|| format!("cannot run `{}`", self.program.display()))?;

        let text = [output.stdout, output.stderr].concat();
        Ok(AuditRun {
            command: command_line(&["candor".to_owned()], arguments),
            exit_code: output.status.code(),
            text: String::from_utf8_lossy(&text).into_owned(),
        })
    }

    /// Formats a `candor` command line.
    pub(crate) fn candor_command_line(&self, arguments: &[&str]) -> String {
        command_line(&self.invocation, arguments)
    }
}

impl AuditRun {
    /// Builds an error for an unexpected result, with the auditor's complete output attached.
    pub(crate) fn unexpected(&self, message: &str) -> anyhow::Error {
        DetailedError {
            message: message.to_owned(),
            lines: self.text.lines().map(str::to_owned).collect(),
        }
        .into()
    }

    /// Returns the first line that contains `text`, truncated to [`LINE_MAX`] characters.
    pub(crate) fn line_with(&self, text: &str) -> Option<String> {
        let line = self.text.lines().find(|line| line.contains(text))?;
        let words: Vec<&str> = line
            .trim_start_matches([' ', '-'])
            .split_whitespace()
            .collect();
        let line = words.join(" ");

        let truncated: String = line.chars().take(LINE_MAX).collect();
        Some(if truncated.len() < line.len() {
            truncated + " .."
        } else {
            truncated
        })
    }
}

/// Maximum length of an auditor line that the demo quotes.
const LINE_MAX: usize = 160;
