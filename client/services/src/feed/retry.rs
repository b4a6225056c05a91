//! Backoff between attempts, and the request to stop that ends all waiting.

use std::time::Duration;

use anyhow::bail;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Event, Report};
use crate::human::HumanDuration;

const DELAY_FIRST: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(30);

/// The feed was asked to stop.
#[derive(Debug, thiserror::Error)]
#[error("interrupted before the latest checkpoint was reached")]
#[non_exhaustive]
pub struct Stopped;

/// The request to stop.
#[derive(Clone)]
pub(super) struct Shutdown(watch::Receiver<bool>);

impl Shutdown {
    pub(super) fn after(stop: impl Future<Output = ()> + Send + 'static) -> Self {
        let (sender, receiver) = watch::channel(false);
        tokio::spawn(async move {
            tokio::select! {
                () = stop => {
                    sender.send_replace(true);
                }
                () = sender.closed() => {}
            }
        });
        Self(receiver)
    }

    pub(super) fn check(&self) -> Result<(), Stopped> {
        if *self.0.borrow() {
            return Err(Stopped);
        }
        Ok(())
    }

    /// Awaits `future`, unless the request to stop comes first.
    pub(super) async fn unless_stopped<T>(
        &self,
        future: impl Future<Output = T>,
    ) -> Result<T, Stopped> {
        let mut receiver = self.0.clone();
        tokio::select! {
            biased;
            _ = receiver.wait_for(|is_stopped| *is_stopped) => Err(Stopped),
            value = future => Ok(value),
        }
    }
}

/// The waits between the attempts of one request, with jitter and a time limit.
pub(super) struct Backoff<'a> {
    shutdown: &'a Shutdown,
    report: Report<'a>,
    limit: Option<Duration>,
    started: Instant,
    delays: candor_runtime::Backoff,
}

impl<'a> Backoff<'a> {
    pub(super) fn new(shutdown: &'a Shutdown, report: Report<'a>, limit: Option<Duration>) -> Self {
        Self {
            shutdown,
            report,
            limit,
            started: Instant::now(),
            delays: candor_runtime::Backoff::new(DELAY_FIRST, DELAY_MAX),
        }
    }

    /// Reports a failure and waits. Fails if the next attempt would be past the limit.
    pub(super) async fn wait(&mut self, reason: &str, at_least: Duration) -> anyhow::Result<()> {
        let wait = self
            .delays
            .next_delay()
            .mul_f64(rand::random_range(0.5..=1.0))
            .max(at_least);
        if let Some(limit) = self.limit
            && self.started.elapsed() + wait > limit
        {
            let limit = HumanDuration(limit);
            bail!("{reason}; giving up, because --retry-for is {limit}: run the feed again later");
        }

        let warning = format!("{reason}; retrying in {}", HumanDuration(wait));
        (self.report)(Event::Warning(warning));
        Ok(self
            .shutdown
            .unless_stopped(tokio::time::sleep(wait))
            .await?)
    }
}
