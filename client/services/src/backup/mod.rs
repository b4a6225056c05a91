//! Backups: copies of everything that a cluster has recorded, audited before they are committed.
//!
//! Each function calls `progress` with the number of entries audited so far, and their total.

use anyhow::Context as _;
use candor_ledger::replay::LedgerReport;
use candor_ledger::time::Micros;
use candor_storage::Storage;

use self::manifest::{MANIFEST, Manifest, UNFINISHED_MANIFEST};

mod create;
#[cfg(feature = "server")]
mod holds;
#[cfg(feature = "server")]
mod later_entries;
mod manifest;
#[cfg(feature = "server")]
mod restore;
mod verify;

pub use create::{Created, create};
#[cfg(feature = "server")]
pub use restore::{Restored, restore};
pub use verify::{Verified, verify};

/// The extent of a backup whose ledger was proved.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Summary {
    /// The number of entries.
    pub entries: u64,
    /// The number of outputs that entries refer to, but that no node had.
    pub missing_outputs: usize,
    /// The ledger time of the newest checkpoint.
    pub sealed: Option<Micros>,
}

impl Summary {
    fn of(manifest: &Manifest, report: &LedgerReport) -> Self {
        Self {
            entries: manifest.size,
            missing_outputs: manifest.missing.len(),
            sealed: report.newest.as_ref().and_then(|newest| newest.sealed),
        }
    }
}

async fn load_manifest(storage: &Storage) -> anyhow::Result<Manifest> {
    let manifest = Manifest::load(storage, MANIFEST).await?;
    manifest.with_context(|| {
        let (done, unfinished) = (
            storage.describe(MANIFEST),
            storage.describe(UNFINISHED_MANIFEST),
        );
        format!(
            "{done} does not exist; if {unfinished} exists, no backup run has completed yet: \
             run `candor backup create` again"
        )
    })
}
