//! A lease that lets one import of a tenant run at a time.
//!
//! An import looks for existing records before it adds new ones, so two at once would both add
//! them. The lease is a cached result with a short TTL: while it is active, the cluster answers a
//! write of another output with a conflict. If its holder dies, it expires.
//!
//! A task of its own renews the lease, so that slow batches do not delay that. It also takes a lost
//! lease again.

use std::sync::Arc;
use std::time::Duration;

use candor_client::{
    Attested, Client, Error, FieldsWithParameters, HARDWARE_UNDISCLOSED, SetOptions, WaitFor,
};
use candor_ledger::time::Micros;
use candor_runtime::Backoff;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::Reporter;

const TTL: Duration = Duration::from_secs(20);
const RENEW_EVERY: Duration = Duration::from_secs(4);
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// Writes end this long before the lease, because the clocks of the nodes differ.
const SKEW_MS: u64 = 2_000;

/// The least time that a write gets.
const WRITE_TIME_MIN: Duration = Duration::from_secs(5);

/// The lease as one renewal left it.
#[derive(Clone, Copy)]
pub(crate) struct Lease {
    /// A renewal keeps the version. A new one shows that another import could run in between.
    pub(crate) version: u64,
    /// The end of the time for writes, as a ledger time and by this machine's clock.
    pub(crate) not_after: Micros,
    usable_until: Instant,
    /// The time by which `not_after` has certainly passed.
    pub(crate) expired_by: Instant,
}

/// `None` while another import has the lease.
type Status = Result<Option<Lease>, Error>;

pub(crate) struct ImportLock {
    holder: Holder,
    status: watch::Receiver<Status>,
    /// The renewing task, and the sender whose drop stops it. `None` after the release.
    renewal: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

#[derive(Clone)]
struct Holder {
    client: Client,
    /// The cached output. It is random, so that it conflicts with that of any other import.
    name: String,
    reporter: Arc<dyn Reporter>,
}

impl Lease {
    pub(crate) fn remaining(&self) -> Duration {
        self.usable_until.saturating_duration_since(Instant::now())
    }

    fn is_usable(&self) -> bool {
        self.remaining() >= WRITE_TIME_MIN
    }
}

impl ImportLock {
    /// Starts to acquire the lease.
    pub(crate) fn start(client: &Client, reporter: &Arc<dyn Reporter>) -> Self {
        let holder = Holder {
            client: client.clone(),
            name: format!("{:032x}", rand::random::<u128>()),
            reporter: Arc::clone(reporter),
        };

        let (publish, status) = watch::channel(Ok(None));
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(holder.clone().keep_renewing(publish, stopped));
        Self {
            holder,
            status,
            renewal: Some((stop, task)),
        }
    }

    /// Waits until this import has the lease, with time left for a write.
    ///
    /// # Errors
    /// The reason why the last attempt to get it failed. The attempts go on.
    pub(crate) async fn wait_for_lease(&self) -> Result<Lease, Error> {
        let mut status = self.status.clone();
        loop {
            if let Some(lease) = status.borrow_and_update().clone()?
                && lease.is_usable()
            {
                return Ok(lease);
            }
            status
                .changed()
                .await
                .expect("invariant: the renewals go on until the release");
        }
    }

    /// Ends the lease. It also waits for a seal, which covers every record added before.
    pub(crate) async fn release(&mut self) -> Result<(), Error> {
        // A renewal that is in flight could arrive after the release, and would block other imports.
        if let Some((stop, task)) = self.renewal.take() {
            drop(stop);
            let _ = task.await;
        }

        // The lease is given up by renewing it for a millisecond.
        match self
            .holder
            .write_lease(Duration::from_millis(1), WaitFor::Sealed)
            .await
        {
            // Another import has taken over. The conflict is an entry too, and is sealed.
            Ok(_) | Err(Error::Conflict { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Holder {
    /// Takes and renews the lease until `stopped` resolves, and publishes each result in `status`.
    async fn keep_renewing(
        self,
        status: watch::Sender<Status>,
        mut stopped: oneshot::Receiver<()>,
    ) {
        // Every attempt is a ledger entry.
        let mut backoff = Backoff::new(RETRY_EVERY, TTL / 2);
        let mut is_waiting = false;
        loop {
            let sent_at = Instant::now();
            let renewed = self.renew(sent_at).await;
            let next_attempt = if let Ok(Some(_)) = renewed {
                backoff.reset();
                sent_at + RENEW_EVERY
            } else {
                Instant::now() + backoff.next_delay()
            };

            let was_waiting = is_waiting;
            is_waiting = matches!(renewed, Ok(None));
            if is_waiting && !was_waiting {
                self.reporter
                    .notice("waiting for another import of this tenant to finish");
            }

            // A failed renewal does not matter while the last lease is still usable.
            let is_held = matches!(&*status.borrow(), Ok(Some(lease)) if lease.is_usable());
            if renewed.is_ok() || !is_held {
                drop(status.send_replace(renewed));
            }

            if tokio::time::timeout_at(next_attempt, &mut stopped)
                .await
                .is_ok()
            {
                return;
            }
        }
    }

    async fn renew(&self, sent_at: Instant) -> Status {
        let attested = match self.write_lease(TTL, WaitFor::Committed).await {
            Err(Error::Conflict { .. }) => return Ok(None),
            attested => attested?,
        };

        Ok(Some(Lease {
            version: attested.version,
            not_after: Micros(attested.expires.0.saturating_sub(SKEW_MS * 1_000)),
            usable_until: sent_at + TTL.saturating_sub(Duration::from_millis(SKEW_MS)),
            expired_by: Instant::now() + TTL,
        }))
    }

    /// Caches this holder's name for `ttl`. It fails with a conflict if another import has the
    /// lease.
    async fn write_lease(&self, ttl: Duration, wait_for: WaitFor) -> Result<Attested, Error> {
        let request = r#"{"model": "candor-import-lock", "prompt": ""}"#;
        let fields = FieldsWithParameters::of_request(request, "1", HARDWARE_UNDISCLOSED)?;
        let options = SetOptions {
            wait_for: Some(wait_for),
            ..SetOptions::default()
        };
        self.client
            .set(&fields, self.name.as_str(), ttl, options)
            .await
    }
}
