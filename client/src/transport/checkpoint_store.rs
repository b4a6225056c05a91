//! Stores the latest verified checkpoint and its recent predecessors.
//!
//! A client accepts only one history. Each new checkpoint is proved consistent with the latest one
//! accepted before, which detects a log that was rolled back or forked for this client. The stored
//! checkpoint never moves back, and the file preserves it across runs.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::TreeSize;
use candor_ledger::internal::recovery::abandoned_from;
use candor_ledger::note::Note;
use candor_ledger::text;
use candor_ledger::time::Micros;
use candor_ledger::tree::NodeHash;
use candor_runtime::locked;

use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::Unproven;
use crate::transport::trust::TrustStore;

/// Checkpoints held in memory, because concurrent responses refer to a few neighbouring ones. At 31
/// KiB each, they take 2 MiB.
const RECENT_MAX: usize = 64;

/// Minimum interval between writes of the file, each of which costs 31 KiB and an fsync.
const WRITE_INTERVAL_US: u64 = 1_000_000;

/// The checkpoints that a client has verified.
pub(crate) struct CheckpointStore {
    file: Option<PathBuf>,
    /// Size and root of the checkpoint in the file, if its signers are not those in the trust
    /// policy. It no longer proves anything, but the log must still extend it.
    former: Option<(TreeSize, NodeHash)>,
    /// Locked only briefly, never across an await.
    state: Mutex<StoreState>,
    /// Held while a call verifies a new checkpoint against the latest, so that the latest cannot
    /// change meanwhile.
    pub(crate) advance: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct StoreState {
    /// Mutually consistent checkpoints by size. The last is the latest.
    recent: BTreeMap<TreeSize, Arc<VerifiedCheckpoint>>,
    /// The size in the file, and the time when it was written.
    written: Option<(TreeSize, Micros)>,
}

impl CheckpointStore {
    /// Loads the checkpoint file, if there is one.
    ///
    /// # Errors
    /// [`Error::Memory`] if the file is unreadable or the trust policy rejects it.
    pub(crate) fn open(file: Option<PathBuf>, trust: &TrustStore) -> Result<Self, Error> {
        let mut state = StoreState::default();
        let mut former = None;
        if let Some(path) = &file
            && let Some(note) = read(path)?
            && !set_aside_if_lost(path, &note, trust)
        {
            match trust.accept_saved(note.as_bytes()) {
                Ok(checkpoint) => {
                    let size = checkpoint.size();
                    state.recent.insert(size, Arc::new(checkpoint));
                    state.written = Some((size, Micros(0)));
                }
                Err(Unproven::Quorum(_)) => former = parse_tree_head(note.as_bytes()),
                // The policy that was followed to these keys is gone, and is fetched again.
                Err(_) if trust.names_unknown_keys(note.as_bytes()) => {
                    former = parse_tree_head(note.as_bytes());
                }
                Err(problem) => return Err(unusable(path, problem)),
            }
        }

        Ok(Self {
            file,
            former,
            state: Mutex::new(state),
            advance: tokio::sync::Mutex::new(()),
        })
    }

    /// The tree head that the log must extend, although the trust policy no longer accepts its
    /// signers.
    pub(crate) fn former(&self) -> Option<(TreeSize, NodeHash)> {
        self.former
    }

    /// The latest checkpoint accepted so far.
    pub(crate) fn newest(&self) -> Option<Arc<VerifiedCheckpoint>> {
        self.lock().recent.values().next_back().cloned()
    }

    /// Returns the accepted checkpoint with exactly this text, regardless of the note's signatures.
    pub(crate) fn accepted(&self, size: TreeSize, note: &[u8]) -> Option<Arc<VerifiedCheckpoint>> {
        let state = self.lock();
        let stored = state.recent.get(&size)?;
        let signatures = note.strip_prefix(stored.note().text.as_bytes())?;
        signatures.starts_with(b"\n").then(|| Arc::clone(stored))
    }

    /// Finds a stored checkpoint that contradicts this one, with the explanation.
    pub(crate) fn contradiction(
        &self,
        checkpoint: &VerifiedCheckpoint,
    ) -> Option<(Arc<VerifiedCheckpoint>, String)> {
        let state = self.lock();
        state.recent.values().find_map(|stored| {
            let explanation = stored.contradicts(checkpoint)?;
            Some((Arc::clone(stored), explanation))
        })
    }

    /// Stores a checkpoint that was proved consistent with the latest.
    ///
    /// # Errors
    /// [`Error::Memory`] when the file cannot be written.
    pub(crate) fn admit(
        &self,
        checkpoint: &Arc<VerifiedCheckpoint>,
        now: Micros,
    ) -> Result<(), Error> {
        let mut state = self.lock();
        let recent = &mut state.recent;
        recent.insert(checkpoint.size(), Arc::clone(checkpoint));
        while recent.len() > RECENT_MAX {
            recent.pop_first();
        }

        let is_due = state
            .written
            .is_none_or(|(_, time)| time.0.saturating_add(WRITE_INTERVAL_US) <= now.0);
        if is_due {
            self.write(&mut state, now)
        } else {
            Ok(())
        }
    }

    /// Writes the latest checkpoint to the file, unless it is already there.
    pub(crate) fn flush(&self, now: Micros) -> Result<(), Error> {
        self.write(&mut self.lock(), now)
    }

    fn write(&self, state: &mut StoreState, now: Micros) -> Result<(), Error> {
        let (Some(path), Some(newest)) = (&self.file, state.recent.values().next_back()) else {
            return Ok(());
        };
        if state.written.is_some_and(|(size, _)| size >= newest.size()) {
            return Ok(());
        }

        candor_storage::file::replace(path, newest.note().encode().as_bytes())
            .map_err(|error| unusable(path, error))?;
        state.written = Some((newest.size(), now));
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, StoreState> {
        locked(&self.state)
    }
}

/// Renames a checkpoint that covers entries which a recovery lost, if the configured policy has
/// accepted that recovery. The file proves that they existed. Returns whether it is such a one.
fn set_aside_if_lost(path: &Path, note: &str, trust: &TrustStore) -> bool {
    let policy = &trust.configured;
    // Without `former` lines, no signature needs checking.
    if policy.former_at(TreeSize(0)).is_none() {
        return false;
    }
    let note = Note::parse(note.as_bytes()).ok();
    let Some(size) = note.and_then(|note| abandoned_from(policy, &note)) else {
        return false;
    };

    let mut kept = path.as_os_str().to_owned();
    kept.push(format!(".lost-after-{size}"));
    // If this fails, the next checkpoint replaces the file.
    drop(fs::rename(path, &kept));
    let file = kept.display();
    tracing::warn!(%file, "the trust policy accepts that the entries from {size} on were lost");
    true
}

fn parse_tree_head(note: &[u8]) -> Option<(TreeSize, NodeHash)> {
    let note = Note::parse(note).ok()?;
    let checkpoint = Checkpoint::parse(&note.text).ok()?;
    Some((checkpoint.size, checkpoint.root))
}

/// Reads the file, tolerating changes by an editor. No checkpoint line ends in whitespace, so the
/// trimmed text is either the signed text or fails verification.
fn read(path: &Path) -> Result<Option<String>, Error> {
    match fs::read(path) {
        Ok(bytes) => match text::read(&bytes) {
            Ok(note) => Ok(Some(note)),
            Err(error) => Err(unusable(path, error)),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unusable(path, error)),
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "accepts both values and references"
)]
fn unusable(path: &Path, problem: impl ToString) -> Error {
    Error::Memory {
        path: path.to_owned(),
        problem: problem.to_string(),
    }
}
