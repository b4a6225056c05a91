//! The check that the newest records of a ledger's directory can be restored.

use std::path::PathBuf;
use std::time::Duration;

use candor_client::LedgerDirectory;
use candor_services::backup::{self as stored, Location};
use tokio::time::{Instant, sleep};

use super::report::{Check, Finding, Status};
use super::{Installation, age, backup, format_roughly, now};

/// The age up to which the check waits for a record. A continuous backup has it within seconds.
const LAG_MAX: Duration = Duration::from_mins(1);
const COPY_POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_WAIT: Duration = Duration::from_secs(4);
const GUIDE: &str = "see docs/guides/restore.md";

/// A ledger's directory.
pub struct Directory {
    pub path: PathBuf,
    /// The location that it is backed up to.
    pub backup: Option<String>,
    pub has_recovery_key: bool,
}

impl Directory {
    pub(super) async fn check_backup(
        &self,
        installation: &Installation<'_>,
    ) -> anyhow::Result<Vec<Finding>> {
        if let Some(problem) = self.lasting_problem().await {
            return Ok(vec![
                Check::Backup.failed(format!("the backup on this machine: {problem}"), GUIDE),
            ]);
        }

        let mut findings = Vec::new();
        if let Some(location) = installation.options.backup {
            findings = backup::check(installation, Some(location)).await?;
        }
        let Some(location) = &self.backup else {
            if findings.is_empty() {
                findings.push(Check::Backup.warning(
                    "the directory has no backup",
                    "pass `--backup LOCATION` to `candor serve` once",
                ));
            }
            return Ok(findings);
        };

        // A server that runs as a service has a bucket's credentials, and this command may not.
        let reported = backup::check_continuous(installation, &format!("`{location}`"));
        if location.contains("://") && reported.status == Status::Ok {
            findings.push(reported);
        } else {
            // A generation may replace the files while they are read.
            let mut compared = self.compare(installation, location).await;
            if compared.is_err() {
                compared = self.compare(installation, location).await;
            }
            findings.push(
                compared.unwrap_or_else(|error| Check::Backup.failed(format!("{error:#}"), GUIDE)),
            );
        }

        if !self.has_recovery_key {
            let action = format!("run `candor backup key {}`", self.path.display());
            findings.push(Check::Backup.warning(
                "the backup has no keys, so a restore needs your own copy of them",
                &action,
            ));
        }
        Ok(findings)
    }

    /// The server that this command has started is just trying again.
    async fn lasting_problem(&self) -> Option<String> {
        let file = self.path.join(LedgerDirectory::BACKUP_PROBLEM);
        let started = Instant::now();
        while file.exists() && started.elapsed() < RETRY_WAIT {
            sleep(Duration::from_millis(100)).await;
        }
        std::fs::read_to_string(file).ok()
    }

    async fn compare(
        &self,
        installation: &Installation<'_>,
        location: &str,
    ) -> anyhow::Result<Finding> {
        let source = installation.cluster.source()?;
        let root = Location::open(location, None, false)?;
        anyhow::ensure!(
            stored::is_continued(&root, &source).await? != Some(false),
            "`{location}` has entries that this directory lacks"
        );

        let branch = stored::own_branch(&root, &source).await?;
        let started = now();
        let mut missing = stored::oldest_missing(&branch, &source).await?;
        // Records from after the start are not waited for, since a ledger in use always has some.
        while missing.is_some_and(|time| time <= started && age(time) <= LAG_MAX) {
            sleep(COPY_POLL_INTERVAL).await;
            missing = stored::oldest_missing(&branch, &source).await?;
        }

        stored::keys::require_intact(&branch).await?;
        anyhow::ensure!(
            !self.has_recovery_key || stored::keys::are_stored(&branch).await?,
            "`{location}` lacks the keys"
        );

        let Some(lag) = missing.map(age) else {
            return Ok(Check::Backup.ok(format!("`{location}` has every record")));
        };
        let message = format!(
            "`{location}` lacks the records of the last {}",
            format_roughly(lag)
        );
        Ok(if lag > LAG_MAX {
            Check::Backup.failed(message, GUIDE)
        } else {
            Check::Backup.ok(message)
        })
    }
}
