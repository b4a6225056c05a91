//! Runs the index builder as a task.

use std::path::Path;

use candor_client::Client;
use prometheus_client::registry::Registry;

use super::task::Task;
use crate::index::{Builder, Settings};

pub(super) struct Indexing(Builder);

impl Indexing {
    pub(super) fn open(
        client: Client,
        state: &Path,
        settings: &Settings,
        registry: &mut Registry,
    ) -> anyhow::Result<Self> {
        Builder::open(client, &state.join("index"), settings, registry).map(Self)
    }
}

impl Task for Indexing {
    const NAME: &str = "index";

    async fn step(&mut self, _: bool) -> anyhow::Result<()> {
        self.0.step().await
    }
}
