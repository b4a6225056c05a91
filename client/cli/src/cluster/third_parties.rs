//! The options of `candor cluster policy` that add parties outside the operator.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use candor_ledger::internal::base64;
use candor_ledger::policy::Policy;
use clap::Args;

use crate::common::anchors::read_certificate;

/// The name of the group that `--witnessed` defines.
const GROUP: &str = "witnesses";

#[derive(Args)]
#[command(next_help_heading = "Outside parties (the policy becomes version 2)")]
pub(super) struct OutsideArgs {
    /// Trust a witness. Repeatable.
    #[arg(long = "witness", value_name = "'NAME VKEY [URL]'", value_parser = parse_single_line)]
    witnesses: Vec<String>,
    /// Trust a witness that also replays the ledger and recomputes the index, such as
    /// `candor-audit watch`. Repeatable.
    #[arg(long = "checker", value_name = "'NAME VKEY [URL]'", value_parser = parse_single_line)]
    checkers: Vec<String>,
    /// The number of these witnesses and checkers that an audit requires: `any`, `all`, a number or
    /// `none`. Default: a majority.
    #[arg(long, value_name = "COUNT", value_parser = parse_single_line)]
    witnessed: Option<String>,
    /// The public key under which heads are sent to witnesses.
    #[arg(long, value_name = "VKEY", value_parser = parse_single_line)]
    head_key: Option<String>,
    /// Trust a time-stamp authority: a PEM file with its certificate or that of its CA. The file's
    /// name becomes its name in reports. Repeatable.
    #[arg(long = "tsa", value_name = "FILE")]
    authorities: Vec<PathBuf>,
}

impl OutsideArgs {
    /// Returns the policy with the lines that the options ask for.
    pub(super) fn apply(&self, text: String) -> anyhow::Result<String> {
        let lines = self.policy_lines()?;
        if lines.is_empty() {
            return Ok(text);
        }

        let mut policy = Policy::parse(&text).context("the cluster's policy is invalid")?;
        for line in lines {
            let start: Vec<_> = line.split_whitespace().take(2).collect();
            policy = policy.with_lines(&line).map_err(|error| {
                anyhow!(
                    "cannot add the line `{}`: {}",
                    start.join(" "),
                    error.problem
                )
            })?;
        }
        Ok(policy.to_text())
    }

    fn policy_lines(&self) -> anyhow::Result<Vec<String>> {
        let mut lines = Vec::new();
        lines.extend(self.head_key.iter().map(|key| format!("head {key}")));
        lines.extend(
            self.witnesses
                .iter()
                .map(|witness| format!("witness {witness}")),
        );
        lines.extend(
            self.checkers
                .iter()
                .map(|checker| format!("checker {checker}")),
        );

        let names: Vec<_> = self
            .witnesses
            .iter()
            .chain(&self.checkers)
            .filter_map(|party| party.split_whitespace().next())
            .collect();
        let majority = (names.len() / 2 + 1).to_string();
        match self.witnessed.as_deref() {
            Some(_) if names.is_empty() => bail!("--witnessed needs --witness or --checker"),
            Some("none") => (),
            None if names.is_empty() => (),
            count => lines.extend([
                format!(
                    "group {GROUP} {} {}",
                    count.unwrap_or(&majority),
                    names.join(" ")
                ),
                format!("witnessed {GROUP}"),
            ]),
        }

        for path in &self.authorities {
            lines.push(authority_line(path)?);
        }
        Ok(lines)
    }
}

/// Returns the `tsa` line for a PEM file, named after the file.
fn authority_line(path: &Path) -> anyhow::Result<String> {
    let name = path
        .file_stem()
        .unwrap_or_default()
        .to_string_lossy()
        .replace(char::is_whitespace, "-");
    Ok(format!("tsa {name} {}", base64(&read_certificate(path)?)))
}

fn parse_single_line(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        text if text.contains(char::is_control) => Err("expected one line"),
        text => Ok(text.to_owned()),
    }
}
