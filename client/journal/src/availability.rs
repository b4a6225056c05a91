//! Tracks whether the ledger takes records from this process.

use std::sync::Arc;
use std::time::Duration;

use candor_client::internal::ClientExt as _;
use candor_client::{Client, Error, GetOptions};
use candor_ledger::digest::sha3_256;
use candor_ledger::fingerprint::Fingerprint;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

use crate::health::{Health, Problem};

/// The time for which the ledger counts as available after a success.
const AVAILABLE_TTL: Duration = Duration::from_secs(2);

/// The time for which a failed probe is remembered. Otherwise every call in a burst would wait for
/// its own probe.
const UNAVAILABLE_TTL: Duration = Duration::from_millis(500);

/// A ledger that is busy or elects a leader is not down, so a probe outlasts both.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The wait of a caller that cannot do without the ledger. It outlasts a probe.
pub(crate) const LONG_WAIT: Duration = PROBE_TIMEOUT.saturating_add(Duration::from_secs(1));

/// The wait of any other caller, and of all once a probe has failed.
pub(crate) const SHORT_WAIT: Duration = Duration::from_millis(800);

/// The time for which a failed probe counts against the health. Only calls cause probes.
const PROBLEM_TTL: Duration = Duration::from_secs(15);

/// The time for which a check of the credentials is reused, and its timeout. Anybody can ask for
/// one, and a health probe usually gives up after five seconds.
const CHECK_TTL: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Availability {
    client: Client,
    /// Its receivers are woken by each result.
    state: watch::Sender<State>,
    /// The last check of the credentials. The lock makes concurrent callers share one.
    credentials: Mutex<Option<(Instant, Health)>>,
}

#[derive(Clone, Copy, Default)]
struct State {
    /// The time and result of the last write or probe.
    last: Option<(Instant, Result<(), Problem>)>,
    is_probing: bool,
}

impl Availability {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            state: watch::Sender::default(),
            credentials: Mutex::default(),
        }
    }

    pub(crate) fn note_success(&self) {
        self.state
            .send_modify(|state| state.last = Some((Instant::now(), Ok(()))));
    }

    /// Returns whether the ledger takes records. Without a recent result it starts a probe, and
    /// waits up to `limit` for that or for a write.
    pub(crate) async fn wait(self: &Arc<Self>, limit: Duration) -> bool {
        let mut results = self.state.subscribe();
        let last = results.borrow_and_update().last;
        let has_failed = match last {
            Some((time, Ok(()))) if time.elapsed() < AVAILABLE_TTL => return true,
            Some((time, Err(_))) if time.elapsed() < UNAVAILABLE_TTL => return false,
            _ => matches!(last, Some((_, Err(_)))),
        };

        // The probe has a task of its own, so that it outlives the callers that give up.
        let mut was_probing = false;
        self.state.send_if_modified(|state| {
            was_probing = std::mem::replace(&mut state.is_probing, true);
            false
        });
        if !was_probing {
            tokio::spawn(Arc::clone(self).probe(has_failed));
        }

        let limit = if has_failed { SHORT_WAIT } else { limit };
        let has_result = timeout(limit, results.changed()).await.is_ok();
        has_result && matches!(results.borrow().last, Some((_, Ok(()))))
    }

    async fn probe(self: Arc<Self>, is_retry: bool) {
        let started = Instant::now();
        let result = self.look_up(is_retry).await;

        // Callers only learn that the ledger is unavailable, although the cause may be a quota.
        if !is_retry && let Err(error) = &result {
            tracing::warn!(problem = %error, "the ledger accepts no records");
        }

        self.state.send_modify(|state| {
            state.is_probing = false;
            let has_written = matches!(state.last, Some((time, Ok(()))) if time > started);
            if result.is_ok() || !has_written {
                let result = result.map_err(|error| Problem::of(&error));
                state.last = Some((Instant::now(), result));
            }
        });
    }

    /// Makes a cache lookup, which writes an entry and so needs everything that a record needs.
    async fn look_up(&self, is_retry: bool) -> Result<(), Error> {
        // A ledger that this client rejects would take the entry of every retry all the same.
        if is_retry && let Ok(verified) = timeout(PROBE_TIMEOUT, self.client.checkpoint(None)).await
        {
            verified?;
        }

        let options = GetOptions {
            timeout: Some(PROBE_TIMEOUT),
            ..GetOptions::default()
        };
        let probe = Fingerprint(sha3_256(b"candor.gateway.is-ready"));
        self.client.look_up(probe, None, options).await.map(drop)
    }

    /// Returns what is known without appending an entry.
    pub(crate) async fn health(&self) -> Health {
        let mut credentials = self.credentials.lock().await;
        let mut health = match &*credentials {
            Some((time, health)) if time.elapsed() < CHECK_TTL => health.clone(),
            _ => {
                let health = self.check_credentials().await;
                *credentials = Some((Instant::now(), health.clone()));
                health
            }
        };

        let last = self.state.borrow().last;
        match last {
            Some((time, Err(problem))) if time.elapsed() < PROBLEM_TTL => {
                health.problems.insert(problem);
            }
            // The check was only slow.
            Some((time, Ok(()))) if time.elapsed() < CHECK_TIMEOUT => {
                health.problems.remove(&Problem::Outage);
            }
            _ => {}
        }
        health
    }

    /// Checks the token, the trust policy and the tenant key.
    async fn check_credentials(&self) -> Health {
        let mut health = Health::default();
        let check = async {
            let caller = self.client.whoami().await?;
            health.token_expires = caller.expires;
            if !caller.may("append") && !caller.may("write") {
                health.problems.insert(Problem::Token);
            }
            self.client.check_writing_key().await
        };

        let problem = match timeout(CHECK_TIMEOUT, check).await {
            Ok(result) => result.err().as_ref().map(Problem::of),
            Err(_) => Some(Problem::Outage),
        };
        health.problems.extend(problem);
        health
    }
}
