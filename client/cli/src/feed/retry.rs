//! Backoff between attempts, and the signals that end all waiting.

use std::time::Duration;

use anyhow::bail;
use candor_ledger::escape::escaped;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::common::output::HumanDuration;

const DELAY_FIRST: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(30);

/// Time for the batch in flight to finish after a signal.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("interrupted before the latest checkpoint was reached")]
pub(super) struct Stopped;

/// Reports SIGINT and SIGTERM.
#[derive(Clone)]
pub(super) struct Shutdown(watch::Receiver<bool>);

impl Shutdown {
    pub(super) fn listen() -> anyhow::Result<Self> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let (sender, receiver) = watch::channel(false);
        tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            sender.send_replace(true);
            // A write to a full pipe cannot be cancelled. The cursor is safe at any moment.
            tokio::time::sleep(SHUTDOWN_GRACE).await;
            eprintln!(
                "candor: stopped without an acknowledgement: the last batch will be sent again"
            );
            std::process::exit(1);
        });
        Ok(Self(receiver))
    }

    pub(super) fn check(&self) -> Result<(), Stopped> {
        if *self.0.borrow() {
            return Err(Stopped);
        }
        Ok(())
    }

    /// Awaits `future`, unless a signal comes first.
    pub(super) async fn guard<T>(&self, future: impl Future<Output = T>) -> Result<T, Stopped> {
        let mut receiver = self.0.clone();
        tokio::select! {
            biased;
            _ = receiver.wait_for(|is_stopped| *is_stopped) => Err(Stopped),
            value = future => Ok(value),
        }
    }
}

/// Exponential backoff with jitter, for the attempts of one request.
pub(super) struct Backoff<'a> {
    shutdown: &'a Shutdown,
    limit: Option<Duration>,
    started: Instant,
    delay: Duration,
}

impl<'a> Backoff<'a> {
    pub(super) fn new(shutdown: &'a Shutdown, limit: Option<Duration>) -> Self {
        Self {
            shutdown,
            limit,
            started: Instant::now(),
            delay: DELAY_FIRST,
        }
    }

    /// Reports a failure and waits. Fails if the next attempt would be past the limit.
    pub(super) async fn wait(&mut self, reason: &str, at_least: Duration) -> anyhow::Result<()> {
        let wait = self.delay.mul_f64(rand::random_range(0.5..=1.0));
        let wait = wait.max(at_least);
        self.delay = (self.delay * 2).min(DELAY_MAX);
        if let Some(limit) = self.limit.filter(|it| self.started.elapsed() + wait > *it) {
            let limit = HumanDuration(limit);
            bail!("{reason}; giving up, because --retry-for is {limit}: run the feed again later");
        }
        let (reason, pause) = (escaped(reason), HumanDuration(wait));
        eprintln!("warning: {reason}; retrying in {pause}");
        Ok(self.shutdown.guard(tokio::time::sleep(wait)).await?)
    }
}
