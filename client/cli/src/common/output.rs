//! Prints results: data to standard output, everything else to standard error.

use std::fmt;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
pub(crate) use candor_services::human::{Count, HumanDuration};
use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::{Map, Value};

/// Version of the JSON output. Increment it when a field is removed or changes its meaning.
pub(crate) const SCHEMA_VERSION: u64 = 1;

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// One JSON object, with stable keys and a `schema_version`.
    Json,
    /// Human-readable text.
    Table,
}

impl From<Output> for candor_audit::Output {
    fn from(output: Output) -> Self {
        match output {
            Output::Json => Self::Json,
            Output::Table => Self::Text,
        }
    }
}

impl Output {
    /// Prints a result, either `fields` as a JSON object with the schema version, or the text.
    pub(crate) fn print(
        self,
        fields: Value,
        text: impl FnOnce() -> String,
    ) -> anyhow::Result<ExitCode> {
        let text = match self {
            Self::Json => serde_json::to_string_pretty(&with_version(fields))?,
            Self::Table => text(),
        };
        write_line(text.trim_end_matches('\n').as_bytes())?;
        Ok(ExitCode::SUCCESS)
    }

    /// Writes raw data to `file` or to standard output, and its summary to standard error. In JSON
    /// mode, `fields` is printed instead and must contain both.
    pub(crate) fn print_data(
        self,
        data: &[u8],
        file: Option<&Path>,
        fields: Value,
        summary: impl FnOnce() -> String,
    ) -> anyhow::Result<ExitCode> {
        if let Some(path) = file {
            write_file(path, data)?;
        }
        if self == Self::Json {
            return self.print(fields, String::new);
        }

        if file.is_none() {
            let line_feed = io::stdout().is_terminal() && !data.ends_with(b"\n");
            write_stdout(data, line_feed)?;
        }
        eprintln!("{}", summary().trim_end_matches('\n'));
        Ok(ExitCode::SUCCESS)
    }
}

/// Writes a file given on the command line.
pub(crate) fn write_file(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    std::fs::write(path, bytes).with_context(|| format!("cannot write `{}`", path.display()))
}

/// Writes to standard output, ignoring a broken pipe.
pub(crate) fn write_data(bytes: &[u8]) -> anyhow::Result<()> {
    write_stdout(bytes, false)
}

/// Like [`write_data`], and adds a line feed.
pub(crate) fn write_line(bytes: &[u8]) -> anyhow::Result<()> {
    write_stdout(bytes, true)
}

fn write_stdout(bytes: &[u8], line_feed: bool) -> anyhow::Result<()> {
    let mut stdout = io::stdout().lock();
    let end: &[u8] = if line_feed { b"\n" } else { b"" };
    let written = stdout
        .write_all(bytes)
        .and_then(|()| stdout.write_all(end))
        .and_then(|()| stdout.flush());

    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        other => other.context("cannot write to standard output"),
    }
}

fn with_version(fields: Value) -> Value {
    let mut object = Map::new();
    object.insert("schema_version".to_owned(), SCHEMA_VERSION.into());
    match fields {
        Value::Object(fields) => object.extend(fields),
        other => {
            object.insert("result".to_owned(), other);
        }
    }
    Value::Object(object)
}

/// A text buffer that is built line by line.
#[derive(Debug, Default)]
pub(crate) struct Lines(String);

impl Lines {
    /// Appends a line.
    pub(crate) fn push(&mut self, line: impl fmt::Display) {
        fmt::Write::write_fmt(&mut self.0, format_args!("{line}\n"))
            .expect("invariant: writing to a string cannot fail");
    }

    /// Returns all lines, each terminated by LF.
    pub(crate) fn into_text(self) -> String {
        self.0
    }
}

/// Creates a progress bar on standard error. It is hidden unless that is a terminal.
pub(crate) fn progress_bar(length: u64, label: &'static str) -> ProgressBar {
    let target = if io::stderr().is_terminal() {
        ProgressDrawTarget::stderr()
    } else {
        ProgressDrawTarget::hidden()
    };
    let style = ProgressStyle::with_template("{msg} [{bar:30}] {pos}/{len} {per_sec} {eta}")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(Some(length), target)
        .with_style(style)
        .with_message(label)
}

/// Asks on the terminal, and fails unless the answer is yes.
pub(crate) fn confirm(question: &str) -> anyhow::Result<()> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    let is_confirmed = matches!(answer.trim().to_lowercase().as_str(), "y" | "yes");
    anyhow::ensure!(is_confirmed, "cancelled: nothing has changed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_json_object_has_a_schema_version() {
        let object = with_version(serde_json::json!({ "seq": 3 }));
        assert_eq!(object, serde_json::json!({ "schema_version": 1, "seq": 3 }));
    }
}
