//! The tasks of a compliance officer. Each change uses the signed-in user's own token.

use std::borrow::Borrow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::response::Redirect;
use axum::routing::{get, post};
use candor_ledger::escape::escaped;
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_runtime::now;

mod access;
mod answers;
mod cache;
mod cached;
mod candidates;
pub(super) mod drill;
mod early_erasure;
mod erase;
mod expiry;
mod integrity;
mod person_form;
mod person_hold;
pub(super) mod readiness;
mod retention;
mod retract;
mod rules;
mod runs;
mod savings;
pub(super) mod storage;
pub(super) mod unfinished;
mod witnesses;

use super::Console;
use super::page::status::ChecklistItem;
use super::page::unit::{format_time, pluralize};
pub(super) use crate::task_log::record_task;
use cached::Cached;

/// The options of `serve` that name evidence from outside the operator.
#[derive(clap::Args)]
pub(crate) struct OutsideArgs {
    /// The trust policy that auditors use, as from `candor ops anchor policy`. The Integrity page
    /// verifies cosignatures and time stamps against it. Default: the policy of `client.toml`.
    #[arg(long, value_name = "FILE")]
    auditor_policy: Option<PathBuf>,
    /// The directory or `s3://bucket/prefix` to which `candor ops anchor` writes daily anchors. The
    /// Integrity page checks them.
    #[arg(long, value_name = "DIR|BUCKET")]
    anchors: Option<PathBuf>,
}

/// The state of the tasks.
pub(super) struct Tasks {
    outside_args: OutsideArgs,
    runs: runs::Runs,
    /// Serializes changes of the rules, the schedule, the prices, people, mandates and findings.
    pub(super) settings: tokio::sync::Mutex<()>,
    forecast: Cached<crate::retention::forecast::Forecast>,
    expiry: Cached<expiry::Figures>,
    outside: Cached<witnesses::OutsideEvidence>,
    records: Cached<Vec<ChecklistItem>>,
    unfinished: Cached<Vec<unfinished::UnfinishedErasure>>,
}

impl OutsideArgs {
    /// Reads the auditors' trust policy. Without one, it returns that of the client configuration.
    fn policy(&self, config: &Path) -> anyhow::Result<Policy> {
        let Some(path) = &self.auditor_policy else {
            return crate::reports::recipients_policy(config);
        };

        let read = || {
            let text = candor_ledger::text::read(&std::fs::read(path)?)?;
            anyhow::Ok(Policy::parse(&text)?)
        };
        read().map_err(|error| error.context(format!("cannot read `{}`", path.display())))
    }
}

impl Tasks {
    pub(super) fn new(outside_args: OutsideArgs, config: &Path) -> anyhow::Result<Self> {
        // Fail at the start if the policy cannot be read.
        outside_args.policy(config)?;
        Ok(Self {
            outside_args,
            runs: runs::Runs::default(),
            settings: tokio::sync::Mutex::default(),
            forecast: Cached::new(),
            expiry: Cached::new(),
            outside: Cached::new(),
            records: Cached::new(),
            unfinished: Cached::new(),
        })
    }
}

pub(super) fn routes() -> Router<Arc<Console>> {
    // Searches for a person are posted, so that the name stays out of the logs of proxies.
    Router::new()
        .route("/access-request", get(access::page).post(access::page))
        .route("/access-request/answered", post(access::close_request))
        .route("/access-request/hold", post(person_hold::change))
        .route("/erase", get(erase::page).post(erase::page))
        .route("/erase/confirm", post(erase::confirm))
        .route("/retention", get(retention::page).post(retention::hold))
        .route("/retention/confirm", post(expiry::confirm))
        .route("/retention/rules", get(rules::page).post(rules::change))
        .route("/retention/run", post(runs::run_now))
        .route("/retention/schedule", post(runs::switch))
        .route("/case/retract", get(retract::page).post(retract::confirm))
        .route("/case/hold", post(retention::hold_case))
        .route("/cache", get(cache::page).post(cache::page))
        .route(
            "/cached-answers",
            post(async || Redirect::permanent("/cache#answers")),
        )
        .route("/cached-answers/revoke", post(answers::revoke))
        .route("/cached-answers/{fingerprint}", get(answers::page))
        .route("/savings", post(savings::save))
        .route("/integrity", get(integrity::page))
        .route("/readiness", get(readiness::page))
}

/// Follows the retention schedule for ever.
pub(super) async fn follow_schedule(console: Arc<Console>) {
    runs::follow_schedule(console).await;
}

/// Prepares recorded text for display.
fn escape_text(text: Option<&str>) -> String {
    escaped(text.unwrap_or_default()).to_string()
}

/// Parses a count that a query returned. Null is 0.
fn count(text: Option<&str>) -> anyhow::Result<u64> {
    Ok(text.unwrap_or("0").parse()?)
}

/// Parses a time that a query returned.
fn time(text: Option<&str>) -> anyhow::Result<Micros> {
    Ok(Micros::parse_typed(text.unwrap_or_default())?)
}

/// Formats a number with separators, such as `7,214`.
fn format_thousands(number: impl Borrow<u64>) -> String {
    super::page::unit::format_thousands(&number.borrow().to_string())
}

/// Formats a past time with its age.
fn with_age(time: Micros) -> String {
    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;

    let age = match now().as_seconds().saturating_sub(time.as_seconds()) {
        ..MINUTE => "less than a minute".to_owned(),
        seconds if seconds < 2 * HOUR => pluralize(seconds / MINUTE, "minute"),
        seconds if seconds < 2 * DAY => pluralize(seconds / HOUR, "hour"),
        seconds => pluralize(seconds / DAY, "day"),
    };
    format!("{age} ago ({})", format_time(time))
}
