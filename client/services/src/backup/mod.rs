//! Backups: copies of everything that a cluster has recorded, audited before they are published.
//!
//! Each function calls `progress` with the number of entries audited so far, and their total.

use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_storage::Storage;

use self::published::ManifestState;

mod audit;
mod branches;
mod checkpoints;
mod continuity;
#[cfg(feature = "server")]
pub(crate) mod continuous;
mod create;
mod damage;
#[cfg(feature = "server")]
mod decryption;
mod directory;
mod encoding;
mod expiry;
mod generations;
mod history;
#[cfg(feature = "server")]
mod holds;
mod key_files;
#[cfg(feature = "server")]
pub mod keys;
#[cfg(feature = "server")]
mod later_entries;
mod location;
mod manifest;
#[cfg(feature = "server")]
mod node_copy;
mod published;
#[cfg(feature = "server")]
mod remains;
#[cfg(feature = "server")]
mod restore;
mod salvage;
#[cfg(feature = "server")]
mod scratch;
#[cfg(feature = "server")]
mod spare;
mod state;
#[cfg(feature = "server")]
mod surviving;
mod tail;
mod verify;

pub use branches::rivals::{Rival, Standing};
pub use branches::writer::{is_continued, own_branch};
pub use branches::{Branch, Branches};
pub use continuity::{is_ahead, oldest_missing, require_sound};
pub use create::{Created, Options, choose_cluster, create};
pub use directory::DirectoryId;
pub use generations::{Generation, Retention};
pub use key_files::require_intact_keys;
pub use location::Location;
#[cfg(feature = "server")]
pub use restore::{RestoreRequest, Restored, restore, restore_as_drill, restore_remains};
#[cfg(feature = "server")]
pub use spare::Spare;
pub use verify::{Verified, classify_failure, verify};

/// A callback for the number of entries audited so far, and their total.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);

/// The extent of a generation whose ledger was proved.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Summary {
    /// The generation's number.
    pub generation: u64,
    /// The number of entries.
    pub entries: u64,
    /// The number of outputs that entries refer to, but that no node had.
    pub missing_outputs: u64,
    /// The ledger time of the newest checkpoint.
    pub sealed: Option<Micros>,
}

/// What a backup's manifest states. None of it is verified.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Status {
    /// The number of entries.
    pub entries: u64,
    /// The number of generations.
    pub generations: usize,
    /// When the newest generation was created. Release 0.1.0 did not record it.
    pub created: Option<Micros>,
    /// Whether it is so large that the scheduled checks below read only a share of it.
    pub is_checked_in_shares: bool,
    /// When a run last verified the backup.
    pub verified: Option<Micros>,
    /// When a run last restored the backup on trial.
    pub rehearsed: Option<Micros>,
}

/// Reads a backup's status, or returns `None` if no run has completed.
#[compiled_once]
pub async fn status(storage: &Storage) -> anyhow::Result<Option<Status>> {
    let published = ManifestState::find(storage).await?;
    if published.manifest.is_none() {
        published.require_intact()?;
    }
    Ok(published.manifest.map(|manifest| manifest.status()))
}

/// Reads a backup's status and its generations, oldest first.
#[compiled_once]
pub async fn list(storage: &Storage) -> anyhow::Result<(Status, Vec<Generation>)> {
    let manifest = ManifestState::find(storage).await?.require(storage)?;
    Ok((manifest.status(), manifest.generations))
}
