//! Runs `candor audit` as a process of its own, and quotes its report.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context as _;
use tokio::process::Command;

use super::programs::{self, typed};
use crate::common::error::WithLines;

/// This program in its role as the auditor.
#[derive(Clone, Debug)]
pub(crate) struct Auditor {
    program: PathBuf,
    /// The words that start the program from the current folder.
    words: Vec<String>,
}

/// What a run of the auditor gave.
#[derive(Clone, Debug)]
pub(crate) struct Ran {
    /// What was run, as it is typed where the program is on the path.
    pub(crate) command: String,
    pub(crate) exit_code: Option<i32>,
    pub(crate) text: String,
}

impl Auditor {
    pub(crate) fn new() -> anyhow::Result<Self> {
        let (program, words) = programs::this()?;
        Ok(Self { program, words })
    }

    /// Runs the auditor and waits for it.
    pub(crate) async fn run(&self, arguments: &[&str], folder: &Path) -> anyhow::Result<Ran> {
        let ran = Command::new(&self.program)
            .arg("audit")
            .args(arguments)
            .current_dir(folder)
            .stdin(Stdio::null())
            .output()
            .await
            .with_context(|| format!("cannot run `{}`", self.program.display()))?;
        let text = [ran.stdout, ran.stderr].concat();
        Ok(Ran {
            command: typed(&["candor", "audit"].map(str::to_owned), arguments),
            exit_code: ran.status.code(),
            text: String::from_utf8_lossy(&text).into_owned(),
        })
    }

    /// A call of `candor audit` as it is typed.
    pub(crate) fn audit(&self, arguments: &[&str]) -> String {
        self.candor(&[&["audit"], arguments].concat())
    }

    /// A call of `candor` as it is typed.
    pub(crate) fn candor(&self, arguments: &[&str]) -> String {
        typed(&self.words, arguments)
    }
}

impl Ran {
    /// What came out is not what must; with everything that the auditor said.
    pub(crate) fn problem(&self, message: &str) -> anyhow::Error {
        WithLines {
            message: message.to_owned(),
            lines: self.text.lines().map(str::to_owned).collect(),
        }
        .into()
    }

    /// The first line that holds a text, cut to what fits a line.
    pub(crate) fn line_with(&self, text: &str) -> Option<String> {
        let line = self.text.lines().find(|line| line.contains(text))?;
        let words: Vec<&str> = line
            .trim_start_matches([' ', '-'])
            .split_whitespace()
            .collect();
        let line = words.join(" ");
        let cut: String = line.chars().take(LINE_MAX).collect();
        Some(if cut.len() < line.len() {
            cut + " .."
        } else {
            cut
        })
    }
}

/// Longer lines of the auditor are cut in the acts.
const LINE_MAX: usize = 160;
