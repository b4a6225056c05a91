//! The storage page: which entries are stored on the nodes, in this replica and in the archive.

use askama::Template;
use axum::extract::State;
use candor_client::operator::messages::{ArchiveStatus, StorageStatus};
use candor_ledger::time::Micros;

use super::Shared;
use super::error::{PageResult, render};
use super::session::User;
use crate::replica::format_time;

#[derive(Template)]
#[template(path = "storage.html")]
struct Page {
    /// The responding node's ID and its own report, or the reason why there is none.
    node: Result<(u64, StorageStatus), String>,
    /// The range of entries in the replica, and the size of its files.
    replica_first: u64,
    replica_entries: u64,
    replica_bytes: u64,
}

pub(super) async fn page(State(console): Shared, user: User) -> PageResult {
    let snapshot = console.replica.snapshot()?;
    let mut replica_bytes = 0;
    for path in snapshot.segments.iter().filter_map(|one| one.path()) {
        // Retention may have removed the file since.
        replica_bytes += tokio::fs::metadata(path).await.map_or(0, |file| file.len());
    }
    let node = match user.client.node_status().await {
        Ok(status) => status
            .storage
            .map(|storage| (status.node_id, storage))
            .ok_or_else(|| "the node runs an earlier release".to_owned()),
        Err(error) => Err(error.to_string()),
    };
    let first = snapshot.first.0;
    render(&Page {
        node,
        replica_first: first,
        replica_entries: snapshot.checkpoint.size().0.saturating_sub(first),
        replica_bytes,
    })
}

/// Formats a size with a decimal unit.
fn size(bytes: impl std::borrow::Borrow<u64>) -> String {
    let bytes = *bytes.borrow();
    let units = [(12, "TB"), (9, "GB"), (6, "MB"), (3, "kB")];
    match units
        .into_iter()
        .find(|(exponent, _)| bytes >= 10_u64.pow(*exponent))
    {
        Some((exponent, unit)) => {
            let tenths = bytes / 10_u64.pow(exponent - 1);
            format!("{}.{} {unit}", tenths / 10, tenths % 10)
        }
        None => format!("{bytes} B"),
    }
}

/// Formats the time of the last archived entry.
fn last_time(archive: &ArchiveStatus) -> Option<String> {
    let seconds = u64::try_from(archive.last_time?.seconds).ok()?;
    let time = Micros(seconds.saturating_mul(1_000_000));
    Some(format_time(time.min(Micros::MAX)))
}

/// Formats the age at which files are archived.
fn age(archive: &ArchiveStatus) -> String {
    match archive.after_s {
        seconds @ ..172_800 => format!("{seconds} seconds"),
        seconds => format!("{} days", seconds / 86_400),
    }
}
