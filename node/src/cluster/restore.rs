//! Builds a new data directory from a ledger stored elsewhere, such as in a backup.
//!
//! The directory contains the ledger and the outputs, but no Raft log. Its node becomes the first
//! member of a new cluster (see `src/force_new_cluster.rs`).

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::TreeSize;
use candor_ledger::note::Note;

use crate::cluster::continuation::Continuation;
use crate::cluster::genesis::{GenesisRefused, StoredGenesis, recorded};
use crate::cluster::redo::Redo;
use crate::data::position::LogPos;
use crate::data::store::{
    Compression, HashedValue, Ledger, MarkerWriter, StoreError, make_compact,
};
use crate::env::{Disk, Env, MODE_PUBLIC};

/// The marker file of a restore in progress. It remains if the restore is interrupted.
const IN_PROGRESS_FILE: &str = "restoring";
/// The marker file of a finished restore. It remains until single-node recovery has run.
const RESTORED_FILE: &str = "restored";
/// Marks the node of a drill, which may share its archive with the real ledger.
pub(super) const DRILL_FILE: &str = "drill";

/// The restored ledger's position in a Raft log that no node has. Nodes that join later cannot
/// start before it, so they fetch the ledger as a snapshot.
const RESTORED_POSITION: LogPos = LogPos {
    term: 1,
    leader: 0,
    index: 1,
};

/// The names that may already exist in the target directory.
const ALLOWED_NAMES: [&str; 2] = ["keys", "lock"];

/// The names that a restore writes there.
const WRITTEN_NAMES: [&str; 12] = [
    "compact",
    "continuation.json",
    DRILL_FILE,
    "expired",
    "genesis.json",
    "ledger",
    "marker.0",
    "marker.1",
    "redo.json",
    IN_PROGRESS_FILE,
    "values",
    "values-erasing",
];

