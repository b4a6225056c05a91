//! The destinations of the feed.

use std::io::{self, Write};

use anyhow::Context as _;

use super::file::LineFile;
use super::line::FeedLine;
use super::otlp::Exporter;
use super::outcome::Outcome;

pub(super) enum Sink {
    Stdout(Box<dyn Write + Send>),
    File(LineFile),
    Otlp(Box<Exporter>),
}

/// The reader of the stream has gone.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[error("standard output was closed")]
pub struct ClosedPipe;

impl Sink {
    /// Makes one attempt. An error is a problem that neither a retry nor skipping entries solves.
    pub(super) async fn send(&mut self, lines: &[FeedLine]) -> anyhow::Result<Outcome> {
        let text = || -> String { lines.iter().flat_map(|line| [&*line.text, "\n"]).collect() };
        match self {
            Self::Otlp(exporter) => return exporter.export(lines).await,
            Self::File(file) => file.append(text().as_bytes())?,
            Self::Stdout(stdout) => write(stdout, text().as_bytes())?,
        }
        Ok(Outcome::Accepted { warning: None })
    }

    pub(super) fn file_len(&self) -> Option<u64> {
        match self {
            Self::File(file) => Some(file.confirmed_len()),
            Self::Stdout(_) | Self::Otlp(_) => None,
        }
    }
}

fn write(stdout: &mut impl Write, bytes: &[u8]) -> anyhow::Result<()> {
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(ClosedPipe.into()),
        written => written.context("cannot write to standard output"),
    }
}
