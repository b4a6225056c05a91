//! Adds the records that are not in the ledger yet.
//!
//! A thread reads the spool. While some batches are being added, the next is checked for duplicates
//! and encrypted. The batches form a sequence, so the ledger has the records in the file's order.
//!
//! A check holds only under the lease that it was made under, and while every write succeeds. After
//! an interruption, the records that are not known to be added are therefore checked again.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;

use anyhow::Context as _;
use candor_client::internal::{
    BatchSequence, Disposition, OnChange, Pass, PreparedRecordsExt as _, RowWriter,
};
use candor_client::{ChangeOptions, Client, Error, ErrorCode, NewRecord, PreparedRecords, WaitFor};
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::batch::{self, Batch};
use crate::choices::{Choices, describe_change, describe_conflict};
use crate::input::Input;
use crate::legacy::LegacyForms;
use crate::lock::{ImportLock, Lease};
use crate::retry::Retries;
use crate::spool::SpoolWriter;
use crate::summary::Summary;
use crate::{Progress, Reporter, preflight};

/// One batch is committed, the next waits on the node, and a third is on its way.
const WRITES_MAX: usize = 3;

struct Upload<'c> {
    client: &'c Client,
    inputs: Arc<[Input]>,
    lock: ImportLock,
    writer: RowWriter,
    /// The version of the preflight's lease, until the upload is interrupted.
    preflight_lease: Option<u64>,
    unread: mpsc::Receiver<Batch>,
    /// The batches that an interruption has left, by their number.
    postponed: BTreeMap<u64, Batch>,
    /// The writes in flight, oldest first.
    writes: VecDeque<PendingWrite>,
    retries: Retries,
    summary: Summary,
    reporter: &'c dyn Reporter,
    progress: Box<dyn Progress>,
}

/// A write in flight.
struct PendingWrite {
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

/// Imports the files. If the summary has questions, nothing was added.
#[compiled_once]
pub async fn upload(
    client: &Client,
    inputs: Arc<[Input]>,
    choices: Choices,
    reporter: &Arc<dyn Reporter>,
) -> anyhow::Result<Summary> {
    let mut lock = ImportLock::start(client, reporter);
    let mut retries = Retries::new(Arc::clone(reporter));
    let mut summary = Summary::new(&inputs, reporter);
    summary.rejects_changes = choices.on_change == OnChange::Reject;

    let lease_version = loop {
        match lock.wait_for_lease().await {
            Ok(lease) => break lease.version,
            Err(error) => retries.pause_or_give_up(error).await?,
        }
    };
    retries.record_progress();
    summary.restart_clock();

    let spool = SpoolWriter::start();
    let outcome = preflight::run(
        client,
        &inputs,
        choices,
        &spool,
        &mut retries,
        &mut summary,
        reporter.as_ref(),
    )
    .await;
    if outcome.is_err() || summary.has_questions() {
        // If the release fails, the lease expires by itself.
        let _ = lock.release().await;
        return outcome.map(|_| summary);
    }

    let (writer, changed) = outcome?;
    let (unread, reader) = match spool.finish().await {
        Ok(spool) => spool.start_reading(changed),
        Err(error) => {
            let notice = "reading the files again, since no temporary file can hold their rows";
            reporter.notice(&format!("{notice}: {error}"));
            batch::start_reading(&inputs)
        }
    };
    let upload = Upload {
        client,
        inputs,
        lock,
        writer,
        preflight_lease: Some(lease_version),
        unread,
        postponed: BTreeMap::new(),
        writes: VecDeque::new(),
        retries,
        reporter: reporter.as_ref(),
        progress: reporter.start_progress("rows", summary.rows),
        summary,
    };

    let summary = upload.run().await?;
    reader.await??;
    Ok(summary)
}

impl Upload<'_> {
    async fn run(mut self) -> anyhow::Result<Summary> {
        let uploaded = self.add_all().await;
        self.progress.finish();
        self.summary
            .add_final_notes(self.writer.unmatched_warning());
        if let Err(error) = uploaded {
            let _ = self.lock.release().await;
            return Err(self.with_resume_hint(error));
        }

        while let Err(error) = self.lock.release().await {
            self.retries
                .pause_or_give_up(error)
                .await
                .context("the records are committed, but not sealed yet")?;
        }
        Ok(self.summary)
    }

