//! Which entries are stored on the nodes, in this replica and in the archive.

use std::borrow::Borrow;
use std::time::Duration;

use askama::Template;
use bytesize::ByteSize;
use candor_client::Client;
use candor_client::operator::messages::{ArchiveStatus, StorageStatus};
use candor_ledger::time::Micros;

use crate::replica::Snapshot;
use crate::web::page::unit::format_time;

/// The page must also appear while the cluster is unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Template)]
#[template(path = "storage.html")]
pub(in crate::web) struct Storage {
    /// The responding node's ID and its own report, or the reason why there is none.
    node: Result<(u64, StorageStatus), String>,
    /// The range of entries in the replica, and the size of its files.
    replica_first: u64,
    replica_entries: u64,
    replica_bytes: u64,
}

impl Storage {
    pub(in crate::web) async fn load(snapshot: &Snapshot, client: &Client) -> Self {
        let mut replica_bytes = 0;
        for path in snapshot
            .segments
            .iter()
            .filter_map(|segment| segment.path())
        {
            // Retention may have removed the file since.
            replica_bytes += tokio::fs::metadata(path).await.map_or(0, |file| file.len());
        }

        let node = match tokio::time::timeout(STATUS_TIMEOUT, client.node_status()).await {
            Ok(Ok(status)) => status
                .storage
                .map(|storage| (status.node_id, storage))
                .ok_or_else(|| "The node runs an earlier release.".to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("No node responded in time.".to_owned()),
        };

        let first = snapshot.first.0;
        Self {
            node,
            replica_first: first,
            replica_entries: snapshot.checkpoint.size().0.saturating_sub(first),
            replica_bytes,
        }
    }
}

fn format_thousands(number: impl Borrow<u64>) -> String {
    crate::web::page::unit::format_thousands(&number.borrow().to_string())
}

/// Formats a size with a decimal unit.
fn size(bytes: impl Borrow<u64>) -> String {
    ByteSize(*bytes.borrow()).display().si().to_string()
}

/// Formats the time of the last archived entry.
fn last_time(archive: &ArchiveStatus) -> Option<String> {
    let seconds = u64::try_from(archive.last_time?.seconds).ok()?;
    let time = Micros(seconds.saturating_mul(1_000_000));
    Some(format_time(time.min(Micros::MAX)))
}

/// Formats the age at which files are archived.
fn age(archive: &ArchiveStatus) -> String {
    const DAY_SECONDS: u64 = 86_400;

    match archive.after_s {
        seconds if seconds < 2 * DAY_SECONDS => format!("{seconds} seconds"),
        seconds => format!("{} days", seconds / DAY_SECONDS),
    }
}
