//! The feed's durable position.
//!
//! The cursor holds the Merkle tree of everything before that position, not just a number, so it
//! fits only the history that it came from.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::parse_hex;
use candor_ledger::time::Micros;
use candor_ledger::tree::{Frontier, NodeHash};
use candor_storage::file::{self, AtomicWrite};
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;

#[derive(Clone, Debug)]
pub(super) struct Cursor {
    pub(super) origin: String,
    /// The tree of all entries that were delivered or skipped.
    pub(super) tree: Frontier,
    /// The time of the last readable entry, which hidden entries borrow.
    pub(super) time: Micros,
    /// The first entry of a gap that ends here and has not been reported yet.
    pub(super) gap_from: Option<Seq>,
    /// The size of the last checkpoint that was delivered.
    pub(super) checkpoint: TreeSize,
    /// The length of the output file after the last delivered line.
    pub(super) file_len: Option<u64>,
}

impl Cursor {
    pub(super) fn at_genesis(origin: &str) -> Self {
        Self {
            origin: origin.to_owned(),
            tree: Frontier::new(),
            time: Micros(0),
            gap_from: None,
            checkpoint: TreeSize(0),
            file_len: None,
        }
    }

    /// Returns the next entry to deliver.
    pub(super) fn next(&self) -> Seq {
        Seq(self.tree.size().0)
    }
}

/// The JSON in a cursor file.
#[derive(Deserialize, Serialize)]
struct StoredCursor {
    version: u32,
    origin: String,
    next: u64,
    frontier: Vec<String>,
    time: String,
    gap_from: Option<u64>,
    checkpoint: u64,
    file_len: Option<u64>,
}

impl StoredCursor {
    fn from_cursor(cursor: &Cursor) -> Self {
        let nodes = cursor.tree.nodes().iter();
        Self {
            version: VERSION,
            origin: cursor.origin.clone(),
            next: cursor.next().0,
            frontier: nodes.map(|node| hex::encode(node.0)).collect(),
            time: cursor.time.to_string(),
            gap_from: cursor.gap_from.map(|seq| seq.0),
            checkpoint: cursor.checkpoint.0,
            file_len: cursor.file_len,
        }
    }

    fn parse(bytes: &[u8]) -> anyhow::Result<Cursor> {
        let stored: Self = serde_json::from_slice(bytes)?;
        let version = stored.version;
        ensure!(
            version == VERSION,
            "it has version {version}, which needs a newer `candor`"
        );

        let nodes = stored
            .frontier
            .iter()
            .map(|hash| parse_hex(hash).map(NodeHash))
            .collect::<Option<_>>()
            .context("invalid hash")?;
        Ok(Cursor {
            origin: stored.origin,
            tree: Frontier::from_nodes(TreeSize(stored.next), nodes)?,
            time: Micros::parse(&stored.time)?,
            gap_from: stored.gap_from.map(Seq),
            checkpoint: TreeSize(stored.checkpoint),
            file_len: stored.file_len,
        })
    }
}

/// A cursor file that only this process uses.
pub(super) struct CursorFile {
    path: PathBuf,
    /// A separate file, because saving replaces the cursor file and would drop a lock on it.
    _lock: File,
}

impl CursorFile {
    pub(super) fn lock(path: &Path) -> anyhow::Result<Self> {
        let name = path.display();
        let cannot_use = || format!("cannot use the cursor `{name}`");
        let path = resolve(path).with_context(cannot_use)?;
        ensure!(
            !path.is_dir(),
            "the cursor `{name}` is a directory: name a file"
        );

        let lock = file::lock(&with_suffix(&path, ".lock")).with_context(cannot_use)?;
        let lock = lock.with_context(|| format!("another feed is using the cursor `{name}`"))?;
        Ok(Self { path, _lock: lock })
    }

    /// Whether `path` is the cursor file or one of its auxiliary files.
    pub(super) fn uses(&self, path: &Path) -> bool {
        let own = ["", ".lock", ".tmp"].map(|suffix| with_suffix(&self.path, suffix));
        resolve(path).is_ok_and(|path| own.contains(&path))
    }

    /// Reads the cursor, if it exists. It must belong to the ledger named `origin`.
    pub(super) fn load(&self, origin: &str) -> anyhow::Result<Option<Cursor>> {
        let name = self.path.display();
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read the cursor `{name}`"))?,
        };

        let cursor = StoredCursor::parse(&bytes).with_context(|| {
            format!(
                "`{name}` is not a valid cursor (restore it, or name a new file and pass --from)"
            )
        })?;
        ensure!(
            cursor.origin == origin,
            "the cursor `{name}` belongs to the ledger `{}`, not `{origin}`: name a new file",
            cursor.origin
        );
        Ok(Some(cursor))
    }

    /// Replaces the file atomically and durably.
    pub(super) fn save(&self, cursor: &Cursor) -> anyhow::Result<()> {
        let text = serde_json::to_string(&StoredCursor::from_cursor(cursor))? + "\n";
        let temporary = with_suffix(&self.path, ".tmp");
        AtomicWrite::new(&self.path)
            .temporary(&temporary)
            .write(text)
            .with_context(|| format!("cannot save the cursor `{}`", self.path.display()))
    }
}

/// Follows symbolic links, so that two names for one cursor share a lock. The file need not exist.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    path.canonicalize().or_else(|error| {
        let name = path.file_name().ok_or(error)?;
        Ok(file::parent(path).canonicalize()?.join(name))
    })
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
