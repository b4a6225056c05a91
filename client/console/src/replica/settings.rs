//! Follows the tenant's settings in the replica.

use std::sync::Arc;

use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_ledger::entry::Entry;
use candor_records::judge::settings::{KIND, Settings};
use tokio::task::block_in_place;

use super::snapshot::Snapshot;

/// The settings that the entries up to some point give.
#[derive(Default)]
pub(super) struct SettingsFollower {
    settings: Arc<Settings>,
    /// The first entry that was not examined.
    next: u64,
}

impl SettingsFollower {
    /// Examines the snapshot's new entries, and gives it the settings.
    pub(super) async fn apply(
        &mut self,
        snapshot: &mut Snapshot,
        client: &Client,
    ) -> anyhow::Result<()> {
        // Settings stay in force when their entries are pruned.
        if snapshot.first.0 > self.next {
            self.settings = Arc::new(Box::pin(client.settings()).await?);
        }

        let parts = snapshot.parts().filter(|part| part.seqs.end > self.next);
        for part in parts.filter(|part| part.outline.may_have_kind(&[KIND])) {
            let read = || {
                let mut lines = Vec::new();
                part.each_line(&[KIND], |line| {
                    lines.push(line.to_owned());
                    Ok(())
                })?;
                Ok(lines)
            };
            for line in block_in_place(|| part.derive("settings", &(), read))? {
                Arc::make_mut(&mut self.settings).add(&Entry::parse(line.as_bytes())?);
            }
        }

        self.next = snapshot.tail.seqs.end;
        snapshot.settings = Arc::clone(&self.settings);
        Ok(())
    }
}
