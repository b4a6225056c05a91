//! The ledger on disk, the values beside it, and the marker that says what of them is durable.
//!
//! ```text
//! ledger/entries/000000000000.jsonl      entries, one a line           (entries.rs)
//! ledger/entries/000000000000.offsets    where each line ends
//! ledger/tree/00-000000000000            complete nodes of one level   (tree.rs)
//! ledger/checkpoints/0000000000000042    signed notes                  (checkpoints.rs)
//! values/<tenant>/00000000.pack          values of one tenant          (values.rs)
//! marker.0, marker.1                     what is durable               (marker.rs)
//! repair                                 a repair that is under way    (redo.rs)
//! ```
//!
//! Three handles share one ledger. [`Ledger`] writes and belongs to apply. [`LedgerReader`] reads
//! only what has been appended entirely, in any number of tasks. [`MarkerWriter`] makes durable
//! what a [`MarkerDraft`] counts while apply goes on: all files are append-only, so syncing more
//! than was counted does no harm.
//!
//! Nothing is durable until a marker that counts it has been written. A start cuts everything to
//! the marker, and the Raft log is applied again from there; the same commands make the same
//! bytes. Files under `ledger/` depend on the entries and kept checkpoints alone, so nodes with
//! equal markers have equal folders.
//!
//! Calls block on the disk and are short: appends and reads go to the page cache. Only
//! [`MarkerWriter::write`] waits for the device.

mod checkpoint_index;
mod checkpoints;
mod diagnose;
mod dirty;
mod entries;
mod error;
mod files;
pub(crate) mod framed;
mod install;
mod ledger;
mod lengths;
mod locks;
mod marker;
mod marker_writer;
mod names;
mod open_files;
mod reader;
mod recover;
mod redo;
mod registry;
mod repair;
mod tails;
mod thinning;
mod tiles;
mod tree;
mod value_cache;
mod values;

pub use self::checkpoint_index::{Kept, KeptNotes};
pub use self::entries::{ENTRIES_PER_FILE, ENTRY_BYTES_MAX};
pub use self::error::StoreError;
pub(crate) use self::files::ERASED;
pub use self::files::Layout;
pub use self::install::{InstallError, Target};
pub use self::ledger::Ledger;
pub use self::marker::Marker;
pub use self::marker_writer::{MarkerDraft, MarkerWriter};
pub use self::reader::{LedgerReader, Tip};
pub use self::recover::Opened;
pub use self::registry::{Damage, DamageKind, ledger_damage};
pub use self::repair::{Repaired, Repairer, Stretch, Walk};
pub use self::thinning::ThinAges;
pub use self::values::{HashedValue, PACK_BYTES_MAX};

#[cfg(test)]
mod tests;
