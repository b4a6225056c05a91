//! The jobs of `candor ops anchor`. Each runs by itself, so that a slow one delays no other.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use candor_client::internal::ClientExt as _;
use candor_client::{Client, Error, VerifiedCheckpoint};
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::metrics::Metrics;
use crate::clock::{now, require_past};

/// The longest pause after a failure.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// Returns the pause after a failure of a task with this interval.
pub(super) fn retry_interval(interval: Duration) -> Duration {
    interval.min(RETRY_INTERVAL)
}

pub(super) trait Task: Send + 'static {
    /// Its name in logs and metrics.
    const NAME: &str;

    /// Does the work that is due. With `force`, it does not wait for its interval. A step may be
    /// cancelled at any point.
    fn step(&mut self, force: bool) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Fetches a step's checkpoint. Only a forced step makes the cluster seal its newest entries.
    fn checkpoint(
        client: &Client,
        force: bool,
    ) -> impl Future<Output = Result<Arc<VerifiedCheckpoint>, Error>> + Send {
        if force {
            client.checkpoint(None).left_future()
        } else {
            client.existing_checkpoint().right_future()
        }
    }
}

impl<T: Task> Task for Arc<tokio::sync::Mutex<T>> {
    const NAME: &str = T::NAME;

    async fn step(&mut self, force: bool) -> anyhow::Result<()> {
        self.lock().await.step(force).await
    }
}

/// Returns a future that runs a task for ever, or with `once` a single time. It then yields whether
/// the step succeeded.
pub(super) fn run<T: Task>(
    mut task: T,
    interval: Duration,
    once: bool,
    metrics: Metrics,
) -> BoxFuture<'static, bool> {
    metrics.register_task(T::NAME);
    let steps = async move {
        loop {
            let outcome = task.step(once).await;
            metrics.record_step(T::NAME, outcome.is_ok().then(now));
            if let Err(error) = &outcome {
                tracing::warn!("{}: {}", T::NAME, escaped(&format!("{error:#}")));
            }

            match outcome {
                _ if once => return outcome.is_ok(),
                Ok(()) => tokio::time::sleep(interval).await,
                Err(_) => tokio::time::sleep(retry_interval(interval)).await,
            }
        }
    };
    steps.boxed()
}

/// Fails if the ledger is a drill. It has the real ledger's name and keys, so a witness or a daily
/// anchor that got its checkpoint would contradict the real ledger for ever.
pub(super) async fn refuse_drill(
    client: &Client,
    checkpoint: &VerifiedCheckpoint,
) -> anyhow::Result<()> {
    let recoveries = client.recoveries(checkpoint).await?;
    ensure!(
        !recoveries.iter().any(|recovery| recovery.is_drill),
        "nothing is handed out, because this ledger is a drill"
    );
    Ok(())
}

/// Fails with all of the problems, if there are any.
pub(super) fn join_problems(problems: &[String]) -> anyhow::Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    bail!("{}", problems.join("; "))
}

/// Returns how much is left of an interval that began at a ledger time. Nothing is left if that
/// time is in the future, because the true start is then unknown.
pub(super) fn time_remaining(since: Micros, interval: Duration) -> Duration {
    if require_past(since).is_err() {
        return Duration::ZERO;
    }
    interval.saturating_sub(Duration::from_micros(now().0.saturating_sub(since.0)))
}
