//! Moves records from the journal to the ledger, in order, retrying until they are committed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_client::{ChangeOptions, Client, Deduplicator, GetOptions, NewRecord, WaitFor};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::Fingerprint;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::journal::{Journal, PendingBatch, PendingRecord};

/// The maximum number of journal batches to send in one round.
const MAX_BATCHES: usize = 256;

/// The maximum number of journal bytes to read in one round.
const MAX_BYTES: usize = 16 << 20;

/// The pause that lets records accumulate. A batch costs the nodes as much as a single record.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The time for which the ledger counts as available after a success.
const AVAILABLE_TTL: Duration = Duration::from_secs(2);

/// The time for which a failed probe is remembered. Otherwise every call in a burst would wait for
/// its own probe.
const UNAVAILABLE_TTL: Duration = Duration::from_millis(500);

/// The timeout of an availability probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(800);

/// The maximum size of a record's contents in base64. Nodes accept messages of up to 10 MiB.
const MAX_CONTENT_BYTES: usize = 8 << 20;

/// Error codes for which a retry would fail in the same way.
const PERMANENT_ERRORS: [&str; 2] = ["INVALID_FIELD", "TOO_LARGE"];

/// The schema of a dead letter: a record that carries a rejected record as its content.
const DEAD_LETTER_SCHEMA: &str = "candor.unfit/1";

/// Drains the journal into the ledger and tracks whether the ledger is available.
pub(crate) struct Recorder {
    client: Client,
    journal: Arc<Journal>,
    /// The time and result of the last write or probe.
    last_check: Mutex<Option<(Instant, bool)>>,
    /// True if the last round failed.
    is_failing: AtomicBool,
    duplicates: Mutex<Deduplicator>,
}

/// A record that is about to be sent.
struct Outgoing {
    /// The index of its batch in the current round.
    index: usize,
    record: NewRecord,
    pending: PendingRecord,
}

impl Recorder {
    pub(crate) fn new(client: Client, journal: Arc<Journal>) -> Self {
        Self {
            journal,
            last_check: Mutex::new(None),
            is_failing: AtomicBool::new(false),
            duplicates: Mutex::new(Deduplicator::new(client.clone())),
            client,
        }
    }

    /// Checks whether the ledger accepts records. Without a recent result it probes with a cache
    /// lookup, which writes an entry and so needs everything that a record needs.
    pub(crate) async fn is_ready(&self) -> bool {
        if self.is_failing.load(Ordering::Relaxed) {
            return false;
        }
        let mut last_check = self.last_check.lock().await;
        match *last_check {
            Some((at, true)) if at.elapsed() < AVAILABLE_TTL => return true,
            Some((at, false)) if at.elapsed() < UNAVAILABLE_TTL => return false,
            _ => {}
        }
        let options = GetOptions {
            timeout: Some(PROBE_TIMEOUT),
            ..GetOptions::default()
        };
        let probe = Fingerprint(sha3_256(b"candor.gateway.is-ready"));
        let is_available = self.client.look_up(probe, None, options).await.is_ok();
        *last_check = Some((Instant::now(), is_available));
        is_available
    }

