//! Reads the ledger into the index, and records the runs.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use candor_client::internal::RangeReaderExt as _;
use candor_client::{Client, Diverged, RangeItem, VerifiedCheckpoint};
use candor_ledger::entry::reserved;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::index::{Builder, Cover, IndexError};
use candor_ledger::replay::ReadEntry;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_storage::index::Directory;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::Mutex;

use super::kept::KeptCovers;

/// A request gets a new run for an idle ledger only after this long, just to have a current date.
const IDLE_REUSE_MS: u64 = 60_000;

/// Removals come in rows. The index is rewritten once none has come for this long.
const REMOVAL_PAUSE: Duration = Duration::from_secs(1);

/// The most pauses before it is rewritten anyway.
const REMOVAL_PAUSES_MAX: u32 = 60;

/// A rewrite costs the builder and every checker as much as the runs that lost leaves. The schedule
/// starts the next after this many times as long, so that they take at most a twentieth of the time.
const REWRITE_PAUSE_FACTOR: u32 = 19;

/// The attempts to record runs that further removals overtake.
const ATTEMPTS_MAX: u32 = 5;

/// The condition for recording a run.
#[derive(Clone, Copy)]
pub(super) enum Freshness {
    /// An entry with a name is not covered.
    NewEntries,
    /// Entries have expired.
    Removals,
    /// A client has seen a checkpoint of this size, and wants an answer as of then.
    Request(TreeSize),
}

pub(super) struct Indexer {
    pub(super) client: Client,
    ledger: candor_client::Follower,
    directory: Directory,
    /// `None` before the first use and after an error, so that the files are opened again.
    builder: Mutex<Option<Builder>>,
    pub(super) kept: KeptCovers,
    must_rebuild: AtomicBool,
    /// Until then, only a request causes a rewrite.
    next_rewrite: Mutex<Instant>,
    covered: Gauge,
    runs: Gauge,
    rebuilds: Counter,
}

impl Indexer {
    pub(super) fn open(
        client: Client,
        dir: &Path,
        registry: &mut Registry,
    ) -> anyhow::Result<Self> {
        let directory = Directory::open(dir);
        let indexer = Self {
            ledger: candor_client::Follower::new(client.clone()),
            client,
            directory: directory.with_context(|| format!("cannot open `{}`", dir.display()))?,
            builder: Mutex::new(None),
            kept: KeptCovers::default(),
            must_rebuild: AtomicBool::new(false),
            next_rewrite: Mutex::new(Instant::now()),
            covered: Gauge::default(),
            runs: Gauge::default(),
            rebuilds: Counter::default(),
        };

        let help = "Entries under recorded runs";
        registry.register(
            "candor_index_covered_entries",
            help,
            indexer.covered.clone(),
        );
        let help = "Runs that a proof shows";
        registry.register("candor_index_runs", help, indexer.runs.clone());
        let help = "Times that the index was damaged or of another history, and was rebuilt";
        registry.register("candor_index_rebuilds", help, indexer.rebuilds.clone());
        Ok(indexer)
    }

    /// Marks the index as unusable, so that the next refresh rebuilds it from the ledger.
    pub(super) fn discard(&self, reason: &IndexError) {
        tracing::warn!(%reason, "rebuilding the index from the ledger");
        self.must_rebuild.store(true, Ordering::Relaxed);
    }

    /// Brings the index up to date and returns its runs. The work goes on if the caller gives up,
    /// so that a request with a short timeout cannot keep a long merge from ever finishing.
    #[compiled_once]
    pub(super) async fn refresh(self: &Arc<Self>, freshness: Freshness) -> anyhow::Result<Cover> {
        let indexer = Arc::clone(self);
        let refresh = async move {
            let mut builder = indexer.builder.lock().await;
            let result = indexer.advance_patiently(&mut builder, freshness).await;
            match result.as_ref().err().and_then(|error| error.downcast_ref()) {
                Some(reason @ (IndexError::Corrupt(_) | IndexError::OtherHistory { .. })) => {
                    indexer.discard(reason);
                    indexer.advance_patiently(&mut builder, freshness).await
                }
                _ => result,
            }
        };
        tokio::spawn(refresh).await?
    }

