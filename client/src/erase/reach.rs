//! Says which copies of the ledger an erasure has not reached yet.

use std::time::Duration;

use candor_macros::compiled_once;
use tokio::time::Instant;

use super::Erasure;
use crate::client::Client;
use crate::notices::Notices;

/// Enough for two rounds of a continuous backup.
const BACKUP_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits briefly until a continuous backup has an erasure, so that its summary need not warn of that.
#[compiled_once]
pub async fn wait_for_backup(client: &Client, erasure: &mut Erasure) {
    let deadline = Instant::now() + BACKUP_WAIT_MAX;
    while erasure.is_backup_behind()
        && erasure.notices.backup.is_continuous
        && Instant::now() < deadline
    {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Ok(notices) = Notices::fetch(&client.inner).await {
            erasure.notices = notices;
        }
    }
}

impl Erasure {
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
        if self.is_backup_behind() {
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
        let last = self.erased.iter().map(|value| value.recorded.seq()).max();
        let held = self.notices.backup.entries;
        last.zip(held).is_some_and(|(last, held)| held <= last.0)
    }
}
