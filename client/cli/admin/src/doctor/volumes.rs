//! Says how many days each volume has left.
//!
//! Every store grows with the ledger. So if the last week added a tenth of the entries, the next one
//! adds a tenth of each store.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use candor_ledger::ids::{Seq, TreeSize};
use candor_storage::volume::Volume;
use indicatif::DecimalBytes;

use super::outside::Ledger;
use super::{Check, Directory, Finding, Installation, age};

const DAY: Duration = Duration::from_hours(24);
const WEEK: Duration = Duration::from_hours(7 * 24);

const WARNING_DAYS: u64 = 14;
const SHOWN_DAYS_MAX: u64 = 3_650;

/// A node does not report the size of its state.
const STATE_BYTES_PER_ENTRY: u64 = 400;

/// The ledger's growth.
#[derive(Clone, Copy)]
pub(super) struct Growth {
    all_entries: u64,
    new_entries: u64,
    /// The time that the new entries took: a week, or the age of a younger ledger.
    window: Duration,
}

impl Growth {
    /// Returns `None` if the entries cannot be read, which other checks report.
    pub(super) async fn measure(installation: &Installation<'_>) -> Option<Self> {
        let ledger = Ledger::connect(installation).await.ok()?;
        let all_entries = ledger.checkpoint.size().0;
        Some(Self {
            all_entries,
            new_entries: all_entries - ledger.first_within(TreeSize(0), WEEK).await.ok()?.0,
            window: age(ledger.client.entry(Seq(0)).await.ok()?.entry.time).clamp(DAY, WEEK),
        })
    }

    pub(super) fn forecast(self, name: &str, volume: Volume) -> Finding {
        let added = u128::from(volume.used) * u128::from(self.new_entries)
            / u128::from(self.all_entries.max(1));
        let daily =
            u64::try_from(added * DAY.as_millis() / self.window.as_millis()).unwrap_or(u64::MAX);
        let days = volume.free / daily.max(1);
        if days > SHOWN_DAYS_MAX {
            return Check::Disk.ok(format!(
                "{name} has room for more than {SHOWN_DAYS_MAX} days"
            ));
        }

        let message = format!(
            "{name} has room for about {days} days, at {} a day",
            DecimalBytes(daily)
        );
        // The first days are mostly set-up and imports.
        if days < WARNING_DAYS && self.window == WEEK {
            return Check::Disk.warning(message, "enlarge its volume: docs/operate/sizing.md");
        }
        Check::Disk.ok(message)
    }
}

/// Checks the volumes of the nodes, or of a directory and its backup. Services report their own.
pub(super) async fn check(installation: &Installation<'_>) -> anyhow::Result<Vec<Finding>> {
    let Some(growth) = installation.growth().await else {
        return Ok(vec![Check::Disk.skipped(
            "the days that each volume has left are unknown, because the entries cannot be read",
            "run this with the operator's configuration, while the nodes are up",
        )]);
    };
    if let Some(directory) = installation.directory {
        return check_directory(directory, growth);
    }

    let mut findings = Vec::new();
    for status in installation.nodes.statuses() {
        if let Some((storage, health)) = status.storage.as_ref().zip(status.health.as_ref()) {
            let volume = Volume {
                used: storage.local_entry_bytes
                    + storage.tree_bytes
                    + storage.value_bytes
                    + growth.all_entries * STATE_BYTES_PER_ENTRY,
                free: health
                    .disk_free_bytes
                    .saturating_sub(health.disk_reserve_bytes),
            };
            findings.push(growth.forecast(&format!("node {}", status.node_id), volume));
        }
    }
    Ok(findings)
}

fn check_directory(directory: &Directory, growth: Growth) -> anyhow::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    let mut own = Volume::measure(&directory.path)?;
    if let Some(path) = directory
        .backup
        .as_deref()
        .map(Path::new)
        .filter(|path| path.is_dir())
    {
        let backup = Volume::measure(path)?;
        if path.metadata()?.dev() == directory.path.metadata()?.dev() {
            own.used += backup.used;
        } else {
            findings.push(growth.forecast("the backup", backup));
        }
    }
    findings.push(growth.forecast("the directory", own));
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Status;

    #[test]
    fn a_volume_that_fills_within_two_weeks_is_a_warning_unless_the_ledger_is_new() {
        let forecast = |window, free| {
            let growth = Growth {
                all_entries: 1_000,
                new_entries: 70,
                window,
            };
            growth.forecast(
                "it",
                Volume {
                    used: 100_000,
                    free,
                },
            )
        };
        assert_eq!(
            forecast(WEEK, 30_000).message,
            "it has room for about 30 days, at 1.00 kB a day"
        );
        assert_eq!(forecast(WEEK, 30_000).status, Status::Ok);
        assert_eq!(forecast(WEEK, 13_000).status, Status::Warning);
        assert_eq!(forecast(DAY, 13_000).status, Status::Ok);
    }
}
