//! The backup of a ledger's directory. Its server may run for a single command, and nobody reads
//! its metrics. So it makes a last copy before it ends, and leaves any problem in a file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::bail;
use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_macros::compiled_once;
use candor_node::env::gate::WriteGate;
use candor_storage::file;
use tokio::time::{sleep, timeout};

use super::backup::{Backup, LAG_MAX};
use super::config::Config;
use crate::backup::continuous::Step;
use crate::backup::keys::Owner;

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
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
    /// Whether a start makes a generation only if one is due.
    pub resumes: bool,
    /// The time that the last copy may take.
    pub last_copy_timeout: Duration,
    /// The directory, with its keys.
    pub owner: Arc<Owner>,
    /// Until it opens, the anchor only serves proofs from its index.
    pub gate: WriteGate,
}

impl DirectoryBackup {
    pub(super) fn configure(&self, config: &mut Config) {
        let has_own = config
            .backup
            .as_ref()
            .is_some_and(|backup| !backup.to.is_empty());
        match &self.destination {
            Destination::None | Destination::Remembered(_) | Destination::Unusable(_)
                if has_own => {}
            Destination::None => self.report(None),
            Destination::Unusable(reason) => self.report(Some(reason)),
            Destination::Given(to) | Destination::Remembered(to) => {
                let backup = config.backup.get_or_insert_default();
                backup.to.clone_from(to);
                backup.client = Some(self.client.clone());
            }
        }

        // The table may only tune a backup that `--backup` sets up, and need not name a client.
        config.backup.take_if(|backup| backup.to.is_empty());
        if let Some(backup) = &mut config.backup {
            backup.client.get_or_insert_with(|| self.client.clone());
        }
    }

    /// Keeps the file current until `stop` completes, and then makes the last copy.
    pub(super) async fn watch(
        &self,
        backup: &Backup,
        client: &Client,
        stop: impl Future<Output = ()>,
    ) {
        let mut stop = std::pin::pin!(async {
            tokio::select! {
                () = stop => {}
                never = backup.serve(&self.gate) => match never {},
            }
        });
        while timeout(WATCH_INTERVAL, &mut stop).await.is_err() {
            // The problem of an earlier server stands until this one knows better.
            let state = backup.state();
            if state.entries > 0 || !state.failures.is_empty() || state.lag() > LAG_MAX {
                self.report(backup.problem(true).as_deref());
            }
        }

        let problem = match timeout(self.last_copy_timeout, copy_the_rest(backup, client)).await {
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

/// Waits until the backup has all of the closed ledger, and none of what that has erased.
#[compiled_once]
async fn copy_the_rest(backup: &Backup, client: &Client) -> anyhow::Result<()> {
    let size = client.existing_checkpoint().await?.size();
    let started = Instant::now();
    let mut idle_since = started;
    let mut runs_needed = 1;
    let mut may_generate = true;
    loop {
        let state = backup.state();
        let failure = state.failures.get(&Step::Copy);
        // A copy that began earlier may lack a change of the keys.
        let is_copied =
            state.entries >= size.0 && failure.is_none() && state.lag() < started.elapsed();
        let has_failed = failure.is_some() && idle_since.elapsed() > RETRY_TIME;

        if state.runs < runs_needed || state.is_generating {
            idle_since = Instant::now();
        } else if may_generate && (has_failed || (is_copied && state.has_erased_data())) {
            may_generate = false;
            runs_needed = state.runs + 1;
            backup.hurry_generation();
        } else if is_copied {
            return Ok(());
        } else if has_failed && let Some(cause) = failure {
            bail!("{}", state.failures.get(&Step::Generation).unwrap_or(cause));
        }

        if !is_copied {
            backup.hurry();
        }
        sleep(POLL_INTERVAL).await;
    }
}
