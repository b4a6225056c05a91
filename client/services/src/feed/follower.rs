//! Follows the ledger, and hands each verified page to the delivery.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use candor_client::internal::{ClientExt as _, RangeReaderExt as _};
use candor_client::{Client, RangeItem, RangeReader, VerifiedCheckpoint};
use candor_ledger::ids::{Seq, TreeSize};
use candor_macros::compiled_once;
use tokio::time::Instant;

use super::cursor::{Cursor, CursorFile};
use super::delivery::Delivery;
use super::line::FeedLine;
use super::retry::{Backoff, Shutdown};
use super::rewind::rewind;
use super::sink::Sink;
use super::stubs::StubCheck;
use super::{Event, Options, Report, position};

const REMEDY: &str = "It was rewritten, or restored from a backup and the trust policy has not \
                      accepted that. Keep the cursor and the delivered lines as evidence; to feed \
                      this ledger anyway, name a new cursor";

pub(super) struct FeedRunner<'a> {
    client: &'a Client,
    ledger: candor_client::Follower,
    options: &'a Options,
    shutdown: Shutdown,
    report: Report<'a>,
    checkpoint_sent: Option<Instant>,
}

impl<'a> FeedRunner<'a> {
    pub(super) fn new(
        client: &'a Client,
        options: &'a Options,
        shutdown: Shutdown,
        report: Report<'a>,
    ) -> Self {
        Self {
            client,
            ledger: candor_client::Follower::new(client.clone()),
            options,
            shutdown,
            report,
            checkpoint_sent: None,
        }
    }

    /// Runs until a signal or an error, or with `--once` until the latest checkpoint.
    #[compiled_once(not_send)]
    pub(super) async fn run(
        &mut self,
        sink: Sink,
        file: Option<CursorFile>,
        stored: Option<Cursor>,
    ) -> anyhow::Result<()> {
        let client = self.client;
        let options = self.options;
        let cursor = self
            .retrying(async || self.starting_cursor(stored.clone()).await)
            .await?;
        let first = cursor.next();
        (self.report)(Event::Started {
            origin: client.origin().to_owned(),
            first,
            ignores_from: stored.is_some() && options.from.is_some(),
        });

        let gap = cursor
            .gap_from
            .map(|from| FeedLine::gap(&cursor.origin, from, &cursor.tree, cursor.time));
        let mut delivery = Delivery::start(
            sink,
            file,
            cursor,
            options,
            self.shutdown.clone(),
            self.report,
        )?;
        delivery.deliver(gap.as_slice()).await?;

        loop {
            let passed = delivery.cursor().tree.size();
            let checkpoint = self
                .retrying(async || self.latest_checkpoint(passed).await)
                .await?;
            self.send_entries(&checkpoint, &mut delivery).await?;
            self.send_checkpoint(&checkpoint, &mut delivery).await?;
            if options.once {
                let next = delivery.cursor().next();
                (self.report)(Event::Finished { first, next });
                return Ok(());
            }

            let pause = tokio::time::sleep(options.poll_interval);
            self.shutdown.unless_stopped(pause).await?;
        }
    }

    /// Returns the cursor to start from, verified against the ledger.
    async fn starting_cursor(&self, stored: Option<Cursor>) -> anyhow::Result<Cursor> {
        let client = self.client;
        // `--from` positions only a new cursor.
        let from = if stored.is_none() {
            self.options.from
        } else {
            None
        };
        let mut cursor = stored.unwrap_or_else(|| Cursor::at_genesis(client.origin()));

        if let Some(size) = client
            .recovered_from(cursor.tree.size(), cursor.time)
            .await?
        {
            cursor = self.after_recovery(cursor, size).await?;
        }

        let passed = cursor.tree.size();
        let checkpoint = self.latest_checkpoint(passed).await?;
        ensure!(
            self.ledger.is_prefix(&cursor.tree, &checkpoint).await?,
            "the ledger's first {passed} entries are not those that the cursor has passed. {REMEDY}"
        );

        for start in from.into_iter().chain(self.options.skip_to) {
            position::skip_to(client, &checkpoint, &mut cursor, start).await?;
        }
        Ok(cursor)
    }

