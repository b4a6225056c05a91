//! Adds the records that are not in the ledger yet.
//!
//! A thread reads and maps rows. While one batch is being added, the next is checked for duplicates
//! and encrypted. Only one write is in flight, so the ledger has the records in the file's order.
//!
//! A check holds only under the lease that it was made under, and while every write succeeds. After
//! an interruption, the records that are not known to be added are therefore checked again.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use anyhow::Context as _;
use candor_client::{ChangeOptions, Client, Error, NewRecord, PreparedRecords, WaitFor};
use candor_ledger::ids::Seq;
use indicatif::ProgressBar;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::batch::{self, Batch};
use super::check::{Checker, Choices, Fate, OnChange};
use super::input::Input;
use super::lock::{ImportLock, Lease};
use super::preflight;
use super::retry::Retries;
use super::summary::Summary;
use crate::common::output;

struct Upload<'c> {
    client: &'c Client,
    inputs: Arc<[Input]>,
    choices: Choices,
    lock: ImportLock,
    /// The checker of the preflight, with the version of the lease under which it is up to date.
    checked: Option<(u64, Checker)>,
    unread: mpsc::Receiver<Batch>,
    /// The batches that an interruption has left, by their number.
    postponed: BTreeMap<u64, Batch>,
    retries: Retries,
    summary: Summary,
    progress: ProgressBar,
}

/// A write in flight.
struct Write {
    lease: Lease,
    /// Without its records, which the task returns.
    batch: Batch,
    task: JoinHandle<(Vec<NewRecord>, Outcomes)>,
}

type Outcomes = Vec<Result<Seq, Error>>;

enum Interruption {
    LockLost,
    Failed(Error),
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

pub(super) async fn run(
    client: &Client,
    inputs: Arc<[Input]>,
    choices: Choices,
) -> anyhow::Result<Summary> {
    let mut lock = ImportLock::start(client);
    let mut retries = Retries::new();
    let mut summary = Summary::new(&inputs);
    summary.rejects_changes = choices.on_change == OnChange::Reject;
    let version = loop {
        match lock.lease().await {
            Ok(lease) => break lease.version,
            Err(error) => retries.pause(error).await?,
        }
    };
    retries.note_progress();
    summary.restart_clock();

    let mut checker = Checker::new(client, &inputs, choices);
    let outcome = preflight::run(&inputs, &mut checker, &mut retries, &mut summary).await;
    if outcome.is_err() || summary.has_questions() {
        // Otherwise it expires.
        let _ = lock.release().await;
        return outcome.map(|()| summary);
    }

    let (unread, reader) = batch::start(&inputs);
    let upload = Upload {
        client,
        inputs,
        choices,
        lock,
        checked: Some((version, checker)),
        unread,
        postponed: BTreeMap::new(),
        retries,
        progress: output::progress_bar(summary.rows, "rows"),
        summary,
    };
    let summary = upload.run().await?;
    reader.await??;
    Ok(summary)
}

impl Upload<'_> {
    async fn run(mut self) -> anyhow::Result<Summary> {
        let uploaded = self.add_all().await;
        self.progress.finish_and_clear();
        if let Err(error) = uploaded {
            let _ = self.lock.release().await;
            return Err(self.stopped(error));
        }

        while let Err(error) = self.lock.release().await {
            let paused = self.retries.pause(error).await;
            paused.context("the records are committed, but not sealed yet")?;
        }
        Ok(self.summary)
    }

    async fn add_all(&mut self) -> Result<(), Error> {
        loop {
            match self.add_under_one_lease().await {
                Ok(()) => return Ok(()),
                Err(Interruption::Failed(error)) => self.retries.pause(error).await?,
                Err(Interruption::LockLost) => eprintln!(
                    "the import's lock had expired: looking again for records that are present"
                ),
            }
        }
    }

    fn stopped(&self, error: Error) -> anyhow::Error {
        let next = self.postponed.values().find_map(|it| it.origins.first());
        let place = next.map(|it| format!(" at {}", self.summary.describe(it.position)));
        let place = place.unwrap_or_default();
        let added = self
            .summary
            .entries
            .map(|(first, last)| format!(", after adding entries {first} to {last}"));
        let added = added.unwrap_or_default();
        let context = format!("the import stopped{place}{added}: run it again to resume");
        anyhow::Error::from(error).context(context)
    }

