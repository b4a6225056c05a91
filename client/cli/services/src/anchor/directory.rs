//! The backup of a ledger's directory. Its server may run for a single command, and nobody reads
//! its metrics. So it makes a last copy before it ends, and leaves any problem in a file.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::bail;
use candor_client::Client;
use candor_storage::file;
use tokio::time::{sleep, timeout};

use super::backup::{Backup, LAG_MAX};
use super::config::Config;
use crate::backup::continuous::Step;

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Shorter than the time for which a client waits for its server to end.
const LAST_COPY_TIMEOUT: Duration = Duration::from_secs(20);
/// For how long a last copy that fails is repeated.
const RETRY_TIME: Duration = Duration::from_secs(2);

/// Where a directory is backed up. Only `Given` takes precedence over the file's `[backup]`.
pub enum Destination {
    /// No location was ever given.
    None,
    /// The location that this start was given.
    Given(String),
    /// The location that an earlier start was given.
    Remembered(String),
    /// The reason why the remembered location is not used.
    Unusable(String),
}

/// What the server of a directory adds to the anchor's configuration.
pub struct DirectoryBackup {
    /// Where to back up.
    pub destination: Destination,
    /// The operator's client configuration.
    pub client: PathBuf,
    /// Exists while something is wrong with the backup, and says what.
    pub problem_file: PathBuf,
    /// Whether a client started the server, which then makes a generation only if one is due.
    pub is_on_demand: bool,
}

impl DirectoryBackup {
    pub(super) fn configure(&self, config: &mut Config) {
        let has_own = config.backup.is_some();
        match &self.destination {
            Destination::None | Destination::Remembered(_) | Destination::Unusable(_)
                if has_own => {}
            Destination::None => self.report(None),
            Destination::Unusable(reason) => {
                tracing::warn!("backup: {reason}");
                self.report(Some(reason));
            }
            Destination::Given(to) | Destination::Remembered(to) => {
                let backup = config.backup.get_or_insert_default();
                backup.to.clone_from(to);
                backup.client = Some(self.client.clone());
            }
        }

        if let Some(backup) = &mut config.backup {
            backup.resumes = self.is_on_demand;
        }
    }

    /// Keeps the file current until `stop` completes, and then makes the last copy.
    pub(super) async fn watch(
        &self,
        backup: &Backup,
        client: &Client,
        stop: impl Future<Output = ()>,
    ) {
        let mut stop = std::pin::pin!(stop);
        while timeout(WATCH_INTERVAL, &mut stop).await.is_err() {
            // The problem of an earlier server stands until this one knows better.
            let state = backup.state();
            if state.entries > 0 || !state.failures.is_empty() || state.lag() > LAG_MAX {
                self.report(backup.problem(true).as_deref());
            }
        }

        let problem = match timeout(LAST_COPY_TIMEOUT, copy_the_rest(backup, client)).await {
            Ok(Ok(())) => backup.problem(true),
            Ok(Err(error)) => Some(format!("the newest records were not copied: {error:#}")),
            Err(_) => {
                Some("it was not finished in time: let `candor serve` run until it is".to_owned())
            }
        };
        if let Some(problem) = &problem {
            tracing::warn!("backup: {problem}");
        }
        self.report(problem.as_deref());
    }

    fn report(&self, problem: Option<&str>) {
        if let Err(error) = store_problem(&self.problem_file, problem) {
            tracing::error!("cannot update `{}`: {error}", self.problem_file.display());
        }
    }
}

fn store_problem(path: &Path, problem: Option<&str>) -> io::Result<()> {
    if fs::read_to_string(path).ok().as_deref() == problem {
        return Ok(());
    }
    match problem {
        Some(problem) => file::replace(path, problem),
        None => fs::remove_file(path),
    }
}

/// Seals the ledger, and waits until the backup has all of it. It also waits for a generation that
/// is due, because only that deletes erased contents.
async fn copy_the_rest(backup: &Backup, client: &Client) -> anyhow::Result<()> {
    let size = client.checkpoint(None).await?.size();
    let mut idle_since = Instant::now();
    loop {
        let state = backup.state();
        let failure = state.failures.get(&Step::Copy);
        let is_copied = state.entries >= size.0 && failure.is_none();
        if state.runs == 0 || state.is_generating {
            idle_since = Instant::now();
        } else if is_copied {
            return Ok(());
        } else if let Some(cause) = failure
            && idle_since.elapsed() > RETRY_TIME
        {
            bail!("{}", state.failures.get(&Step::Generation).unwrap_or(cause));
        }

        if !is_copied {
            backup.hurry();
        }
        sleep(POLL_INTERVAL).await;
    }
}