/// The reason why a restore failed. The partly written directory is unusable.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The target directory is not empty.
    #[error("the data directory is not empty: it contains `{0}`")]
    NotEmpty(String),
    /// The disk failed, or another process has locked the directory.
    #[error("cannot use the data directory: {0}")]
    Folder(#[from] std::io::Error),
    /// The ledger's files cannot be written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The ledger's first entry is not a usable genesis.
    #[error(transparent)]
    Genesis(#[from] GenesisRefused),
    /// A note is not a valid checkpoint.
    #[error("cannot parse a checkpoint")]
    NoCheckpoint,
}

/// A restore in progress. The caller is responsible for verifying the data that it adds.
pub struct Restore<E: Env> {
    env: E,
    ledger: Ledger<E::Disk>,
    markers: MarkerWriter<E::Disk>,
    sealed: TreeSize,
    _lock: <E::Disk as Disk>::Lock,
}

impl<E: Env> Restore<E> {
    /// Starts a restore in a directory that is empty apart from the log keys, or that holds what
    /// an unfinished restore wrote.
    ///
    /// # Errors
    /// [`RestoreError`], as for all methods of this type.
    pub fn begin(env: E) -> Result<Self, RestoreError> {
        let disk = env.disk();
        let lock = disk.lock("lock")?;
        let is_retry = disk.stat(IN_PROGRESS_FILE)?.is_some();
        let mut leftovers = disk.list("")?;
        leftovers.retain(|entry| {
            !ALLOWED_NAMES.contains(&entry.name.as_str()) && entry.name != IN_PROGRESS_FILE
        });

        // Whatever the operator has put here since may be the last copy of the ledger.
        for entry in &leftovers {
            if !is_retry || !is_written_by_restore(&entry.name) {
                return Err(RestoreError::NotEmpty(entry.name.clone()));
            }
        }

        for entry in leftovers {
            if entry.is_dir {
                disk.remove_dir_all(&entry.name)?;
            } else {
                disk.remove_file(&entry.name)?;
            }
        }

        disk.write_durable(IN_PROGRESS_FILE, b"", MODE_PUBLIC)?;
        make_compact(disk)?;
        let mut opened = Ledger::open(disk.clone())?;
        opened.ledger.begin_import();
        Ok(Self {
            ledger: opened.ledger,
            markers: opened.markers,
            sealed: TreeSize(0),
            env,
            _lock: lock,
        })
    }

    /// Appends entries or their stubs, each without its LF.
    pub fn entries(&mut self, lines: &[&[u8]]) -> Result<(), RestoreError> {
        self.ledger.append(lines)?;
        self.save()
    }

    /// Stores checkpoints of entries that have already been added, in ascending order of size.
    pub fn checkpoints(&mut self, notes: &[Vec<u8>]) -> Result<(), RestoreError> {
        for note in notes {
            let text = std::str::from_utf8(note).map_err(|_| RestoreError::NoCheckpoint)?;
            let parsed = Note::parse(note).map_err(|_| RestoreError::NoCheckpoint)?;
            let checkpoint =
                Checkpoint::parse(&parsed.text).map_err(|_| RestoreError::NoCheckpoint)?;
            self.ledger.put_checkpoint(&checkpoint, text)?;
            self.sealed = checkpoint.size;
        }
        self.save()
    }

    /// Stores a tenant's output.
    pub fn value(&mut self, tenant: &str, value: &[u8]) -> Result<(), RestoreError> {
        self.ledger.put_value(tenant, HashedValue::of(value))?;
        Ok(())
    }

    /// Makes everything added so far durable. Call it at least once per backup file, which bounds
    /// the number of open files.
    pub fn save(&mut self) -> Result<(), RestoreError> {
        let draft = self
            .ledger
            .draft_marker(Some(RESTORED_POSITION), None, self.sealed);
        self.markers.write(draft)?;
        Ok(Compression::run_all(&self.ledger.reader())?)
    }

    /// Stores the operations that the node must repeat before it serves requests.
    pub fn redo(&self, redo: &Redo) -> Result<(), RestoreError> {
        Ok(redo.store(self.env.disk())?)
    }

    /// Stores what the node must record about the entries that other copies added.
    pub fn continuation(&self, continuation: &Continuation) -> Result<(), RestoreError> {
        if continuation.is_drill {
            self.env
                .disk()
                .write_durable(DRILL_FILE, b"", MODE_PUBLIC)?;
        }
        Ok(continuation.store(self.env.disk())?)
    }

    /// Marks the restore as complete. It fails if a stub has no removal among the entries.
    pub fn finish(mut self) -> Result<(), RestoreError> {
        self.ledger.finish_import()?;
        self.save()?;
        // Write the second marker slot too, because it still holds an earlier position.
        self.markers.rewrite()?;
        StoredGenesis::load(&self.env, recorded(&self.ledger.reader()).as_ref())?;
        self.env.disk().rename(IN_PROGRESS_FILE, RESTORED_FILE)?;
        Ok(self.env.disk().sync_dir("")?)
    }
}

fn is_written_by_restore(name: &str) -> bool {
    let name = name.strip_suffix(".tmp").unwrap_or(name);
    WRITTEN_NAMES.contains(&name) || name.starts_with(candor_storage::file::SCRATCH_PREFIX)
}

/// The reason why a node cannot start from a restored directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnfinishedRestore {
    /// The restore did not finish.
    #[error("the data directory holds an incomplete restore: restore again")]
    HalfMade,
    /// The restore finished, but single-node recovery has not run.
    #[error(
        "the data directory was restored and belongs to no cluster yet: run `candor ops node \
         recover`"
    )]
    Restored,
}

impl UnfinishedRestore {
    /// Detects a restored directory that is not ready to start.
    pub(crate) fn find<D: Disk>(disk: &D) -> std::io::Result<Option<Self>> {
        if disk.stat(IN_PROGRESS_FILE)?.is_some() {
            return Ok(Some(Self::HalfMade));
        }
        Ok(disk.stat(RESTORED_FILE)?.map(|_| Self::Restored))
    }

    /// Marks a restored directory as ready to start.
    pub(crate) fn end<D: Disk>(disk: &D) -> std::io::Result<()> {
        match disk.stat(RESTORED_FILE)? {
            Some(_) => disk
                .remove_file(RESTORED_FILE)
                .and_then(|()| disk.sync_dir("")),
            None => Ok(()),
        }
    }
}