    async fn add_under_one_lease(&mut self) -> Result<(), Interruption> {
        let version = self.lock.lease().await?.version;
        let mut checker = match self.checked.take() {
            Some((lease, checker)) if lease == version => checker,
            _ => Checker::new(self.client, &self.inputs, self.choices),
        };
        let mut write = None;
        while let Some(mut batch) = self.next_batch().await {
            let outcome = self.check(&mut batch, &mut checker, &mut write).await;
            let prepared = self.client.prepare_records(mem::take(&mut batch.records));
            let ready = async {
                self.finish(write.take()).await.and(outcome)?;
                let lease = self.lock.lease().await?;
                let is_unbroken = lease.version == version;
                is_unbroken.then_some(lease).ok_or(Interruption::LockLost)
            };
            match ready.await {
                Ok(lease) => write = Some(self.start(prepared, batch, lease)),
                Err(interruption) => {
                    batch.records = prepared.into_records();
                    self.postponed.insert(batch.number, batch);
                    return Err(interruption);
                }
            }
        }
        Ok(self.finish(write).await?)
    }

    async fn next_batch(&mut self) -> Option<Batch> {
        if let Some((_, batch)) = self.postponed.pop_first() {
            return Some(batch);
        }

        let mut batch = self.unread.recv().await?;
        let tally = mem::take(&mut batch.tally);
        self.progress.inc(tally.rows);
        self.summary.note(tally.notes);
        self.summary.skipped += tally.skipped;
        for (position, error) in tally.rejected {
            self.summary.reject(position, error);
        }
        Some(batch)
    }

    /// Leaves in the batch only what is to be added.
    async fn check(
        &mut self,
        batch: &mut Batch,
        checker: &mut Checker,
        write: &mut Option<Write>,
    ) -> Result<(), Error> {
        if checker.ledger.is_full() {
            // It is about to forget the records in flight, so they must be in the ledger first.
            self.finish(write.take()).await?;
        }

        let fates = checker.check(batch, &self.summary.first_entries).await?;
        let all = mem::replace(batch, Batch::numbered(batch.number));
        for ((record, origin), fate) in all.records.into_iter().zip(all.origins).zip(fates) {
            let position = origin.position;
            match fate {
                Fate::Add => {
                    batch.push(record, origin);
                    continue;
                }
                Fate::Present(entry) if origin.may_be_added => {
                    self.summary
                        .count_added(position, entry, origin.is_redacted);
                }
                Fate::Present(_) => self.summary.existing += 1,
                Fate::Changed(change) => self.summary.report_change(position, change),
                // It has appeared since the preflight, or was too far from its rival to be seen.
                Fate::Conflict(conflict) => self.summary.reject(position, conflict.problem),
                Fate::Withheld => {}
            }
            self.retries.note_progress();
        }

        let redacted = checker.ledger.redact(&mut batch.records).await?;
        for (origin, is_redacted) in batch.origins.iter_mut().zip(redacted) {
            origin.is_redacted |= is_redacted;
        }
        Ok(())
    }

    fn start(&self, mut records: PreparedRecords, batch: Batch, lease: Lease) -> Write {
        records.set_not_after(lease.not_after);
        let client = self.client.clone();
        let task = tokio::spawn(async move {
            let options = ChangeOptions {
                wait_for: Some(WaitFor::Committed),
                timeout: Some(lease.remaining()),
            };
            let outcomes = client.add_prepared(&records, options).await;
            let outcomes = outcomes
                .into_iter()
                .map(|outcome| outcome.map(|added| added.seq()));
            (records.into_records(), outcomes.collect())
        });
        Write { lease, batch, task }
    }

    /// Waits for a write, counts its outcomes, and postpones the records that failed.
    async fn finish(&mut self, write: Option<Write>) -> Result<(), Error> {
        let Some(write) = write else {
            return Ok(());
        };

        let done = write.task.await;
        let (records, outcomes) = done.expect("invariant: a write is not cancelled");
        let mut failed = Batch::numbered(write.batch.number);
        let mut first_error = None;
        let mut is_open = false;
        let sent = records.into_iter().zip(write.batch.origins);
        for ((record, mut origin), outcome) in sent.zip(outcomes) {
            match outcome {
                Ok(seq) => self
                    .summary
                    .count_added(origin.position, Some(seq), origin.is_redacted),
                Err(error) if matches!(error.code(), "INVALID_FIELD" | "TOO_LARGE") => {
                    self.summary.reject(origin.position, error.to_string());
                }
                Err(error) => {
                    origin.may_be_added = matches!(error, Error::OutcomeUnknown { .. });
                    is_open |= origin.may_be_added;
                    failed.push(record, origin);
                    first_error.get_or_insert(error);
                    continue;
                }
            }
            self.retries.note_progress();
        }

        if is_open {
            // Until then a lost request can still arrive, and no search would have seen it.
            tokio::time::sleep_until(write.lease.over_by).await;
        }
        first_error.map_or(Ok(()), |error| {
            self.postponed.insert(failed.number, failed);
            Err(error)
        })
    }
}
