//! Runs the search for findings and their delivery in the background, and serves their metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use candor_ledger::digest::sha256_parts;
use tokio::task::JoinSet;

use super::health::is_token_refused;
use super::{Console, Shared};
use crate::replica::CheckResult;

const INTERVAL: Duration = Duration::from_secs(2);

const PAGE_WAIT: Duration = Duration::from_secs(3);

/// Drift and gaps are summed over all segments. The pause after that is this many times as long as
/// the work, and at least this long.
const MEASURE_PAUSE: (u32, Duration) = (50, Duration::from_secs(10));

/// Without new entries, only time can reveal a gap.
const IDLE_PAUSE: Duration = Duration::from_mins(2);

/// How long the nodes' word on a scraper's token holds. While none responds, it holds longer.
const TOKEN_LIFETIME: Duration = Duration::from_mins(1);

const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);

const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The digests of the tokens that may read the metrics, with the time of their last check.
#[derive(Default)]
pub(super) struct Scrapers(Mutex<BTreeMap<[u8; 32], Instant>>);

pub(super) fn start(console: &Arc<Console>, background: &mut JoinSet<()>) {
    let [cases, failures, measures, analyses] = std::array::from_fn(|_| Arc::clone(console));
    background.spawn(Arc::clone(&console.monitor).deliver());
    background.spawn(async move {
        loop {
            cases.update_findings().await;
            tokio::time::sleep(INTERVAL).await;
        }
    });
    background.spawn(async move {
        loop {
            failures.monitor.reload();
            failures
                .monitor
                .note_failures(failures.failed_check().as_deref());
            tokio::time::sleep(INTERVAL).await;
        }
    });
    background.spawn(async move { measures.measure().await });
    background.spawn(async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            analyses.monitor.analyse(&analyses.replica).await;
        }
    });
}

impl Console {
    /// Brings the findings on cases, and the steps of all findings, up to the replica's checkpoint.
    pub(super) async fn update_findings(&self) {
        self.monitor
            .judge_cases(&self.replica, &self.summaries)
            .await;
    }

    /// Like [`Self::update_findings`], for a page that must not wait while a whole replica is judged.
    pub(super) async fn update_findings_briefly(&self) {
        let _ = tokio::time::timeout(PAGE_WAIT, self.update_findings()).await;
    }

    async fn measure(&self) {
        self.update_findings().await;
        let mut last: Option<(Option<u64>, Instant)> = None;
        loop {
            let end = self.replica.snapshot().ok().map(|it| it.tail.seqs.end);
            let started = Instant::now();
            if last.is_none_or(|(seen, time)| seen != end || time.elapsed() > IDLE_PAUSE) {
                self.monitor.measure(&self.replica);
                last = Some((end, started));
            }
            tokio::time::sleep((started.elapsed() * MEASURE_PAUSE.0).max(MEASURE_PAUSE.1)).await;
        }
    }

    /// Returns why the replica or a node has failed verification. An outage is no such failure.
    fn failed_check(&self) -> Option<String> {
        let health = self.health();
        if let Some((_, CheckResult::Invalid(error))) = health.checked {
            return Some(error);
        }

        let penalty = self.replica.client.endpoint_penalties().into_iter().next();
        let penalty =
            penalty.map(|it| format!("a node's response failed verification: {}", it.last));
        health
            .refresh_error
            .filter(|_| health.is_altered)
            .or(penalty)
    }

    /// Asks the nodes whether a token has the right `metrics`, or `audit` for this tenant.
    async fn may_scrape(&self, token: &str) -> bool {
        let digest = sha256_parts(&[token.as_bytes()]);
        let known = || {
            self.scrapers
                .0
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let checked = known().get(&digest).copied();
        if checked.is_some_and(|time| time.elapsed() < TOKEN_LIFETIME) {
            return true;
        }

        let client = &self.replica.client;
        let is_allowed =
            match tokio::time::timeout(TOKEN_TIMEOUT, client.caller_as(Some(token))).await {
                Ok(Ok(caller)) => caller.is_some_and(|it| {
                    it.may("metrics") || (it.may("audit") && it.tenant == client.tenant())
                }),
                Ok(Err(error)) => checked.is_some() && !is_token_refused(&error.into()),
                Err(_) => checked.is_some(),
            };
        if is_allowed {
            known().insert(digest, Instant::now());
        } else {
            known().remove(&digest);
        }
        is_allowed
    }
}

pub(super) async fn metrics(State(console): Shared, headers: HeaderMap) -> Response {
    let sent = headers.get(header::AUTHORIZATION);
    let sent = sent.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    if let Some(token) = sent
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
