//! Requests time stamps for checkpoints, and stores both in the ledger.

use std::time::Duration;

use anyhow::Context as _;
use candor_client::Client;
use candor_ledger::ids::{Seq, TreeSize};
use futures::future::join_all;

use super::authority::AuthorityClient;
use super::task::{Task, join_problems, time_remaining};
use crate::clock::require_past;

pub(super) struct TimestampsTask {
    client: Client,
    authorities: Vec<AuthorityClient>,
    interval: Duration,
    /// The size up to which the ledger is known to be stamped or idle.
    idle_until: TreeSize,
    /// Whether ledger time was ahead since the last round, whose true age is then unknown.
    is_overdue: bool,
    /// The number of entries that an export needs covered, even if they are routine.
    pub(super) wanted: TreeSize,
}

impl TimestampsTask {
    pub(super) fn new(
        client: Client,
        authorities: Vec<AuthorityClient>,
        interval: Duration,
    ) -> Self {
        Self {
            client,
            authorities,
            interval,
            idle_until: TreeSize(0),
            is_overdue: false,
            wanted: TreeSize(0),
        }
    }
}

impl Task for TimestampsTask {
    const NAME: &str = "timestamps";

    async fn step(&mut self, force: bool) -> anyhow::Result<()> {
        let checkpoint = Self::checkpoint(&self.client, force).await?;
        let size = checkpoint.size();
        let sealed = checkpoint.sealed();
        if let Err(ahead) = require_past(sealed) {
            self.is_overdue = true;
            return Err(ahead.into());
        }

        // The ledger decides what is due, so restarts and second processes add no stamps.
        let (round, last) = self.client.last_timestamp().await?;
        if let Some(last) = &last {
            let is_due = time_remaining(last.recorded.entry.time, self.interval).is_zero();
            if !(force || is_due || self.is_overdue) {
                return Ok(());
            }
            self.idle_until = self.idle_until.max(last.size);
        }

        let unseen = Seq(self.idle_until.0)..Seq(size.0);
        let stamped = last.map_or(TreeSize(0), |last| last.size);
        if self.wanted <= stamped && !self.client.has_activity(unseen).await? {
            self.idle_until = self.idle_until.max(size);
            return Ok(());
        }

        let note = checkpoint.note().encode();
        let requests = self
            .authorities
            .iter()
            .map(|authority| authority.stamp(note.as_bytes(), sealed));
        let mut tokens = Vec::new();
        let mut problems = Vec::new();
        for (authority, outcome) in self.authorities.iter().zip(join_all(requests).await) {
            match outcome {
                Ok(token) => tokens.push((authority.name.as_str(), token)),
                Err(error) => problems.push(format!("{error:#}")),
            }
        }

        if !tokens.is_empty() {
            let names: Vec<_> = tokens.iter().map(|(name, _)| *name).collect();
            self.client
                .store_timestamp(round, &checkpoint, tokens, problems.is_empty())
                .await
                .context("cannot store the time stamps")?;
            self.is_overdue = false;
            tracing::info!("`{}` time-stamped {size} entries", names.join("`, `"));
        }
        join_problems(&problems)
    }
}
