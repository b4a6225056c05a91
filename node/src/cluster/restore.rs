//! A node's folder made anew of a ledger that lies elsewhere, such as a backup.
//!
//! It holds ledger and outputs, and no Raft log: the node becomes the first of a cluster that begins
//! with it (`src/alone.rs`).

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::TreeSize;
use candor_ledger::note::Note;

use crate::cluster::genesis::{GenesisRefused, StoredGenesis, recorded};
use crate::cluster::redo::Redo;
use crate::data::position::LogPos;
use crate::data::store::{HashedValue, Ledger, MarkerWriter, StoreError};
use crate::env::{Disk, Env, MODE_PUBLIC};

/// There while a folder is being made, and for good in one that was left half made.
const HALF_MADE: &str = "restoring";
/// There from then on until the node was told to go on alone.
const MADE: &str = "restored";

/// Where the ledger stands in a Raft log that nobody has. Later nodes cannot begin before it, so they
/// fetch the ledger.
const AT: LogPos = LogPos {
    term: 1,
    leader: 0,
    index: 1,
};

/// Folder entries that may be there before.
const WELCOME: [&str; 2] = ["keys", "lock"];

/// Why a folder is not made; what was written of it is of no use.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// It holds something.
    #[error("the folder is not empty: it holds `{0}`")]
    NotEmpty(String),
    /// The disk failed, or another process uses the folder.
    #[error("the node's folder: {0}")]
    Folder(#[from] std::io::Error),
    /// The ledger's files.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The ledger's first entry.
    #[error(transparent)]
    Genesis(#[from] GenesisRefused),
    /// A note that is none.
    #[error("a checkpoint cannot be read")]
    NoCheckpoint,
}

/// A folder that is being made. The caller checks what it brings.
pub struct Restore<E: Env> {
    env: E,
    ledger: Ledger<E::Disk>,
    markers: MarkerWriter<E::Disk>,
    sealed: TreeSize,
    _lock: <E::Disk as Disk>::Lock,
}

impl<E: Env> Restore<E> {
    /// Begins in an empty folder; the log's keys may lie there.
    ///
    /// # Errors
    /// [`RestoreError`]; so with all methods here.
    pub fn begin(env: E) -> Result<Self, RestoreError> {
        let disk = env.disk();
        let lock = disk.lock("lock")?;
        let found = disk.list("")?.into_iter().map(|entry| entry.name);
        let mut strangers = found.filter(|name| !WELCOME.contains(&name.as_str()));
        if let Some(name) = strangers.next() {
            return Err(RestoreError::NotEmpty(name));
        }
        disk.write_durable(HALF_MADE, b"", MODE_PUBLIC)?;
        let opened = Ledger::open(disk.clone())?;
        Ok(Self {
            ledger: opened.ledger,
            markers: opened.markers,
            sealed: TreeSize(0),
            env,
            _lock: lock,
        })
    }

    /// Appends entries, each without its LF.
    pub fn entries(&mut self, lines: &[&[u8]]) -> Result<(), RestoreError> {
        self.ledger.append(lines)?;
        self.save()
    }

    /// Keeps checkpoints, by ascending size, of entries that are there.
    pub fn checkpoints(&mut self, notes: &[Vec<u8>]) -> Result<(), RestoreError> {
        for note in notes {
            let text = std::str::from_utf8(note).map_err(|_| RestoreError::NoCheckpoint)?;
            let parsed = Note::parse(note).map_err(|_| RestoreError::NoCheckpoint)?;
            let checkpoint = Checkpoint::parse(&parsed.text);
            let checkpoint = checkpoint.map_err(|_| RestoreError::NoCheckpoint)?;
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

    /// Makes what is there durable. Between two calls no more comes than a file of a backup holds, which
    /// bounds the files held open.
    pub fn save(&mut self) -> Result<(), RestoreError> {
        let draft = self.ledger.draft_marker(Some(AT), None, self.sealed);
        self.markers.write(draft)?;
        Ok(())
    }

    /// Leaves what the node must do before it serves.
    pub fn redo(&self, redo: &Redo) -> Result<(), RestoreError> {
        Ok(redo.store(self.env.disk())?)
    }

    /// The folder is whole.
    pub fn finish(mut self) -> Result<(), RestoreError> {
        self.save()?;
        // Both slots: the older one has less.
        self.markers.again()?;
        StoredGenesis::load(&self.env, recorded(&self.ledger.reader()).as_ref())?;
        self.env.disk().rename(HALF_MADE, MADE)?;
        Ok(self.env.disk().sync_dir("")?)
    }
}

/// Why a folder cannot be started from as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotBegun {
    /// The restore did not end.
    #[error("the folder was left half made by a restore: delete it, and restore again")]
    HalfMade,
    /// It did.
    #[error("the folder was restored, and belongs to no cluster yet: see `candor node recover`")]
    Restored,
}

impl NotBegun {
    /// What a folder is, if it was restored and not begun with.
    pub(crate) fn find<D: Disk>(disk: &D) -> std::io::Result<Option<Self>> {
        if disk.stat(HALF_MADE)?.is_some() {
            return Ok(Some(Self::HalfMade));
        }
        Ok(disk.stat(MADE)?.map(|_| Self::Restored))
    }

    /// The folder is a node's from here on.
    pub(crate) fn end<D: Disk>(disk: &D) -> std::io::Result<()> {
        match disk.stat(MADE)? {
            Some(_) => disk.remove_file(MADE).and_then(|()| disk.sync_dir("")),
            None => Ok(()),
        }
    }
}
