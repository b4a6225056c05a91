//! Keeps the directory and the usage figures up to date, and enforces the tenants' quotas.
//!
//! A quota is a check on admission and no rule of the ledger. The figures lag by up to
//! [`POLL_INTERVAL`], so a tenant can exceed its quota by what it writes in that time.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::rules::Request;
use candor_proto::error_metadata;
use tokio::time::Instant;

use super::Api;
use super::validation::is_repeated;
use crate::api::drain::wait_for_stop;
use crate::api::usage::UsageCounts;
use crate::commit::duties::adds_data;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failure, which is most likely an outage of the archive.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum time between two saves of the figures, because each waits for the disk.
const SAVE_INTERVAL: Duration = Duration::from_mins(1);

impl<E: Env> Api<E> {
    /// Refuses an operation that adds data for a tenant that is over its quota or was removed.
    pub(super) fn require_quota(&self, request: &Request) -> Result<(), ApiError> {
        let directory = self.directory.cached();
        let name = &request.tenant;
        let Some(tenant) = directory.tenants.get(name) else {
            return Ok(());
        };

        let used = || {
            self.usage
                .counts()
                .tenants
                .get(name)
                .map_or(0, |usage| usage.bytes())
        };
        let refusal = |problem: String| {
            ApiError::new(
                ErrorCode::QuotaExceeded,
                format!("tenant `{name}` {problem}"),
            )
        };

        let error = match tenant.quota_bytes {
            _ if tenant.removed.is_some() => refusal("was removed, and may add no data".to_owned()),
            Some(quota) if used() >= quota => refusal(format!(
                "has used up its quota of {quota} bytes: raise it with `candor ops tenant quota`"
            ))
            .with(error_metadata::LIMIT, quota),
            _ => return Ok(()),
        };
        if !adds_data(&request.operation) {
            return Ok(());
        }

        // A follower may not know the newest quota yet.
        self.cluster.require_leader()?;
        if is_repeated(&self.ledger.state.read(), request)? {
            return Ok(());
        }
        Err(error)
    }

    /// Follows the ledger until the node stops.
    pub(crate) async fn follow_tenants(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = wait_for_stop(self.readiness.stopping.clone()) => {}
            () = self.follow_directory() => {}
            () = self.follow_usage() => {}
        }

        let counts = self.usage.counts().clone();
        if counts.size > 0 {
            counts.save(self.cluster.env.disk(), &self.ledger.reader);
        }
    }

    async fn follow_directory(&self) {
        let mut saved = self.directory.cached().size;
        loop {
            match self.directory.fetch(&self.ledger).await {
                Ok(directory) => {
                    if directory.size != saved {
                        saved = directory.size;
                        self.directory
                            .save(self.cluster.env.disk(), &self.ledger.reader);
                    }
                    if !directory.tenants.is_empty() {
                        self.usage.enable();
                    }
                }
                Err(error) => {
                    tracing::warn!(problem = %error, "cannot read the tenants and tokens in the ledger");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn follow_usage(&self) {
        let mut unsaved = UsageCounts::default();
        let mut unsaved_since = self.cluster.env.monotonic();
        let mut size = self.ledger.reader.size();
        loop {
            self.save_when_due(&mut unsaved, &mut unsaved_since);
            match self.usage.count_page(&self.ledger.reader, size).await {
                // A page was counted, and more may follow.
                Ok(true) => tokio::task::yield_now().await,
                Ok(false) => {
                    self.update_tenant_metrics();
                    tokio::time::sleep(POLL_INTERVAL).await;
                    size = self.ledger.reader.size();
                }
                Err(error) => {
                    tracing::warn!(problem = %error, "cannot count the tenants' usage");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Saves the figures of an interval ago, whose entries are durable by now. Those of entries
    /// that a crash takes back would be useless, and counting would start over.
    fn save_when_due(&self, counts: &mut UsageCounts, since: &mut Instant) {
        let now = self.cluster.env.monotonic();
        if now < *since + SAVE_INTERVAL || counts.size > self.cluster.log.shelf.durable_size().0 {
            return;
        }

        if counts.size > 0 {
            counts.save(self.cluster.env.disk(), &self.ledger.reader);
        }
        *since = now;
        *counts = self.usage.counts().clone();
    }

    fn update_tenant_metrics(&self) {
        let metrics = &self.cluster.metrics;
        let label = |tenant: &String| [("tenant", tenant.clone())];
        for (tenant, used) in &self.usage.counts().tenants {
            metrics
                .tenant_entries
                .get_or_create(&label(tenant))
                .set(used.entries);
            metrics
                .tenant_used
                .get_or_create(&label(tenant))
                .set(used.bytes());
        }

        for (name, tenant) in &self.directory.cached().tenants {
            if let Some(quota) = tenant.quota_bytes
                && tenant.removed.is_none()
            {
                metrics.tenant_quota.get_or_create(&label(name)).set(quota);
            } else {
                metrics.tenant_quota.remove(&label(name));
            }
        }
    }
}