    async fn add_all(&mut self) -> Result<(), Error> {
        loop {
            match self.add_under_one_lease().await {
                Ok(()) => return Ok(()),
                Err(Interruption::Failed(error)) => self.retries.pause_or_give_up(error).await?,
                Err(Interruption::LockLost) => self.reporter.notice(
                    "the import's lock had expired: looking again for records that are present",
                ),
            }
        }
    }

    fn with_resume_hint(&self, error: Error) -> anyhow::Error {
        let next = self
            .postponed
            .values()
            .find_map(|batch| batch.sources.first());
        let location = match next {
            Some(source) => format!(" at {}", self.summary.describe(source.position)),
            None => String::new(),
        };
        let added = match self.summary.entries {
            Some((first, last)) => format!(", after adding entries {first} to {last}"),
            None => String::new(),
        };

        let context = format!("the import stopped{location}{added}: run it again to resume");
        anyhow::Error::from(error).context(context)
    }

    /// Checks and writes batches until all are added, a request fails, or the lease is lost.
    async fn add_under_one_lease(&mut self) -> Result<(), Interruption> {
        let version = self.lock.wait_for_lease().await?.version;
        let trusts_preflight = self.preflight_lease.take() == Some(version);
        if !trusts_preflight {
            self.writer.forget_ledger();
        }

        let mut sequence = BatchSequence::default();
        while let Some(mut batch) = self.next_batch().await {
            let check_result = self.retain_new_records(&mut batch, trusts_preflight).await;
            let records = mem::take(&mut batch.records);
            let mut prepared = self.writer.prepare(records, &batch.sources);

            let ready = async {
                self.finish_writes(WRITES_MAX - 1).await?;
                check_result?;

                let lease = self.lock.wait_for_lease().await?;
                if lease.version != version {
                    return Err(Interruption::LockLost);
                }
                Ok(lease)
            };
            match ready.await {
                Ok(lease) => {
                    prepared.append_to(&mut sequence);
                    self.start_write(prepared, batch, lease);
                }
                Err(interruption) => {
                    batch.records = prepared.into_records();
                    self.postponed.insert(batch.number, batch);

                    // The outcomes of the writes in flight must be counted before the next check.
                    self.finish_writes(0).await?;
                    return Err(interruption);
                }
            }
        }
        Ok(self.finish_writes(0).await?)
    }

    /// Returns the first postponed batch, or else reads a new one and counts its rows.
    async fn next_batch(&mut self) -> Option<Batch> {
        if let Some((_, batch)) = self.postponed.pop_first() {
            return Some(batch);
        }

        let mut batch = self.unread.recv().await?;
        let stats = mem::take(&mut batch.stats);
        self.progress.advance(stats.rows);
        self.summary.add_notes(stats.notes);
        self.summary.skipped += stats.skipped;
        self.summary.existing += stats.existing;
        for (position, error) in stats.rejected {
            self.summary.reject(position, error);
        }
        Some(batch)
    }

