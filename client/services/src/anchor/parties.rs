//! Keeps the witnesses and time-stamp authorities up to date: by their timers, when an export asks,
//! and when a directory closes. A change of their tables in the file applies at once.

use std::convert::Infallible;
use std::future::pending;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::{self, Arc};
use std::time::Duration;

use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_ledger::escape::escaped;
use candor_ledger::ids::TreeSize;
use candor_runtime::locked;
use futures::future::{BoxFuture, join_all};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::authority::AuthorityClient;
use super::backup::Backup;
use super::config::Config;
use super::daily::DailyTask;
use super::heads::HeadsTask;
use super::http::Http;
use super::metrics::Metrics;
use super::pause::Pause;
use super::task::{self, RETRY_INTERVAL, Task as _, join_problems, retry_interval};
use super::timestamps::TimestampsTask;

const FILE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The pause after a poll that failed.
const POLL_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// A program that closes its ledger waits for this, so it is short.
const LAST_ROUND_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Timers = Vec<BoxFuture<'static, bool>>;

pub(super) struct Parties {
    client: Client,
    backup: Option<Backup>,
    metrics: Metrics,
    tasks: sync::Mutex<Tasks>,
}

/// The tasks that a round shares with their timers.
#[derive(Clone, Default)]
struct Tasks {
    timestamps: Option<Arc<Mutex<TimestampsTask>>>,
    heads: Option<Arc<Mutex<HeadsTask>>>,
    stamps_on_export: bool,
}

impl Parties {
    pub(super) fn new(client: Client, backup: Option<Backup>, metrics: Metrics) -> Self {
        Self {
            client,
            backup,
            metrics,
            tasks: sync::Mutex::default(),
        }
    }

    /// Takes on the parties of a configuration. Returns their timers, in the order for a single run.
    pub(super) fn configure(&self, config: &Config, once: bool) -> anyhow::Result<Timers> {
        let Self {
            client,
            backup,
            metrics,
            ..
        } = self;
        let http = Http::new(config.timeout)?;
        let mut authorities = Vec::new();
        let mut tasks = Tasks::default();
        let mut timers = Vec::new();
        if let Some(timestamps) = &config.timestamps {
            let interval = retry_interval(timestamps.interval);
            for authority in &timestamps.authorities {
                let pause = Pause::new(interval);
                authorities.push(AuthorityClient::new(authority, &http, pause, metrics)?);
            }

            let task =
                TimestampsTask::new(client.clone(), authorities.clone(), timestamps.interval);
            let task = tasks.timestamps.insert(Arc::new(Mutex::new(task)));
            timers.push(task::run(Arc::clone(task), interval, once, metrics.clone()));
            tasks.stamps_on_export = timestamps.on_export;
        }
        if let Some(heads) = &config.heads {
            let task = HeadsTask::new(
                client.clone(),
                heads,
                &http,
                backup.clone(),
                metrics.clone(),
            )?;
            let task = tasks.heads.insert(Arc::new(Mutex::new(task)));
            timers.push(task::run(
                Arc::clone(task),
                heads.interval,
                once,
                metrics.clone(),
            ));
        }
        if let Some(daily) = &config.daily {
            let task = DailyTask::new(
                client.clone(),
                &daily.to,
                authorities,
                backup.clone(),
                metrics.clone(),
            )?;
            timers.push(task::run(task, RETRY_INTERVAL, once, metrics.clone()));
        }

        *locked(&self.tasks) = tasks;
        Ok(timers)
    }

    /// Runs the timers and the requested rounds. `text` is the file as it was configured.
    pub(super) async fn run(
        &self,
        mut timers: Timers,
        path: &Path,
        mut text: String,
    ) -> Infallible {
        loop {
            let work = async { tokio::join!(join_all(timers), self.serve_requests()).1 };
            timers = tokio::select! {
                never = work => match never {},
                timers = self.reconfigure_on_change(path, &mut text) => timers,
            };
        }
    }

    async fn reconfigure_on_change(&self, path: &Path, text: &mut String) -> Timers {
        loop {
            match crate::files::read_text(path) {
                Ok(new) if new != *text => {
                    *text = new;
                    match Config::read(path).and_then(|config| self.configure(&config, false)) {
                        Ok(timers) => return timers,
                        Err(error) => tracing::warn!("the earlier configuration stays: {error:#}"),
                    }
                }
                _ => sleep(FILE_POLL_INTERVAL).await,
            }
        }
    }

    async fn serve_requests(&self) -> Infallible {
        let mut tasks = locked(&self.tasks).clone();
        if tasks.heads.is_none() && tasks.timestamps.is_none() {
            return pending().await;
        }
        if !tasks.stamps_on_export {
            tasks.timestamps = None;
        }

        let mut finished = TreeSize(0);
        let mut has_failed = false;
        loop {
            let wanted = self.client.poll_round(finished, has_failed).await;
            finished = TreeSize(0);
            match wanted {
                Ok(Some(size)) => {
                    let outcome = tasks.round(size).await;
                    if let Err(error) = &outcome {
                        tracing::warn!("{}", escaped(&error.to_string()));
                    }
                    finished = size;
                    has_failed = outcome.is_err();
                }
                Ok(None) => {}
                Err(_) => sleep(POLL_RETRY_INTERVAL).await,
            }
        }
    }

    /// Gives every party the entries that it has not seen, before the ledger closes.
    pub(super) async fn last_round(&self) {
        let tasks = locked(&self.tasks).clone();
        let problem = match timeout(LAST_ROUND_TIMEOUT, tasks.round(TreeSize(0))).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => escaped(&error.to_string()).to_string(),
            Err(_) => "a witness or a time-stamp authority did not answer in time".to_owned(),
        };

        // The client that started this server passes such a line on. It may be gone.
        drop(writeln!(
            io::stderr(),
            "warning: the last entries lack an outside proof: {problem}"
        ));
    }
}

impl Tasks {
    /// Covers all activity, and at least `size` entries.
    async fn round(&self, size: TreeSize) -> anyhow::Result<()> {
        let stamp = async {
            let mut task = self.timestamps.as_ref()?.lock().await;
            task.wanted = size;
            task.step(true).await.err()
        };
        let cosign = async {
            let mut task = self.heads.as_ref()?.lock().await;
            task.wanted = size;
            task.step(true).await.err()
        };

        let errors: [_; 2] = tokio::join!(Box::pin(stamp), Box::pin(cosign)).into();
        let problems: Vec<_> = errors
            .iter()
            .flatten()
            .map(|error| format!("{error:#}"))
            .collect();
        join_problems(&problems)
    }
}
