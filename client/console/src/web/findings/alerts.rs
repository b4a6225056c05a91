//! Runs the search for findings and their delivery in the background, and serves their metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use candor_client::internal::ClientExt as _;
use candor_ledger::digest::sha256_parts;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::replica::CheckResult;
use crate::web::health::is_token_refused;
use crate::web::{Console, Shared};

const INTERVAL: Duration = Duration::from_secs(2);

const PAGE_WAIT: Duration = Duration::from_secs(3);

/// Drift and gaps are summed over all segments. The pause after that is this many times as long as
/// the work.
const MEASURE_PAUSE_FACTOR: u32 = 50;

const MEASURE_PAUSE_MIN: Duration = Duration::from_secs(10);

/// Without new entries, only time can reveal a gap.
const IDLE_PAUSE: Duration = Duration::from_mins(2);

/// How long the check of a scraper's token is cached. While no node responds, it is kept longer.
const TOKEN_LIFETIME: Duration = Duration::from_mins(1);

const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);

const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The digests of the tokens that may read the metrics, with the time of their last check.
#[derive(Default)]
pub(in crate::web) struct Scrapers(Mutex<BTreeMap<[u8; 32], Instant>>);

pub(in crate::web) fn start(console: &Arc<Console>, background: &mut JoinSet<()>) {
    background.spawn(Arc::clone(&console.monitor).deliver());
    background.spawn(Arc::clone(console).watch_cases());
    background.spawn(Arc::clone(console).watch_failures());
    background.spawn(Arc::clone(console).watch_drift_and_gaps());
    background.spawn(Arc::clone(console).watch_fairness());
    background.spawn(Arc::clone(console).watch_minimums());
}

impl Console {
    /// Brings the findings on cases, and the steps of all findings, up to the replica's checkpoint.
    pub(in crate::web) async fn update_findings(&self) {
        self.monitor
            .judge_cases(&self.replica, &self.engine.summaries)
            .await;
    }

    /// Like [`Self::update_findings`], for a page that must not wait while a whole replica is judged.
    pub(in crate::web) async fn update_findings_briefly(&self) {
        let _ = tokio::time::timeout(PAGE_WAIT, self.update_findings()).await;
    }

    async fn watch_cases(self: Arc<Self>) {
        loop {
            self.update_findings().await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn watch_failures(self: Arc<Self>) {
        loop {
            self.monitor.reload(&self.replica);
            self.monitor.raise_failures(self.failed_check().as_deref());
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn watch_minimums(self: Arc<Self>) {
        loop {
            let checked = self
                .monitor
                .check_minimums(&self.replica, &self.engine)
                .await;
            self.monitor.report("minimums", checked.map(drop));
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn watch_fairness(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.monitor.analyse(&self.replica, &self.engine).await;
        }
    }

    async fn watch_drift_and_gaps(self: Arc<Self>) {
        self.update_findings().await;

        // The replica's end at the last measurement, and when that started.
        let mut last: Option<(Option<u64>, Instant)> = None;
        loop {
            let end = self
                .replica
                .snapshot()
                .ok()
                .map(|snapshot| snapshot.tail.seqs.end);
            let started = Instant::now();
            if last.is_none_or(|(last_end, time)| last_end != end || time.elapsed() > IDLE_PAUSE) {
                self.monitor.measure(&self.replica);
                last = Some((end, started));
            }

            tokio::time::sleep((started.elapsed() * MEASURE_PAUSE_FACTOR).max(MEASURE_PAUSE_MIN))
                .await;
        }
    }

    /// Returns why the replica or a node has failed verification. An outage is no such failure.
    fn failed_check(&self) -> Option<String> {
        let health = self.health();
        if let Some((_, CheckResult::Invalid(error))) = health.checked {
            return Some(error);
        }

        if health.is_altered
            && let Some(error) = health.refresh_error
        {
            return Some(error);
        }

        let penalty = self
            .replica
            .client
            .endpoint_penalties()
            .into_iter()
            .next()?;
        Some(format!(
            "a node's response failed verification: {}",
            penalty.last
        ))
    }

    /// Asks the nodes whether a token has the right `metrics`, or `audit` for this tenant.
    async fn may_scrape(&self, token: &str) -> bool {
        let digest = sha256_parts(&[token.as_bytes()]);
        let checked_at = self.scrapers.0.lock().get(&digest).copied();
        if checked_at.is_some_and(|time| time.elapsed() < TOKEN_LIFETIME) {
            return true;
        }

        let client = &self.replica.client;
        let is_allowed = match tokio::time::timeout(TOKEN_TIMEOUT, client.caller_as(Some(token)))
            .await
        {
            Ok(Ok(caller)) => {
                caller.may("metrics") || (caller.may("audit") && caller.tenant == client.tenant())
            }
            // While no node responds, a token that was allowed stays so.
            Ok(Err(error)) => checked_at.is_some() && !is_token_refused(&error.into()),
            Err(_) => checked_at.is_some(),
        };

        if is_allowed {
            self.scrapers.0.lock().insert(digest, Instant::now());
        } else {
            self.scrapers.0.lock().remove(&digest);
        }
        is_allowed
    }
}

pub(in crate::web) async fn metrics(State(console): Shared, headers: HeaderMap) -> Response {
    let bearer = headers
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    if let Some(token) = bearer
        && console.may_scrape(token.trim()).await
    {
        return (
            [(header::CONTENT_TYPE, METRICS_TYPE)],
            console.monitor.metrics(),
        )
            .into_response();
    }

    let message = "send a token with the right `metrics` as a bearer token\n";
    (
        StatusCode::UNAUTHORIZED,
        [(header::WWW_AUTHENTICATE, "Bearer")],
        message,
    )
        .into_response()
}
