//! The check that a backup's bucket permits all that backups, erasures and restores need.

use candor_storage::Storage;

use super::report::{Check, Finding};

/// Probes a bucket. A directory has neither versions nor locks, and gives no finding.
pub(super) async fn check(location: &str) -> Option<Finding> {
    if !location.contains("://") {
        return None;
    }

    let probe = async { Storage::open(location, false)?.probe().await };
    Some(match probe.await {
        Ok(probed) => Check::Backup.ok(format!("in `{location}`, {probed}")),
        Err(error) => Check::Backup.failed(
            format!("cannot confirm that files can be written, read and deleted: {error:#}"),
            "the probe writes a file, so read-only credentials fail it: use the backup's own, and \
             see docs/operate/backup.md, Buckets",
        ),
    })
}