    /// Like [`Indexer::advance`], but reads on if a removal has overtaken a run.
    async fn advance_patiently(
        &self,
        slot: &mut Option<Builder>,
        freshness: Freshness,
    ) -> anyhow::Result<Cover> {
        let mut attempts = 1;
        loop {
            match self.advance(slot, freshness).await {
                Err(error) if attempts < ATTEMPTS_MAX && is_overtaken(&error) => attempts += 1,
                result => return result,
            }
            tokio::time::sleep(REMOVAL_PAUSE).await;
        }
    }

    /// Indexes new entries and records a run, as far as `freshness` requires. Returns the runs.
    async fn advance(
        &self,
        slot: &mut Option<Builder>,
        freshness: Freshness,
    ) -> anyhow::Result<Cover> {
        let mut builder = self.take_builder(slot).await?;
        let min_size = match freshness {
            // No index covers this size, so the ledger is always read.
            Freshness::NewEntries | Freshness::Removals => TreeSize(u64::MAX),
            Freshness::Request(size) => size,
        };

        if builder.cover().size() < min_size || builder.is_outdated() {
            let sealed;
            (builder, sealed) = self.read_ledger(builder, freshness).await?;

            let until = builder.cover().runs().last().map(|run| run.until);
            let is_old = until.is_none_or(|until| until.plus_millis(IDLE_REUSE_MS) < sealed);
            let is_paused = Instant::now() < *self.next_rewrite.lock().await;
            let is_due = match freshness {
                Freshness::NewEntries if is_paused && builder.is_outdated() => false,
                Freshness::NewEntries => builder.has_new_leaves()?,
                Freshness::Removals => builder.is_outdated(),
                Freshness::Request(_) => is_old || builder.has_new_leaves()?,
            };
            if is_due {
                builder = self.record_runs(builder).await?;
            }
        }

        let cover = slot.insert(builder).cover().clone();
        self.covered.set(i64::try_from(cover.size().0)?);
        self.runs.set(i64::try_from(cover.runs().len())?);
        Ok(cover)
    }

    /// Reads up to the newest checkpoint, and returns its time. Unless a caller waits, it reads on
    /// while removals keep coming.
    async fn read_ledger(
        &self,
        mut builder: Builder,
        freshness: Freshness,
    ) -> anyhow::Result<(Builder, Micros)> {
        let mut pauses = 0;
        loop {
            let known = builder.newest_removal();
            let checkpoint = self.latest_checkpoint(builder.size(), freshness).await?;
            builder = self.index_entries(builder, &checkpoint).await?;

            let may_wait =
                matches!(freshness, Freshness::NewEntries) && pauses < REMOVAL_PAUSES_MAX;
            if !may_wait || builder.newest_removal() == known {
                return Ok((builder, checkpoint.sealed()));
            }
            pauses += 1;
            tokio::time::sleep(REMOVAL_PAUSE).await;
        }
    }

    /// Takes the open builder, or opens the files. A discarded index is cleared first.
    async fn take_builder(&self, slot: &mut Option<Builder>) -> anyhow::Result<Builder> {
        let must_rebuild = self.must_rebuild.swap(false, Ordering::Relaxed);
        if let Some(builder) = slot.take()
            && !must_rebuild
        {
            return Ok(builder);
        }

        if must_rebuild {
            self.rebuilds.inc();
        }
        let directory = self.directory.clone();
        blocking(move || {
            if must_rebuild {
                directory.clear()?;
            }
            Builder::open(directory)
        })
        .await
    }

    async fn latest_checkpoint(
        &self,
        indexed: TreeSize,
        freshness: Freshness,
    ) -> anyhow::Result<Arc<VerifiedCheckpoint>> {
        let passed = match freshness {
            Freshness::NewEntries | Freshness::Removals => indexed,
            Freshness::Request(size) => size.max(indexed),
        };
        match self
            .ledger
            .latest(passed, |warning| tracing::warn!("{warning}"))
            .await?
        {
            Ok(checkpoint) => Ok(checkpoint),
            // Once the ledger has grown as far, the builder would notice the same.
            Err(Diverged { sealed, .. }) if sealed < indexed => {
                let reason = format!("it has {indexed} entries, but the ledger only {sealed}");
                Err(IndexError::Corrupt(reason).into())
            }
            Err(_) => bail!("the nodes have not reached the checkpoint that the caller has seen"),
        }
    }

