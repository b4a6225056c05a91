//! Adds the records that are not in the ledger yet.
//!
//! A thread reads and maps rows. While one batch is being added, the next is checked for duplicates
//! and encrypted. Only one write is in flight, so the ledger has the records in the file's order.
//!
//! A check holds only under the lease that it was made under, and while every write succeeds. After
//! an interruption, the records that are not known to be added are therefore checked again.

use std::collections::BTreeMap;
use std::mem;

use anyhow::Context as _;
use candor_client::{
    ChangeOptions, Client, Deduplicator, Error, NewRecord, PreparedRecords, WaitFor,
};
use candor_records::legacy;
use indicatif::ProgressBar;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::batch::{self, Batch};
use super::input::Input;
use super::lock::{ImportLock, Lease};
use super::retry::Retries;
use super::summary::Summary;
use crate::common::output;

struct Upload<'c> {
    client: &'c Client,
    lock: ImportLock,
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

type Outcomes = Vec<Result<(), Error>>;

enum Interruption {
    LockLost,
    Failed(Error),
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

pub(super) async fn run(client: &Client, inputs: Vec<Input>) -> anyhow::Result<Summary> {
    let (sender, unread) = mpsc::channel(2);
    let summary = Summary::new(&inputs);
    let reader = tokio::task::spawn_blocking(move || batch::read(&inputs, &sender));
    let mut upload = Upload {
        client,
        lock: ImportLock::start(client),
        unread,
        postponed: BTreeMap::new(),
        retries: Retries::new(),
        progress: output::progress_bar(summary.rows, "rows"),
        summary,
    };
    upload.wait_for_lock().await?;
    upload.summary.restart_clock();
    let uploaded = upload.add_all().await;
    upload.progress.finish_and_clear();
    if let Err(error) = uploaded {
        // Otherwise it expires.
        let _ = upload.lock.release().await;
        return Err(upload.stopped(error));
    }
    while let Err(error) = upload.lock.release().await {
        let paused = upload.retries.pause(error).await;
        paused.context("the records are committed, but not sealed yet")?;
    }
    reader.await??;
    Ok(upload.summary)
}

impl Upload<'_> {
    async fn wait_for_lock(&mut self) -> Result<(), Error> {
        while let Err(error) = self.lock.lease().await {
            self.retries.pause(error).await?;
        }
        self.retries.note_progress();
        Ok(())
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
        let context = format!("the import stopped{place}: run it again to resume");
        anyhow::Error::from(error).context(context)
    }

    async fn add_under_one_lease(&mut self) -> Result<(), Interruption> {
        let version = self.lock.lease().await?.version;
        let mut deduplicator = Deduplicator::new(self.client.clone());
        let mut write = None;
        while let Some(mut batch) = self.next_batch().await {
            let checked = self.check(&mut batch, &mut deduplicator, &mut write).await;
            let prepared = self.client.prepare_records(mem::take(&mut batch.records));
            let ready = async {
                self.finish(write.take()).await.and(checked)?;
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

    /// Removes the records that are in the ledger, in flight, or earlier in the batch.
    async fn check(
        &mut self,
        batch: &mut Batch,
        deduplicator: &mut Deduplicator,
        write: &mut Option<Write>,
    ) -> Result<(), Error> {
        if deduplicator.is_full() {
            // It is about to forget the records in flight, so they must be in the ledger first.
            self.finish(write.take()).await?;
        }
        let duplicates = find_duplicates(self.client, deduplicator, batch).await?;
        let all = mem::replace(batch, Batch::numbered(batch.number));
        for ((record, origin), is_duplicate) in
            all.records.into_iter().zip(all.origins).zip(duplicates)
        {
            match (is_duplicate, origin.may_be_added) {
                (false, _) => {
                    batch.push(record, origin);
                    continue;
                }
                (true, false) => self.summary.existing += 1,
                (true, true) => self.summary.added += 1,
            }
            self.retries.note_progress();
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
            let outcomes = outcomes.into_iter().map(|outcome| outcome.map(drop));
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
        let (mut failed, mut first_error, mut is_open) =
            (Batch::numbered(write.batch.number), None, false);
        let sent = records.into_iter().zip(write.batch.origins);
        for ((record, mut origin), outcome) in sent.zip(outcomes) {
            match outcome {
                Ok(()) => self.summary.added += 1,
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

/// Returns, for each record, whether this or an earlier release has imported it.
async fn find_duplicates(
    client: &Client,
    deduplicator: &mut Deduplicator,
    batch: &Batch,
) -> Result<Vec<bool>, Error> {
    let earlier_forms = |at: usize| {
        let (origin, record) = batch.origins.get(at).zip(batch.records.get(at))?;
        Some(legacy::imported_fields(
            origin.row.as_ref()?,
            origin.separator,
            &record.kind,
        ))
    };
    let mut duplicates = deduplicator
        .find_imported(&batch.records, |at| earlier_forms(at).unwrap_or_default())
        .await?;
    let respelled = batch.origins.iter().zip(&duplicates).enumerate();
    let (places, earlier): (Vec<_>, Vec<_>) = respelled
        .filter(|(_, (_, is_duplicate))| !**is_duplicate)
        .filter_map(|(at, (origin, _))| Some((at, origin.earlier.clone()?)))
        .unzip();
    // A separate one, because these records are only looked for, and never added.
    let found = Deduplicator::new(client.clone())
        .find_imported(&earlier, |at| {
            let place = places.get(at).copied();
            place.and_then(earlier_forms).unwrap_or_default()
        })
        .await?;
    for (at, is_found) in places.into_iter().zip(found) {
        duplicates.splice(at..=at, [is_found]);
    }
    Ok(duplicates)
}
