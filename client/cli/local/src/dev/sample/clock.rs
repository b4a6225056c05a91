//! Moves the [simulated clock](simulated_clock) of the nodes, and of the sample's clients.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use candor_client::Environment;
use candor_ledger::time::Micros;
use candor_node::env::simulated_clock;
use candor_runtime::now;
use candor_storage::file;

use crate::dev::directory::DevDirectory;

pub(super) struct Clock {
    file: PathBuf,
    lag_micros: Arc<AtomicU64>,
}

impl Clock {
    pub(super) fn start(folder: &DevDirectory, time: Micros) -> anyhow::Result<Self> {
        let clock = Self {
            file: folder.path(simulated_clock::FILE),
            lag_micros: Arc::new(AtomicU64::new(u64::MAX)),
        };
        clock.advance_to(time)?;
        Ok(clock)
    }

    /// Moves the clock forward, unless it has passed that time. It keeps running from there.
    pub(super) fn advance_to(&self, time: Micros) -> anyhow::Result<()> {
        self.lag_micros
            .fetch_min(now().0.saturating_sub(time.0), Ordering::Relaxed);
        let lag = self.lag_micros.load(Ordering::Relaxed);
        Ok(file::replace(&self.file, lag.to_string())?)
    }

    pub(super) fn end(&self) -> anyhow::Result<()> {
        self.lag_micros.store(0, Ordering::Relaxed);
        std::fs::remove_file(&self.file)?;
        Ok(file::sync_parent(&self.file)?)
    }

    pub(super) fn environment(&self) -> Environment {
        let lag = Arc::clone(&self.lag_micros);
        Environment::real()
            .with_clock(move || Micros(now().0.saturating_sub(lag.load(Ordering::Relaxed))))
    }
}
