//! The check that the backup is recent, and was verified and restored on trial.

use std::time::Duration;

use anyhow::Context as _;
use candor_client::operator::messages::NodeHealth;
use candor_ledger::time::Micros;
use candor_services::backup::{self, Location};
use candor_storage::Storage;

use super::report::{Check, Finding, Status};
use super::{Installation, age, now, roughly};

/// The default intervals of `candor backup create`, with two days for a run that is late.
const VERIFIED_WITHIN: Duration = Duration::from_hours(9 * 24);
const REHEARSED_WITHIN: Duration = Duration::from_hours(32 * 24);
/// The lead that differing clocks explain.
const LEAD_MAX_MS: u64 = 300_000;

const CREATE: &str = "run `candor backup create`, and check its schedule: docs/operate/backup.md";

pub(super) async fn check(installation: &Installation<'_>) -> anyhow::Result<Vec<Finding>> {
    let (name, [created, verified, rehearsed]) = match &installation.args.backup {
        Some(location) => {
            let read = async { backup::status(&Storage::open(location, false)?).await };
            let name = format!("`{location}`");
            let Some(status) = read.await.with_context(|| format!("cannot read {name}"))? else {
                return Ok(vec![
                    Check::Backup.failed(format!("{name} has no backup"), CREATE),
                ]);
            };
            if is_continued(installation, location).await? == Some(false) {
                let message = format!("{name} is not a backup of this ledger as it is now");
                let action = "keep it, and back up to a new location: docs/operate/backup.md";
                return Ok(vec![Check::Backup.failed(message, action)]);
            }
            (name, [status.created, status.verified, status.rehearsed])
        }
        None => ("the reported backup".to_owned(), reported(installation)),
    };
    if created.is_none() && installation.args.backup.is_none() {
        let message = "no backup has reported to the nodes since they started";
        let action = "pass --backup LOCATION; if there is none, see docs/operate/backup.md";
        return Ok(vec![Check::Backup.unknown(message, action)]);
    }

    let within = installation.args.backup_within;
    let verify = "run `candor backup create` with `--verify-every 7d`: docs/operate/backup.md";
    let rehearse = "run `candor backup create` with `--rehearse-every 30d`: docs/operate/backup.md";
    let events = [
        ("updated", created, within, Status::Failed, CREATE),
        (
            "verified in full",
            verified,
            VERIFIED_WITHIN,
            Status::Warning,
            verify,
        ),
        (
            "restored on trial",
            rehearsed,
            REHEARSED_WITHIN,
            Status::Warning,
            rehearse,
        ),
    ];
    let judge = |(verb, time, within, status, action): (&str, Option<Micros>, _, _, _)| {
        let Some(time) = time else {
            return Check::Backup.problem(status, format!("{name} was never {verb}"), action);
        };

        let message = format!("{name} was {verb} {} ago", roughly(age(time)));
        if time > now().plus_millis(LEAD_MAX_MS) {
            let message = format!("{name} was {verb} at {time}, which is in the future");
            Check::Backup.unknown(message, "check the clocks of both machines")
        } else if age(time) > within {
            Check::Backup.problem(status, message, action)
        } else {
            Check::Backup.ok(message)
        }
    };
    Ok(events.map(judge).into())
}

async fn is_continued(installation: &Installation<'_>, name: &str) -> anyhow::Result<Option<bool>> {
    let source = installation.cluster.source()?;
    backup::is_continued(&Location::open(name, None, false)?, &source).await
}

/// Returns the times of the newest report that a node has.
fn reported(installation: &Installation<'_>) -> [Option<Micros>; 3] {
    let times = |it: &NodeHealth| {
        [
            it.backup_created_s,
            it.backup_verified_s,
            it.backup_rehearsed_s,
        ]
    };
    let newest = installation.nodes.health().map(times).max();
    let time =
        |seconds: u64| (seconds > 0).then(|| Micros::from_millis(seconds.saturating_mul(1_000)));
    newest.unwrap_or_default().map(time)
}
