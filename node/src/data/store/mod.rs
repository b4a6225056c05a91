//! The ledger store: the ledger's files, the values beside them, and the marker that records how
//! much of both is durable.
//!
//! ```text
//! ledger/entries/000000000000.jsonl      entries, one per line         (entries.rs)
//! ledger/entries/000000000000.offsets    end offset of each line
//! ledger/entries/000000000000.jsonl.gz   in place of both, once closed (compressed/)
//! ledger/archived/000000000000-….index   in place of an archived file  (archive/)
//! ledger/tree/00-000000000000            complete nodes of one level   (tree.rs)
//! ledger/checkpoints/0000000000000042    signed notes                  (checkpoints.rs)
//! values/<tenant>/00000000.pack          values of one tenant          (values/frame.rs)
//! values/<tenant>/….index                where each value is           (values/run.rs)
//! values-keys/<tenant>/00000000-…        in place of an archived pack  (values/key_table.rs)
//! values-erasing                         the erasure in progress       (values/erasure.rs)
//! expired/000000000042                   the positions of an expiry    (expiry/)
//! compact                                selects the smaller files     (format.rs)
//! marker.0, marker.1                     the durable state             (marker.rs)
//! repair                                 the repair in progress        (redo.rs)
//! ```
//!
//! Three handles share one ledger. [`Ledger`] is the writer, owned by apply. [`LedgerReader`] reads
//! completed appends, from any number of tasks. [`MarkerWriter`] makes a [`MarkerDraft`] durable
//! while apply continues: all files are append-only, so syncing more than the draft covers is
//! harmless.
//!
//! Nothing is durable until a marker that covers it has been written. Startup truncates everything
//! to the marker and replays the Raft log from there; the same commands produce the same bytes. The
//! files under `ledger/` depend only on the entries and the retained checkpoints, so nodes with
//! equal markers have equal directories, once they have compressed and archived the same files,
//! and apart from the padding of stubs.
//!
//! Calls are blocking but short, because appends and reads use the page cache. Only
//! [`MarkerWriter::write`], erasures and expiries wait for the device.

mod archive;
mod archived;
mod checkpoint_index;
mod checkpoints;
mod compaction;
mod compressed;
mod compression;
mod diagnose;
mod dirty;
mod entries;
mod error;
mod expired;
mod expiry;
mod files;
mod format;
pub(crate) mod framed;
mod install;
mod key_history;
mod ledger;
mod lengths;
mod marker;
mod marker_writer;
mod names;
mod open_files;
mod pause;
mod read_only;
mod reader;
mod recover;
mod redo;
mod registry;
mod repair;
mod tails;
mod thinning;
mod tiles;
mod tree;
mod truncate;
mod value_cache;
mod value_mover;
mod value_reader;
mod value_sweep;
mod values;

pub(crate) use self::archive::adoption::AdoptedFile;
pub(crate) use self::archive::mover::Mover;
pub use self::archived::index::reencode_archive_index;
pub(crate) use self::checkpoint_index::RetainedCheckpoints;
pub use self::checkpoint_index::{CheckpointIndex, CheckpointMeta};
pub(crate) use self::compaction::PackCompactor;
pub(crate) use self::compression::Compression;
pub use self::entries::ENTRIES_PER_FILE;
pub(crate) use self::entries::ENTRY_BYTES_MAX;
pub use self::error::{ArchiveError, StoreError};
pub(crate) use self::expired::{ExpiryTraces, PendingFile, has_expiries};
pub(crate) use self::files::ERASED;
pub use self::files::Layout;
pub(crate) use self::format::make_compact;
pub use self::install::{InstallError, InstallTarget};
pub(crate) use self::key_history::NamedKeySet;
pub use self::ledger::Ledger;
pub use self::marker::Marker;
pub use self::marker_writer::{MarkerDraft, MarkerWriter};
pub use self::read_only::ReadOnlyStore;
pub use self::reader::{LedgerReader, Tip};
pub use self::recover::OpenedLedger;
pub(crate) use self::registry::ledger_damage;
pub use self::registry::{Damage, DamageKind};
pub use self::repair::{Chunk, Mismatch, Repairer, ScanCursor};
pub(crate) use self::thinning::ThinningAges;
pub(crate) use self::tree::leaves_of;
pub(crate) use self::value_mover::ValueMover;
pub(crate) use self::value_reader::none_if_damaged;
pub(crate) use self::value_sweep::{ArchivedMarks, HashStart};
pub(crate) use self::values::HashedValue;
pub(crate) use self::values::{ArchivedPack, LocalPack, SparsePack};

#[cfg(test)]
mod tests;
