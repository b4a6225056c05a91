//! The sample data: the [honest year](candor_sample), recorded along a simulated clock.
//!
//! A ledger's time never goes back, so only a new cluster can have it. A cluster whose load was
//! interrupted is not marked as initialized, and so is created anew.

use std::fs;
use std::time::Instant;

use anyhow::Context as _;
use candor_node::api::principal::Right;
use candor_sample::{Actor, GROUPS_FILE, History, Plan};
use candor_services::human::HumanDuration;
use candor_storage::file::AtomicWrite;

use super::Reporter;
use super::directory::DevDirectory;
use crate::Cluster;

mod clock;
mod upload;

use clock::Clock;
use upload::Uploader;

/// Exists in a directory that has the sample.
const MARKER: &str = "sample.json";

/// A year that is ready to be loaded.
pub(super) struct Sample {
    history: History,
    clock: Clock,
}

impl Sample {
    /// Generates the year, adds its tokens and sets the clock back. Call this before the nodes start.
    pub(super) fn prepare(
        folder: &DevDirectory,
        cluster: &Cluster,
        reporter: &dyn Reporter,
    ) -> anyhow::Result<Option<Self>> {
        if folder.is_initialized() {
            if !folder.path(MARKER).exists() {
                reporter.notice(
                    "sample      not loaded, because its year must precede all other entries; to \
                     see it, choose another --dir",
                );
            }
            return Ok(None);
        }

        let tenant = &cluster.principal("service-a")?.tenant;
        for actor in Actor::ALL {
            folder.add_token(
                tenant,
                actor.name(),
                &[Right::Read, Right::Write, Right::Audit],
            )?;
        }

        let history = candor_sample::generate(Plan {
            seed: 1,
            end: candor_runtime::now(),
            volume: 100,
            misdeeds: Vec::new(),
        })?;
        let first_day = history.days.keys().next().context("the year is empty")?;
        let clock = Clock::start(folder, *first_day)?;
        Ok(Some(Self { history, clock }))
    }

    /// Records the year day by day, and leaves the cluster in the present.
    pub(super) async fn load(
        self,
        folder: &DevDirectory,
        cluster: &Cluster,
        reporter: &dyn Reporter,
    ) -> anyhow::Result<()> {
        let started = Instant::now();
        reporter.notice("sample      loading a synthetic year; --no-sample-data leaves it out");

        let uploader = Uploader::connect(folder, &self.clock)?;
        uploader.set_up().await?;

        let mut records = 0;
        let progress = reporter.progress("days", self.history.days.len().try_into()?);
        for (time, day) in self.history.days {
            records += day.records.len();
            self.clock.advance_to(time)?;
            uploader
                .add(day)
                .await
                .with_context(|| format!("the records of {time}"))?;
            progress();
        }
        drop(progress);

        self.clock.end()?;
        uploader.hand_over().await?;
        cluster.settle().await?;

        fs::create_dir_all(folder.path("console/groups"))?;
        for (name, text) in [
            (
                format!("console/groups/{GROUPS_FILE}").as_str(),
                self.history.groups.as_str(),
            ),
            ("console/prices.toml", "currency = \"USD\"\n"),
            (MARKER, "{\"complete\":true}\n"),
        ] {
            let written = AtomicWrite::new(&folder.path(name)).private().write(text);
            written.with_context(|| format!("cannot write `{name}`"))?;
        }

        let elapsed = HumanDuration(started.elapsed());
        reporter.notice(&format!(
            "sample      loaded {records} records in {elapsed}"
        ));
        Ok(())
    }
}
