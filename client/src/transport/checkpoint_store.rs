//! The newest verified checkpoint, and the chain of those before it.
//!
//! A client believes one history. Each checkpoint it accepts is proved consistent with the newest
//! one it has accepted before, so that a log that was rolled back, or forked for this client, is
//! found out. What is remembered never moves back; on disk, it holds across runs.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::TreeSize;
use candor_ledger::note::Note;
use candor_ledger::text;
use candor_ledger::time::Micros;
use candor_ledger::tree::NodeHash;

use crate::atomic_file;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::Unproven;
use crate::transport::trust::Trust;

/// Checkpoints kept in memory: answers to requests that were under way together lie under a few
/// neighbouring ones. Each is 31 KiB: 2 MiB.
const RECENT_MAX: usize = 64;

/// Least time between two writes of the file: one of 31 KiB with its fsync.
const WRITE_INTERVAL_US: u64 = 1_000_000;

/// What is remembered.
pub(crate) struct Memory {
    file: Option<PathBuf>,
    /// Size and root of the remembered checkpoint when other members signed it than the policy names:
    /// it proves nothing any more, but the log must continue it.
    former: Option<(TreeSize, NodeHash)>,
    /// Held for moments, never across a wait.
    remembered: Mutex<Remembered>,
    /// Held by the call that proves a new checkpoint against the newest: meanwhile none may take its
    /// place.
    pub(crate) advance: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Remembered {
    /// By size; all proved consistent with each other. The last is the newest.
    recent: BTreeMap<TreeSize, Arc<VerifiedCheckpoint>>,
    /// Size in the file, and when it was written.
    written: Option<(TreeSize, Micros)>,
}

impl Memory {
    /// Reads the file, when there is one.
    ///
    /// # Errors
    /// [`Error::Memory`] when the file cannot be read, or the policy does not accept what it says.
    pub(crate) fn open(file: Option<PathBuf>, trust: &Trust) -> Result<Self, Error> {
        let (mut found, mut former) = (Remembered::default(), None);
        if let Some(path) = &file
            && let Some(note) = read(path)?
        {
            match trust.accept_own(note.as_bytes()) {
                Ok(checkpoint) => {
                    let size = checkpoint.size();
                    found.recent.insert(size, Arc::new(checkpoint));
                    found.written = Some((size, Micros(0)));
                }
                Err(Unproven::Quorum(_)) => former = head_of(note.as_bytes()),
                Err(problem) => return Err(unusable(path, problem)),
            }
        }
        Ok(Self {
            file,
            former,
            remembered: Mutex::new(found),
            advance: tokio::sync::Mutex::new(()),
        })
    }

    /// What the log must continue although nobody vouches for it any more.
    pub(crate) fn former(&self) -> Option<(TreeSize, NodeHash)> {
        self.former
    }

    /// The newest checkpoint accepted so far.
    pub(crate) fn newest(&self) -> Option<Arc<VerifiedCheckpoint>> {
        self.lock().recent.values().next_back().cloned()
    }

    /// The accepted checkpoint with this very text, whatever follows it in the note.
    pub(crate) fn accepted(&self, size: TreeSize, note: &[u8]) -> Option<Arc<VerifiedCheckpoint>> {
        let remembered = self.lock();
        let held = remembered.recent.get(&size)?;
        let signatures = note.strip_prefix(held.note().text.as_bytes())?;
        signatures.starts_with(b"\n").then(|| Arc::clone(held))
    }

    /// A remembered checkpoint that contradicts this one, and why.
    pub(crate) fn contradiction(
        &self,
        checkpoint: &VerifiedCheckpoint,
    ) -> Option<(Arc<VerifiedCheckpoint>, String)> {
        let remembered = self.lock();
        remembered.recent.values().find_map(|held| {
            let why = held.contradicts(checkpoint)?;
            Some((Arc::clone(held), why))
        })
    }

    /// Takes in a checkpoint that was proved consistent with the newest.
    ///
    /// # Errors
    /// [`Error::Memory`] when the file cannot be written.
    pub(crate) fn admit(
        &self,
        checkpoint: &Arc<VerifiedCheckpoint>,
        now: Micros,
    ) -> Result<(), Error> {
        let mut remembered = self.lock();
        let recent = &mut remembered.recent;
        recent.insert(checkpoint.size(), Arc::clone(checkpoint));
        while recent.len() > RECENT_MAX {
            recent.pop_first();
        }
        let due = remembered
            .written
            .is_none_or(|(_, at)| at.0.saturating_add(WRITE_INTERVAL_US) <= now.0);
        if due {
            self.write(&mut remembered, now)
        } else {
            Ok(())
        }
    }

    /// Writes the newest to the file, unless it is there.
    pub(crate) fn flush(&self, now: Micros) -> Result<(), Error> {
        self.write(&mut self.lock(), now)
    }

    fn write(&self, remembered: &mut Remembered, now: Micros) -> Result<(), Error> {
        let (Some(path), Some(newest)) = (&self.file, remembered.recent.values().next_back())
        else {
            return Ok(());
        };
        if remembered
            .written
            .is_some_and(|(size, _)| size >= newest.size())
        {
            return Ok(());
        }
        atomic_file::replace(path, newest.note().encode().as_bytes())
            .map_err(|error| unusable(path, error))?;
        remembered.written = Some((newest.size(), now));
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Remembered> {
        self.remembered
            .lock()
            .expect("invariant: nothing panics while holding it")
    }
}

fn head_of(note: &[u8]) -> Option<(TreeSize, NodeHash)> {
    let note = Note::parse(note).ok()?;
    let checkpoint = Checkpoint::parse(&note.text).ok()?;
    Some((checkpoint.size, checkpoint.root))
}

/// An editor may have saved the file again. No line of a checkpoint ends with a blank, so without those
/// it is the signed text, or its signatures fail.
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

#[expect(clippy::needless_pass_by_value, reason = "takes what callers have")]
fn unusable(path: &Path, problem: impl ToString) -> Error {
    Error::Memory {
        path: path.to_owned(),
        problem: problem.to_string(),
    }
}