    /// Leaves in the batch only what is to be added.
    async fn retain_new_records(
        &mut self,
        batch: &mut Batch,
        trusts_preflight: bool,
    ) -> Result<(), Error> {
        if self.writer.is_full() {
            // It is about to forget the records in flight, so they must be in the ledger first.
            self.finish_writes(0).await?;
        }

        let legacy = LegacyForms {
            inputs: &self.inputs,
            trusts_preflight,
        };
        let pass = Pass::Upload(&self.summary.first_entries);
        let selection = self
            .writer
            .select(&mut batch.records, &mut batch.sources, &legacy, pass);
        let (dispositions, warnings) = selection.await?;
        self.summary.add_notes(warnings);

        let unfiltered = mem::replace(batch, Batch::numbered(batch.number));
        for ((record, source), disposition) in unfiltered
            .records
            .into_iter()
            .zip(unfiltered.sources)
            .zip(dispositions)
        {
            let position = source.position;
            match disposition {
                Disposition::Add => {
                    batch.push(record, source);
                    continue;
                }
                Disposition::Returned => {
                    self.summary.report_return(position, &record);
                    batch.push(record, source);
                    continue;
                }
                Disposition::Outdated => self.summary.report_outdated(position, &record),
                // An earlier attempt of this import has added it after all.
                Disposition::Present(entry) if source.kept.may_have_been_added => {
                    self.summary
                        .count_added(position, entry, source.is_redacted);
                }
                Disposition::Present(_) => self.summary.existing += 1,
                Disposition::Changed(change) => {
                    self.summary
                        .report_change(position, describe_change(&record, &change));
                }
                // It arose after the preflight, or the two rows were too far apart for it to see.
                Disposition::Conflict(conflict) => {
                    self.summary
                        .reject(position, describe_conflict(&record, &conflict));
                }
                Disposition::Withheld => {}
            }
            self.retries.record_progress();
        }
        Ok(())
    }

    fn start_write(&mut self, mut records: PreparedRecords, batch: Batch, lease: Lease) {
        records.set_not_after(lease.not_after);
        let client = self.client.clone();
        let task = tokio::spawn(async move {
            let options = ChangeOptions {
                wait_for: Some(WaitFor::Committed),
                timeout: Some(lease.remaining()),
            };
            let outcomes = client
                .add_prepared(&records, options)
                .await
                .into_iter()
                .map(|outcome| outcome.map(|added| added.seq()));
            (records.into_records(), outcomes.collect())
        });
        self.writes.push_back(PendingWrite { lease, batch, task });
    }

    /// Waits until at most `left` writes are in flight. After a failure it waits for all of them.
    async fn finish_writes(&mut self, left: usize) -> Result<(), Error> {
        let mut result = Ok(());
        while (result.is_err() || self.writes.len() > left)
            && let Some(write) = self.writes.pop_front()
        {
            let finished = self.finish_write(write).await;
            result = result.and(finished);
        }
        result
    }

    /// Waits for a write, counts its outcomes, and postpones the records that failed.
    async fn finish_write(&mut self, write: PendingWrite) -> Result<(), Error> {
        let done = write.task.await;
        let (records, outcomes) = done.expect("invariant: a write is not cancelled");

        let mut failed = Batch::numbered(write.batch.number);
        let mut first_error = None;
        let mut has_unknown_outcome = false;
        let sent = records.into_iter().zip(write.batch.sources);
        for ((record, mut source), outcome) in sent.zip(outcomes) {
            match outcome {
                Ok(seq) => self
                    .summary
                    .count_added(source.position, Some(seq), source.is_redacted),
                Err(error)
                    if matches!(
                        error.error_code(),
                        Some(ErrorCode::InvalidField | ErrorCode::TooLarge)
                    ) =>
                {
                    self.summary.reject(source.position, error.to_string());
                }
                Err(error) => {
                    source.kept.may_have_been_added = matches!(error, Error::OutcomeUnknown { .. });
                    has_unknown_outcome |= source.kept.may_have_been_added;
                    failed.push(record, source);
                    first_error.get_or_insert(error);
                    continue;
                }
            }
            self.retries.record_progress();
        }

        if has_unknown_outcome {
            // Until then a lost request can still arrive, and no search would have seen it.
            tokio::time::sleep_until(write.lease.expired_by).await;
        }

        if let Some(error) = first_error {
            self.postponed.insert(failed.number, failed);
            return Err(error);
        }
        Ok(())
    }
}
