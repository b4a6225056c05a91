//! Runs the index builder as a task.

use std::path::Path;
use std::time::Duration;

use candor_client::Client;
use candor_client::internal::ClientExt as _;
use prometheus_client::registry::Registry;

use super::task::Task;
use crate::clock::require_past;
use crate::index::{Builder, Settings};

const LAST_RUN_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct IndexTask {
    client: Client,
    builder: Builder,
}

impl IndexTask {
    pub(super) fn open(
        client: Client,
        state: &Path,
        settings: &Settings,
        registry: &mut Registry,
    ) -> anyhow::Result<Self> {
        let builder = Builder::open(client.clone(), &state.join("index"), settings, registry)?;
        Ok(Self { client, builder })
    }

    /// Returns a future that records the run which a request for a proof would need by then.
    pub(super) fn last_run(&self) -> impl Future<Output = ()> + use<> {
        let run = self.builder.cover_newest();
        async {
            // Otherwise the first such request records it.
            if let Ok(Err(error)) = tokio::time::timeout(LAST_RUN_TIMEOUT, run).await {
                tracing::warn!("index: {error:#}");
            }
        }
    }
}

impl Task for IndexTask {
    const NAME: &str = "index";

    async fn step(&mut self, _force: bool) -> anyhow::Result<()> {
        self.builder.step().await?;
        // Runs are dated in ledger time, and so are the proofs that use them.
        Ok(require_past(
            self.client.existing_checkpoint().await?.sealed(),
        )?)
    }
}
