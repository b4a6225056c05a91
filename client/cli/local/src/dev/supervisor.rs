//! Restarts processes that exit while the cluster is serving.

use std::convert::Infallible;
use std::time::Duration;

use candor_macros::compiled_once;
use candor_runtime::Backoff;
use candor_services::human::HumanDuration;
use tokio::time::Instant;

use super::{DetailedError, Reporter};
use crate::{Cluster, Process, Service, StartupError, WAIT_TIMEOUT};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Number of log lines to show when a process exits on its own.
const LOG_LINES: usize = 8;
/// Initial restart delay. It doubles each time the process exits again soon after starting.
const RESTART_AFTER: Duration = Duration::from_secs(1);
const RESTART_AFTER_MAX: Duration = Duration::from_mins(1);
/// Uptime after which a process counts as recovered, and the delay is reset.
const STABLE_AFTER: Duration = Duration::from_mins(1);

/// Restarts every node that exits, for as long as the future is polled.
///
/// # Errors
/// Fails if the operating system cannot report a process's exit status.
#[compiled_once]
pub(crate) async fn supervise_all(
    cluster: &mut Cluster,
    reporter: &dyn Reporter,
) -> anyhow::Result<Infallible> {
    let supervisors = cluster
        .processes()
        .map(|process| Box::pin(supervise(process, reporter)));
    let (result, ..) = futures::future::select_all(supervisors).await;
    result
}

/// Supervises one process, and reports restarts.
pub(super) async fn supervise(
    process: &mut Process<impl Service>,
    reporter: &dyn Reporter,
) -> anyhow::Result<Infallible> {
    let name = process.service().name();
    let mut backoff = Backoff::new(RESTART_AFTER, RESTART_AFTER_MAX);
    loop {
        let running_since = Instant::now();
        let mut prefix = name.clone();
        while process.pid().is_some() {
            match process.exit_status()? {
                Some(status) => prefix = format!("{name} exited ({status}) and"),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }

        if running_since.elapsed() >= STABLE_AFTER {
            backoff.reset();
        }
        let delay = backoff.next_delay();
        reporter.notice(&format!(
            "{prefix} will be restarted in {} s",
            delay.as_secs()
        ));
        tokio::time::sleep(delay).await;

        match process.start(WAIT_TIMEOUT).await {
            Ok(elapsed) => {
                reporter.notice(&format!("{name} is back after {}", HumanDuration(elapsed)));
            }
            // If the process exited again, the loop above notices. If it is running, it may still
            // become ready.
            Err(error) => reporter.problem(&with_log_tail(error)),
        }
    }
}

/// Attaches the last lines of its log to the error of a process that failed to start.
pub(crate) fn with_log_tail(error: anyhow::Error) -> anyhow::Error {
    match error.downcast::<StartupError>() {
        Ok(StartupError { problem, lines }) => {
            let tail_start = lines.len().saturating_sub(LOG_LINES);
            DetailedError {
                message: format!("{problem}; its log ends with"),
                lines: lines.into_iter().skip(tail_start).collect(),
            }
            .into()
        }
        Err(other) => other,
    }
}
