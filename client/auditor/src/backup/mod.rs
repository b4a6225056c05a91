//! The files of a backup, and their audit. `candor-services` writes and restores them. Unstable.
//!
//! Each function calls `progress` with the number of entries audited so far, and their total.

use candor_ledger::time::Micros;

pub mod audit;
pub mod branch_list;
pub mod checkpoints;
pub mod damage;
pub mod directory;
pub mod encoding;
pub mod expiry;
pub mod generations;
pub mod key_files;
pub mod location;
pub mod manifest;
pub mod published;
pub mod salvage;
#[cfg(feature = "watch")]
pub mod scratch;
pub mod state;
pub mod tail;
pub mod verify;

pub use generations::Generation;

/// A callback for the number of entries audited so far, and their total.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);

/// The extent of a generation whose ledger was proved.
#[derive(Clone, Copy, Debug)]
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
