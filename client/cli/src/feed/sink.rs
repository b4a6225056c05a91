//! The destinations of the feed.

use std::io::{self, Write as _};
use std::time::Duration;

use anyhow::Context as _;

use super::file::LineFile;
use super::line::Line;
use super::otlp::Exporter;

pub(super) enum Sink {
    Stdout,
    File(LineFile),
    Otlp(Box<Exporter>),
}

/// A destination's response to one batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Accepted,
    /// The same batch may succeed later, but not before `retry_after`.
    Unavailable {
        reason: String,
        retry_after: Duration,
    },
    /// A smaller batch may succeed.
    TooLarge(String),
    /// Some or all of the records were refused, and must not be retried.
    Rejected(String),
}

#[derive(Debug, thiserror::Error)]
#[error("standard output was closed")]
pub(super) struct ClosedPipe;

impl Sink {
    /// Makes one attempt. An error is a problem that neither a retry nor skipping entries solves.
    pub(super) async fn send(&mut self, lines: &[Line]) -> anyhow::Result<Outcome> {
        let text = || -> String { lines.iter().flat_map(|it| [&*it.text, "\n"]).collect() };
        match self {
            Self::Otlp(exporter) => return exporter.export(lines).await,
            Self::File(file) => file.append(text().as_bytes())?,
            Self::Stdout => print(text().as_bytes())?,
        }
        Ok(Outcome::Accepted)
    }

    pub(super) fn file_len(&self) -> Option<u64> {
        match self {
            Self::File(file) => Some(file.confirmed_len()),
            Self::Stdout | Self::Otlp(_) => None,
        }
    }
}

fn print(bytes: &[u8]) -> anyhow::Result<()> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(ClosedPipe.into()),
        written => written.context("cannot write to standard output"),
    }
}
