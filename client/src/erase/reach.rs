//! Says which copies of the ledger an erasure has not reached yet.

use std::time::Duration;

use candor_macros::compiled_once;
use tokio::time::Instant;

use super::Erasure;
use crate::client::Client;
use crate::error::{Error, Fault};
use crate::notices::Notices;

/// Enough for two rounds of a continuous backup.
const BACKUP_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Erasure {
    /// Learns which copies have the erasure, and waits until a continuous backup does.
    #[compiled_once]
    pub(super) async fn wait_for_backup(&mut self, client: &Client) -> Result<(), Error> {
        // If it had nothing left to erase, it relies on earlier erasures that it has read.
        let last = self.erased.iter().map(|value| value.recorded.seq()).max();
        self.size_needed = match (last, client.inner.checkpoints.newest()) {
            (Some(last), _) => last.0 + 1,
            (None, Some(read)) if self.is_found => read.size().0,
            (None, _) => 0,
        };

        let deadline = Instant::now() + BACKUP_WAIT_MAX;
        loop {
            self.notices = match Notices::fetch(&client.inner).await {
                Err(error) if error.fault() == Fault::World => return Err(error),
                notices => notices.unwrap_or_default(),
            };
            if !self.awaits_backup() || Instant::now() >= deadline {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the loss of the nodes would still undo it, although a backup follows them.
    pub(super) fn awaits_backup(&self) -> bool {
        self.notices.backup.is_continuous && self.is_backup_behind()
    }

    /// Returns where the values are gone, as the end of a sentence.
    pub(super) fn describe_reach(&self) -> &'static str {
        if self.notices.silent_nodes.is_empty() {
            " on all nodes"
        } else {
            ""
        }
    }

    /// Returns a sentence for each place that still has the values.
    pub(super) fn describe_unreached(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for node in &self.notices.silent_nodes {
            sentences.push(format!(
                "Node {node} is down, and erases its copy when it is back."
            ));
        }
        if self.is_backup_behind() && !self.awaits_backup() && !self.erased.is_empty() {
            sentences.push(
                "The backup does not have the erasure yet, so a restore would undo it.".to_owned(),
            );
        }
        if self.notices.backup.rival().is_some() {
            sentences.push(
                "It has not reached the other branch of this ledger, which is in use too: run \
                 `candor doctor`."
                    .to_owned(),
            );
        }
        sentences
    }

    fn is_backup_behind(&self) -> bool {
        let held = self.notices.backup.entries;
        held.is_some_and(|held| held < self.size_needed)
    }
}
