//! Moves records from the journal to the ledger, in order, retrying until they are committed.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use candor_client::{Client, GetOptions};
use candor_ledger::digest::sha3_256;
use candor_ledger::fingerprint::Fingerprint;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::dead_letter_manager::DeadLetterManager;
use crate::journal::Journal;
use crate::segment;
use crate::sender::Sender;

/// The pause that lets records accumulate. A batch costs the nodes as much as a single record.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// The pause between two checks for erasures and for dead letters that the operator has changed.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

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
        if self.is_failing() {
            return false;
        }

        let mut last_check = self.last_check.lock().await;
        match *last_check {
            Some((checked_at, true)) if checked_at.elapsed() < AVAILABLE_TTL => return true,
            Some((checked_at, false)) if checked_at.elapsed() < UNAVAILABLE_TTL => return false,
            _ => {}
        }

        let options = GetOptions {
            timeout: Some(PROBE_TIMEOUT),
            ..GetOptions::default()
        };
        let probe = Fingerprint(sha3_256(b"candor.gateway.is-ready"));
        let probed = self.client.look_up(probe, None, options).await;
        let is_available = probed.is_ok();

        // Callers only learn that the ledger is unavailable, although the cause may be a quota.
        let was_available = last_check.is_none_or(|(_, was_available)| was_available);
        if was_available && let Err(error) = probed {
            tracing::warn!(problem = %error, "the ledger accepts no records");
        }

        *last_check = Some((Instant::now(), is_available));
        is_available
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Drains the journal forever.
    pub async fn run(&self) {
        let mut sender = self.sender.lock().await;
        let mut letters = DeadLetterManager::new(Arc::clone(&self.journal));
        // Records left by an earlier process may already be in the ledger.
        let mut is_in_sync = false;
        let mut next_maintenance = Instant::now();

        loop {
            let sent = self
                .send_oldest(&mut sender, &mut letters, is_in_sync)
                .await;
            if Instant::now() >= next_maintenance {
                let working_sender = match sent {
                    Ok(_) => Some(&mut *sender),
                    Err(_) => None,
                };
                letters.maintain(working_sender).await;
                next_maintenance = Instant::now() + MAINTENANCE_INTERVAL;
            }

            match sent {
                Ok(true) => {
                    is_in_sync = true;
                    if self.is_failing.swap(false, Ordering::Relaxed) {
                        tracing::info!("recording has resumed");
                    }
                    sender.settle().await;
                    if !self.journal.has_sealed_segment() {
                        tokio::time::sleep(BATCH_DELAY).await;
                    }
                }
                // The journal is empty.
                Ok(false) => {
                    is_in_sync = true;
                    sender.settle().await;
                    let changed = self.journal.changed.notified();
                    let _ = tokio::time::timeout_at(next_maintenance, changed).await;
                }
                Err(error) => {
                    if !self.is_failing.swap(true, Ordering::Relaxed) {
                        tracing::warn!(problem = %error, "failed to record calls in the ledger; they stay in the journal");
                    }
                    is_in_sync = false;
                    sender.clear_cache();
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Sends the oldest segment and deletes it. Returns `false` if there is none.
    async fn send_oldest(
        &self,
        sender: &mut Sender,
        letters: &mut DeadLetterManager,
        is_in_sync: bool,
    ) -> io::Result<bool> {
        let Some(path) = self.journal.oldest_segment().await? else {
            return Ok(false);
        };

        let mut unstored = BTreeSet::new();
        let sending = segment::send(&path, sender, is_in_sync, |number, letter| {
            if letters.store(&letter).is_err() {
                unstored.insert(number);
            }
        });
        let mut attempt = match sending.await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                tracing::error!(file = %path.display(), "a segment of the journal was deleted; its records are lost");
                segment::Attempt::default()
            }
            attempt => attempt?,
        };

        if attempt.is_damaged {
            self.journal.repair(&path).await?;
        }

        // A probe may hold the lock for a while, and then has a result that is as recent.
        if attempt.error.is_none()
            && !attempt.recorded.is_empty()
            && let Ok(mut last_check) = self.last_check.try_lock()
        {
            *last_check = Some((Instant::now(), true));
        }

        // These lines have the only copy of a dead letter.
        attempt.recorded.retain(|number| !unstored.contains(number));
        let must_hold = !unstored.is_empty();
        self.finish(path, attempt, must_hold).await?;
        Ok(true)
    }

    /// Removes from the disk what the ledger now has, and returns the attempt's error.
    async fn finish(
        &self,
        path: PathBuf,
        attempt: segment::Attempt,
        must_hold: bool,
    ) -> io::Result<()> {
        let journal = Arc::clone(&self.journal);
        let finish = move || match &attempt.error {
            None if must_hold => journal.hold_oldest(&path),
            None => journal.remove_oldest(&path),
            Some(error) => {
                if attempt.needs_compaction() {
                    journal.compact_oldest(&path, &attempt.recorded)?;
                }
                Err(io::Error::other(error.clone()))
            }
        };
        tokio::task::spawn_blocking(finish).await?
    }
}