    /// Drains the journal forever.
    pub(crate) async fn run(&self) {
        // Records left by an earlier process may already be in the ledger.
        let mut is_in_sync = false;
        loop {
            match self.send_round(is_in_sync).await {
                Ok(true) => is_in_sync = true,
                Ok(false) => {
                    self.journal.changed.notified().await;
                    continue;
                }
                Err(error) => {
                    if !self.is_failing.swap(true, Ordering::Relaxed) {
                        tracing::warn!(problem = %error, "failed to record calls in the ledger; they stay in the journal");
                    }
                    is_in_sync = false;
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            }
            *self.last_check.lock().await = Some((Instant::now(), true));
            if self.is_failing.swap(false, Ordering::Relaxed) {
                tracing::info!("recording has resumed");
            }
            if self.journal.pending_count() < MAX_BATCHES {
                tokio::time::sleep(BATCH_DELAY).await;
            }
        }
    }

    /// Sends one round of records. Returns `false` if nothing was pending.
    async fn send_round(&self, is_in_sync: bool) -> Result<bool, String> {
        let batches = self.journal.pending_batches(MAX_BATCHES, MAX_BYTES);
        let batches = batches.map_err(|error| error.to_string())?;
        if batches.is_empty() {
            return Ok(false);
        }
        let (certainly_new, uncertain) = split(&batches, is_in_sync);
        let mut failed = BTreeSet::new();
        let mut error = None;
        for new in [certainly_new, self.without_duplicates(uncertain).await?] {
            let outcomes = self.add(new).await;
            for (index, outcome) in outcomes {
                if let Err(failure) = outcome {
                    failed.insert(index);
                    error = Some(failure);
                }
            }
        }
        let numbers = batches.iter().enumerate();
        let recorded = numbers.filter(|(index, _)| !failed.contains(index));
        let recorded = recorded.map(|(_, item)| item.number).collect();
        let marked = self.journal.recorded(recorded).await;
        marked.map_err(|error| error.to_string())?;
        match error {
            None => Ok(true),
            Some(error) => {
                self.duplicates.lock().await.clear();
                Err(error)
            }
        }
    }

    /// Filters out the records that are already in the ledger.
    async fn without_duplicates(&self, uncertain: Vec<Outgoing>) -> Result<Vec<Outgoing>, String> {
        if uncertain.is_empty() {
            return Ok(uncertain);
        }
        let records: Vec<_> = uncertain.iter().map(|item| item.record.clone()).collect();
        let duplicates = self.duplicates.lock().await.find_duplicates(&records).await;
        let duplicates = duplicates.map_err(|error| error.to_string())?;
        let uncertain = uncertain.into_iter().zip(duplicates);
        let new = uncertain.filter_map(|(item, is_duplicate)| (!is_duplicate).then_some(item));
        Ok(new.collect())
    }

    /// Adds the records. One that is permanently rejected is added as a dead letter instead.
    async fn add(&self, new: Vec<Outgoing>) -> Vec<(usize, Result<(), String>)> {
        let options = ChangeOptions {
            wait_for: Some(WaitFor::Committed),
            ..ChangeOptions::default()
        };
        let (origins, records): (Vec<_>, Vec<_>) = new
            .into_iter()
            .map(|item| ((item.index, item.pending), item.record))
            .unzip();
        let added = self.client.add_records(records, options).await;
        let mut outcomes = Vec::new();
        for ((index, pending), outcome) in origins.into_iter().zip(added) {
            let outcome = match outcome {
                Ok(_) => Ok(()),
                Err(error) if PERMANENT_ERRORS.contains(&error.code()) => {
                    tracing::warn!(problem = %error, "a record was rejected; storing it as a dead letter");
                    self.add_dead_letter(&pending, options).await
                }
                Err(error) => Err(error.to_string()),
            };
            outcomes.push((index, outcome));
        }
        outcomes
    }

    async fn add_dead_letter(
        &self,
        pending: &PendingRecord,
        options: ChangeOptions,
    ) -> Result<(), String> {
        let record = dead_letter(pending);
        let to_message = |error: candor_client::Error| error.to_string();
        let duplicates = self
            .duplicates
            .lock()
            .await
            .find(std::slice::from_ref(&record))
            .await;
        if duplicates.map_err(to_message)?.contains(&true) {
            return Ok(());
        }
        let added = self.client.add_record(record, options).await;
        added.map(drop).map_err(to_message)
    }
}

/// Separates the records that are certainly new from those that may be duplicates.
fn split(batches: &[PendingBatch], is_in_sync: bool) -> (Vec<Outgoing>, Vec<Outgoing>) {
    let (mut certainly_new, mut uncertain) = (Vec::new(), Vec::new());
    for (index, item) in batches.iter().enumerate() {
        for pending in &item.records {
            let outgoing = Outgoing {
                index,
                record: to_new_record(pending).unwrap_or_else(|_| dead_letter(pending)),
                pending: pending.clone(),
            };
            if is_in_sync && !item.may_be_duplicate {
                certainly_new.push(outgoing);
            } else {
                uncertain.push(outgoing);
            }
        }
    }
    (certainly_new, uncertain)
}

fn to_new_record(pending: &PendingRecord) -> Result<NewRecord, String> {
    let subject = candor_records::parse_subject(&pending.subject)?;
    let schema = candor_records::schema_of(&pending.kind);
    let record = NewRecord::new(subject, &pending.kind, &schema, &pending.record);
    let mut record = record.map_err(|error| error.to_string())?;
    let bytes: usize = pending
        .contents
        .iter()
        .map(|(_, _, value)| value.len())
        .sum();
    if bytes > MAX_CONTENT_BYTES {
        // Drop the contents. The record still has their digests.
        record
            .record
            .insert("contents".to_owned(), "too-long".into());
        return Ok(record);
    }
    for (role, media_type, value) in &pending.contents {
        let value = STANDARD.decode(value);
        let value = value.map_err(|error| error.to_string())?;
        record = record.with(role, media_type, value);
    }
    Ok(record)
}

/// Wraps a record that the ledger would always reject as the content of one that it accepts.
fn dead_letter(pending: &PendingRecord) -> NewRecord {
    let original =
        json!({ "subject": pending.subject, "kind": pending.kind, "record": pending.record });
    let original = original.to_string();
    let digest = TaggedDigest::sha3(sha3_256(original.as_bytes())).to_string();
    let fallback_id = digest.trim_start_matches("sha3-256:").to_owned();
    let subject =
        candor_records::parse_subject(&pending.subject).unwrap_or(Subject::Decision(fallback_id));
    let record = json!({ "original": digest }).to_string();
    NewRecord::new(subject, "unfit", DEAD_LETTER_SCHEMA, &record)
        .expect("invariant: a record with only a digest is valid")
        .with("original", "application/json", original)
}
