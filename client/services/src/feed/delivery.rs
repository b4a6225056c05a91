//! Delivers lines in bounded batches, and advances the cursor after each acknowledgement.

use std::time::{Duration, Instant};

use super::cursor::{Cursor, CursorFile};
use super::line::{FeedLine, Kind};
use super::outcome::Outcome;
use super::retry::{Backoff, Shutdown};
use super::sink::Sink;
use super::{Event, Options, Report};
use crate::clock::require_past;

/// With its attributes, a batch then usually fits the 1 MiB that nginx allows by default.
const BATCH_LEN_MAX: usize = 512 << 10;

/// The time between two warnings that ledger time is ahead.
const WARNING_INTERVAL: Duration = Duration::from_mins(2);

/// The receiver refused records, and someone has to decide how to go on.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Rejected(String);

pub(super) struct Delivery<'a> {
    sink: Sink,
    file: Option<CursorFile>,
    cursor: Cursor,
    batch_size: usize,
    retry_limit: Option<Duration>,
    shutdown: Shutdown,
    report: Report<'a>,
    last_warning: Option<Instant>,
}

impl<'a> Delivery<'a> {
    /// Saves the cursor at once: `--from now` must mean the same after a crash.
    pub(super) fn start(
        sink: Sink,
        file: Option<CursorFile>,
        cursor: Cursor,
        options: &Options,
        shutdown: Shutdown,
        report: Report<'a>,
    ) -> anyhow::Result<Self> {
        let mut delivery = Self {
            sink,
            file,
            cursor,
            batch_size: options.batch_size,
            retry_limit: options.retry_limit(),
            shutdown,
            report,
            last_warning: None,
        };
        delivery.advance(&[])?;
        Ok(delivery)
    }

    pub(super) fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    pub(super) async fn deliver(&mut self, mut lines: &[FeedLine]) -> anyhow::Result<()> {
        while !lines.is_empty() {
            let count = self.send_batch(lines).await?;
            let (sent, remaining) = lines.split_at(count);
            self.advance(sent)?;
            lines = remaining;
        }
        Ok(())
    }

    /// Sends the first of these lines until they are accepted, and returns their number.
    async fn send_batch(&mut self, lines: &[FeedLine]) -> anyhow::Result<usize> {
        let mut backoff = Backoff::new(&self.shutdown, self.report, self.retry_limit);
        loop {
            self.shutdown.check()?;
            let batch = first_batch(lines, self.batch_size);
            match self.sink.send(batch).await? {
                Outcome::Accepted { warning } => {
                    if let Some(warning) = warning {
                        (self.report)(Event::ReceiverWarning(warning));
                    }
                    return Ok(batch.len());
                }
                Outcome::Unavailable {
                    reason,
                    retry_after,
                } => backoff.wait(&reason, retry_after).await?,
                Outcome::TooLarge(_) if batch.len() > 1 => {
                    self.batch_size = batch.len() / 2;
                    (self.report)(Event::Warning(format!(
                        "the receiver refused {} records as too large; sending at most {}",
                        batch.len(),
                        self.batch_size
                    )));
                }
                Outcome::TooLarge(reason) | Outcome::Rejected(reason) => {
                    return Err(explain_rejection(&reason, batch, &self.cursor).into());
                }
            }
        }
    }

    /// Moves the cursor past the delivered lines, and saves it.
    fn advance(&mut self, delivered: &[FeedLine]) -> anyhow::Result<()> {
        let cursor = &mut self.cursor;
        for line in delivered {
            cursor.time = line.time;
            match line.kind {
                Kind::Entry { leaf, .. } | Kind::Hidden { leaf, .. } => cursor.tree.push(leaf),
                Kind::Checkpoint(size) => cursor.checkpoint = size,
                Kind::Gap(_) => cursor.gap_from = None,
            }
        }

        if let Err(ahead) = require_past(cursor.time)
            && self
                .last_warning
                .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            self.last_warning = Some(Instant::now());
            let warning = format!("the feed cannot tell whether its node has stalled: {ahead}");
            (self.report)(Event::Warning(warning));
        }

        cursor.file_len = self.sink.file_len();
        match &self.file {
            Some(file) => file.save(cursor),
            None => Ok(()),
        }
    }
}

/// Returns as many lines as the limits allow, and at least one.
fn first_batch(lines: &[FeedLine], count_max: usize) -> &[FeedLine] {
    let mut len = 0;
    let fitting = lines.iter().take(count_max).take_while(|line| {
        len += line.text.len() + 1;
        len <= BATCH_LEN_MAX
    });
    lines.split_at(fitting.count().max(1)).0
}

fn explain_rejection(reason: &str, batch: &[FeedLine], cursor: &Cursor) -> Rejected {
    let next = cursor.next();
    let last = batch.last();
    let (batch, otherwise) = match (last.and_then(FeedLine::seq), last.map(|line| &line.kind)) {
        (Some(last), _) if last == next => (
            format!("entry {last}"),
            format!("pass `--skip-to {}` to leave it out", last.0 + 1),
        ),
        (Some(last), _) => (
            format!("entries {next} to {last}"),
            format!(
                "pass `--batch-size 1` to find the rejected ones, or `--skip-to {}` to go on \
                 without them",
                last.0 + 1
            ),
        ),
        (None, Some(Kind::Checkpoint(size))) => (
            format!("the checkpoint of size {size}"),
            "pass `--no-checkpoints`".to_owned(),
        ),
        (None, _) => (
            "the report of skipped entries".to_owned(),
            "pass `--skip-to` with a later position".to_owned(),
        ),
    };

    // Loki's wording for its limits on age and on the future, and for its window on entries out of
    // order.
    let is_too_old = reason.contains("too old") || reason.contains("too far behind");
    let remedy = if is_too_old {
        "pass `--otlp-time sent`, since the receiver refuses old timestamps"
    } else if reason.contains("too new") {
        "check the nodes' clocks, or pass `--otlp-time sent`, since the receiver refuses timestamps \
         from the future"
    } else {
        "fix the receiver and run the feed again"
    };
    Rejected(format!(
        "cannot deliver {batch}: {reason}. The cursor stays at entry {next}: {remedy}; or \
         {otherwise}"
    ))
}