    /// Moves the cursor back to `size` entries, unless the ledger has all that it has passed.
    async fn after_recovery(&self, cursor: Cursor, size: TreeSize) -> anyhow::Result<Cursor> {
        let checkpoint = self.latest_checkpoint(size).await?;
        let passed = cursor.tree.size();
        if passed <= checkpoint.size() && self.ledger.is_prefix(&cursor.tree, &checkpoint).await? {
            return Ok(cursor);
        }

        (self.report)(Event::Warning(format!(
            "the trust policy accepts a recovery that lost the entries from {size} on, of which {} \
             were delivered: their sequence numbers are used again",
            passed.0 - size.0
        )));
        let options = self.options;
        let out = if options.otlp.is_none() {
            options.out.as_deref()
        } else {
            None
        };
        rewind(self.client, &checkpoint, size, out).await
    }

    /// Fetches the latest checkpoint, which must cover the entries that the cursor has `passed`.
    async fn latest_checkpoint(&self, passed: TreeSize) -> anyhow::Result<Arc<VerifiedCheckpoint>> {
        let warn = |warning| (self.report)(Event::Warning(warning));
        self.ledger.latest(passed, warn).await?.map_err(|ledger| {
            let size = ledger.sealed;
            anyhow!("the ledger has {size} entries, but the cursor has passed {passed}. {REMEDY}")
        })
    }

    async fn send_entries(
        &self,
        checkpoint: &Arc<VerifiedCheckpoint>,
        delivery: &mut Delivery<'_>,
    ) -> anyhow::Result<()> {
        let mut pages = self
            .ledger
            .pages(delivery.cursor().next(), u64::MAX, checkpoint);
        let mut stubs = StubCheck::default();
        while let Some(page) = self.retrying(async || Ok(pages.page().await?)).await? {
            for seq in (delivery.cursor().next().0..).take(page.len()).map(Seq) {
                if let Some(stub) = pages.stub(seq) {
                    let check = async || stubs.require_expired(self.client, seq, stub).await;
                    Box::pin(self.retrying(check)).await?;
                }
            }

            let lines = self.lines(&page, &pages, delivery.cursor())?;
            delivery.deliver(&lines).await?;
            ensure!(
                lines.len() == page.len(),
                "entry {} is hidden from this token: use a token with the right `audit-all` (`candor token create --rights audit-all`), or \
                 pass `--allow-hidden` to send only the hashes of other tenants' entries",
                delivery.cursor().next()
            );
        }

        ensure!(
            delivery.cursor().tree.root() == checkpoint.checkpoint().root,
            "the delivered entries do not match the checkpoint of size {}",
            checkpoint.size()
        );
        Ok(())
    }

    /// Converts the verified page that follows the cursor, up to an entry that must not be hidden.
    fn lines(
        &self,
        page: &[RangeItem],
        reader: &RangeReader<'_>,
        cursor: &Cursor,
    ) -> anyhow::Result<Vec<FeedLine>> {
        let mut lines = Vec::with_capacity(page.len());
        let mut time = cursor.time;
        for (item, seq) in page.iter().zip((cursor.next().0..).map(Seq)) {
            let line = match (item, reader.stub(seq)) {
                (RangeItem::Entry(bytes), _) => FeedLine::entry(seq, bytes)?,
                (RangeItem::Hidden(_), Some(stub)) => FeedLine::expired(seq, stub, time),
                (RangeItem::Hidden(leaf), None) if self.options.allow_hidden => {
                    FeedLine::hidden(seq, *leaf, time)
                }
                (RangeItem::Hidden(_), None) => break,
            };
            time = line.time;
            lines.push(line);
        }
        Ok(lines)
    }

    async fn send_checkpoint(
        &mut self,
        checkpoint: &VerifiedCheckpoint,
        delivery: &mut Delivery<'_>,
    ) -> anyhow::Result<()> {
        let Some(interval) = self.options.checkpoint_interval else {
            return Ok(());
        };

        let is_due = self
            .checkpoint_sent
            .is_none_or(|at| at.elapsed() >= interval);
        let is_new = delivery.cursor().checkpoint < checkpoint.size();
        if is_due && is_new {
            delivery
                .deliver(&[FeedLine::checkpoint(checkpoint)])
                .await?;
            self.checkpoint_sent = Some(Instant::now());
        }
        Ok(())
    }

    /// Repeats a read while the cluster is unavailable. A failed verification is never retried.
    async fn retrying<T>(
        &self,
        mut read: impl AsyncFnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut backoff = Backoff::new(&self.shutdown, self.report, self.options.retry_limit());
        loop {
            match self.shutdown.unless_stopped(read()).await? {
                Err(error)
                    if error
                        .downcast_ref()
                        .is_some_and(candor_client::Error::is_transient) =>
                {
                    backoff.wait(&format!("{error:#}"), Duration::ZERO).await?;
                }
                result => return result,
            }
        }
    }
}
