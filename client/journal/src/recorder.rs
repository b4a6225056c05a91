//! Moves records from the journal to the ledger, in order, retrying until they are committed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use candor_client::{Client, GetOptions};
use candor_ledger::digest::sha3_256;
use candor_ledger::fingerprint::Fingerprint;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::journal::Journal;
use crate::sender::{MAX_BATCHES, MAX_BYTES, Sender};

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

/// Drains the journal into the ledger and tracks whether the ledger is available.
pub struct Recorder {
    client: Client,
    journal: Arc<Journal>,
    /// The time and result of the last write or probe.
    last_check: Mutex<Option<(Instant, bool)>>,
    /// True if the last round failed.
    is_failing: AtomicBool,
    sender: Mutex<Sender>,
}

impl Recorder {
    /// Creates a recorder, which is idle until [`Recorder::run`] is called.
    pub fn new(client: Client, journal: Arc<Journal>) -> Self {
        Self {
            journal,
            last_check: Mutex::new(None),
            is_failing: AtomicBool::new(false),
            sender: Mutex::new(Sender::new(client.clone())),
            client,
        }
    }

    /// Checks whether the ledger accepts records. Without a recent result it probes with a cache
    /// lookup, which writes an entry and so needs everything that a record needs.
    pub async fn is_ready(&self) -> bool {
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
    pub async fn run(&self) {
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
        let round = self.sender.lock().await.send(&batches, is_in_sync).await;
        if !round.recorded.is_empty() {
            let marked = self.journal.recorded(round.recorded).await;
            marked.map_err(|error| error.to_string())?;
        }
        round.error.map_or(Ok(true), Err)
    }
}