    /// Feeds the builder the entries of a checkpoint, each verified against it.
    async fn index_entries(
        &self,
        mut builder: Builder,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> anyhow::Result<Builder> {
        // The builder compares the entry that it has already, and so notices a restored ledger.
        let first = builder.size().last().unwrap_or(Seq(0));
        let mut range = self.ledger.pages(first, u64::MAX, checkpoint);
        let mut next = first.0;
        while let Some(page) = range.page().await? {
            let mut lines = Vec::new();
            let mut stubs = Vec::new();
            let positions = next..next + u64::try_from(page.len())?;
            for item in page {
                match item {
                    RangeItem::Entry(line) => lines.push(line),
                    RangeItem::Hidden(_) if range.stub(Seq(next)).is_some() => stubs.push(next),
                    RangeItem::Hidden(_) => {
                        bail!("the index needs a token with the right `audit-all`")
                    }
                }
                next += 1;
            }

            builder = blocking(move || {
                let lines: Vec<&[u8]> = lines.iter().map(|line| &**line).collect();
                let mut entries = ReadEntry::each(&lines).into_iter();
                for seq in positions {
                    if stubs.binary_search(&seq).is_ok() {
                        builder.push_stub(Seq(seq))?;
                    } else if let Some(read) = entries.next() {
                        builder.push_read(&read)?;
                    }
                }
                Ok(builder)
            })
            .await?;
        }

        if builder.size() != checkpoint.size() {
            bail!(
                "entry {} is of a newer format: upgrade `candor`",
                builder.size()
            );
        }
        blocking(move || builder.sync().map(|()| builder)).await
    }

    /// Covers all that was read. After a removal, the earlier runs come first.
    async fn record_runs(&self, mut builder: Builder) -> anyhow::Result<Builder> {
        let started = Instant::now();
        let is_rewrite = builder.is_outdated();
        loop {
            builder = self.record_run(builder).await?;
            if !builder.has_new_leaves()? {
                break;
            }
        }

        if is_rewrite {
            let pause = started.elapsed() * REWRITE_PAUSE_FACTOR;
            *self.next_rewrite.lock().await = Instant::now() + pause;
        }
        Ok(builder)
    }

    async fn record_run(&self, mut builder: Builder) -> anyhow::Result<Builder> {
        let (run, mut builder) = blocking(move || Ok((builder.build()?, builder))).await?;
        let Some(run) = run else {
            return Ok(builder);
        };

        let subject = builder.subject();
        let fields = run.run().to_record();
        let is_before_rules_4 = subject == reserved::index_subject(3);
        let added = self
            .client
            .add_reserved(subject, reserved::INDEX, fields, Vec::new());
        let record = match added.await {
            // Only rules 4 refuse this subject. A builder of 0.1.0 may have read past their start.
            Err(error)
                if is_before_rules_4 && error.error_code() == Some(ErrorCode::InvalidField) =>
            {
                let reason = format!("it may lack the names of rules 4: {error}");
                return Err(IndexError::Corrupt(reason).into());
            }
            Err(error) if builder.may_lack_expiries() && is_refusal(&error) => {
                let reason = format!("an earlier release may have ignored expiries: {error}");
                return Err(IndexError::Corrupt(reason).into());
            }
            added => added.context("cannot record the index run")?.seq(),
        };

        let from = run.run().from.0;
        let to = run.run().to.0;
        tracing::info!(from, to, record = record.0, "recorded an index run");
        blocking(move || builder.commit(run, record).map(|()| builder)).await
    }
}

/// Returns whether a run may have failed for a removal that the builder has not read.
fn is_overtaken(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(IndexError::AwaitsRemoval { .. }))
        || error.downcast_ref().is_some_and(is_refusal)
}

/// The nodes refuse a run whose number of expired entries is not current.
fn is_refusal(error: &candor_client::Error) -> bool {
    error.error_code() == Some(ErrorCode::InvalidField)
}

/// Runs file and sorting work outside the runtime's threads.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, IndexError> + Send + 'static,
) -> anyhow::Result<T> {
    Ok(tokio::task::spawn_blocking(work).await??)
}
