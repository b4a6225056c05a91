//! The check that a backup's bucket permits all that backups, erasures and restores need.

use candor_storage::Storage;

use super::report::{Check, Finding};

/// Probes a bucket. A directory has neither versions nor locks, and gives no finding.
pub(super) async fn check(location: &str) -> Option<Finding> {
    if !location.contains("://") {
        return None;
    }

    let storage = match Storage::open(location, false) {
        Ok(storage) => storage,
        Err(error) => return Some(failure(&error)),
    };
    Some(match storage.probe().await {
        Ok(probed) => Check::Backup.ok(format!("in `{location}`, {probed}")),
        // Whoever only checks a backup need not be allowed to change it.
        Err(error) if storage.bytes_written() == 0 && is_denied(&error) => Check::Backup.skipped(
            format!(
                "these credentials may not write to `{location}`, so writing, deleting, versions \
                 and locks were not probed"
            ),
            &format!("run `candor backup probe {location}` with the backup's own credentials"),
        ),
        Err(error) => failure(&error),
    })
}

fn failure(error: &anyhow::Error) -> Finding {
    Check::Backup.failed(
        format!("cannot confirm that files can be written, read and deleted: {error:#}"),
        "see docs/operate/backup.md, Buckets",
    )
}

/// S3, Azure and Google all answer a missing permission with this status.
fn is_denied(error: &anyhow::Error) -> bool {
    format!("{error:#}").contains("403 Forbidden")
}
