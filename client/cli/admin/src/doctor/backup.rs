//! The check that the backup is recent, and was verified and restored on trial.

use std::time::Duration;

use anyhow::Context as _;
use candor_ledger::time::Micros;
use candor_services::backup::{self, Location, Standing};

use super::nodes::SECOND_WRITER;
use super::report::{Check, Finding, Status};
use super::{Installation, age, format_roughly, now};

/// The default intervals of `candor backup create`, with two days for a run that is late.
const VERIFIED_WITHIN: Duration = Duration::from_hours(9 * 24);
const REHEARSED_WITHIN: Duration = Duration::from_hours(32 * 24);
/// A continuous backup reports twice a minute.
const CONTINUOUS_WITHIN: Duration = Duration::from_mins(3);
/// How far in the future a time may be because the machines' clocks differ.
const CLOCK_SKEW_MAX_MS: u64 = 300_000;

const CREATE: &str = "check the process or the schedule that makes it: docs/operate/backup.md";

/// When a backup was last updated, verified, and restored on trial. The order of the fields
/// makes the newest report the greatest.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct BackupTimes {
    created: Option<Micros>,
    verified: Option<Micros>,
    rehearsed: Option<Micros>,
}

/// Something that must be done to a backup regularly.
struct Routine {
    /// Completes "the backup was ...".
    verb: &'static str,
    last_done: Option<Micros>,
    age_max: Duration,
    /// What follows the message if it was done in time.
    remark: &'static str,
    status_if_overdue: Status,
    action: &'static str,
}

pub(super) async fn check(
    installation: &Installation<'_>,
    location: Option<&str>,
) -> anyhow::Result<Vec<Finding>> {
    // The nodes are not told how large it is.
    let mut is_sampled = None;
    let (name, times) = match location {
        Some(location) => {
            let read = async {
                let root = Location::open(location, None, false)?;
                // The comparison below says why the cluster has no branch.
                let branch = backup::own_branch(&root, &installation.cluster.source()?).await;
                backup::status(branch.as_ref().unwrap_or(&root).storage()).await
            };
            let name = format!("`{location}`");
            let Some(status) = read.await.with_context(|| format!("cannot read {name}"))? else {
                return Ok(vec![
                    Check::Backup.failed(format!("{name} has no backup"), CREATE),
                ]);
            };

            if let Some(conflict) = find_conflict(installation, location).await? {
                return Ok(vec![conflict]);
            }

            is_sampled = Some(status.is_checked_in_shares);
            let times = BackupTimes {
                created: status.created,
                verified: status.verified,
                rehearsed: status.rehearsed,
            };
            (name, times)
        }
        None => (
            "the reported backup".to_owned(),
            reported_times(installation),
        ),
    };

    if times.created.is_none() && location.is_none() {
        let message = "no backup has reported to the nodes since they started";
        let action = "pass --backup LOCATION; if there is none, see docs/operate/backup.md";
        return Ok(vec![Check::Backup.unknown(message, action)]);
    }

    let (rehearsed, remark) = match is_sampled {
        Some(false) => ("restored on trial", ""),
        Some(true) => (
            "sampled",
            " (it is too large for a scheduled restore, so plan a drill)",
        ),
        None => (
            "read back on schedule",
            " (`--backup LOCATION` tells whether all of it)",
        ),
    };
    let routines = [
        Routine {
            verb: "updated",
            last_done: times.created,
            age_max: installation.options.backup_within,
            remark: "",
            status_if_overdue: Status::Failed,
            action: CREATE,
        },
        Routine {
            verb: "verified on schedule",
            last_done: times.verified,
            age_max: VERIFIED_WITHIN,
            remark: " (only a part, if it exceeds 64 MiB)",
            status_if_overdue: Status::Warning,
            action: "run `candor backup create` with `--verify-every 7d`: docs/operate/backup.md",
        },
        Routine {
            verb: rehearsed,
            last_done: times.rehearsed,
            age_max: REHEARSED_WITHIN,
            remark,
            status_if_overdue: Status::Warning,
            action: "run `candor backup create` with `--rehearse-every 30d`: docs/operate/backup.md",
        },
    ];
    Ok(routines
        .iter()
        .map(|routine| routine.check(&name))
        .collect())
}

/// Checks a continuous backup that has no health route, by what it reports to the nodes.
pub(super) fn check_continuous(installation: &Installation<'_>, name: &str) -> Finding {
    let routine = Routine {
        verb: "reported as current",
        last_done: reported_times(installation).created,
        age_max: CONTINUOUS_WITHIN,
        remark: "",
        status_if_overdue: Status::Failed,
        action: "check that the anchor runs; its log names the cause",
    };
    routine.check(name)
}

impl Routine {
    fn check(&self, name: &str) -> Finding {
        let verb = self.verb;
        let Some(time) = self.last_done else {
            let message = format!("{name} was never {verb}");
            return Check::Backup.problem(self.status_if_overdue, message, self.action);
        };

        let message = format!("{name} was {verb} {} ago", format_roughly(age(time)));
        if time > now().plus_millis(CLOCK_SKEW_MAX_MS) {
            let message = format!("{name} was {verb} at {time}, which is in the future");
            Check::Backup.unknown(message, "check the clocks of both machines")
        } else if age(time) > self.age_max {
            Check::Backup.problem(self.status_if_overdue, message, self.action)
        } else {
            Check::Backup.ok(message + self.remark)
        }
    }
}

/// Fails a backup that has another history, or shows a second writer.
async fn find_conflict(
    installation: &Installation<'_>,
    location: &str,
) -> anyhow::Result<Option<Finding>> {
    let source = installation.cluster.source()?;
    let root = Location::open(location, None, false)?;
    if backup::is_continued(&root, &source).await? == Some(false) {
        let message = format!("`{location}` is not a backup of this ledger as it is now");
        let action = "keep it, and back up to a new location: docs/operate/backup.md";
        return Ok(Some(Check::Backup.failed(message, action)));
    }

    // A directory's own check has asked already.
    if installation.directory.is_some() {
        return Ok(None);
    }
    let rival = Standing::find(root, &source).await?.rival().await?;
    Ok(rival.map(|rival| Check::Backup.failed(rival.describe_for_cluster(), SECOND_WRITER)))
}

/// Returns the times of the newest report that a node has.
fn reported_times(installation: &Installation<'_>) -> BackupTimes {
    let time = |seconds: u64| match seconds {
        0 => None,
        _ => Some(Micros::from_millis(seconds.saturating_mul(1_000))),
    };

    installation
        .nodes
        .health()
        .map(|health| BackupTimes {
            created: time(health.backup_created_s),
            verified: time(health.backup_verified_s),
            rehearsed: time(health.backup_rehearsed_s),
        })
        .max()
        .unwrap_or_default()
}
