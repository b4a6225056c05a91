//! The running gateway's side of dead letters: it stores, counts, retries and erases them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use candor_client::WaitingRecord;
use candor_ledger::time::Micros;

use crate::dead_letter::{DeadLetter, DeadLetters};
use crate::journal::Journal;
use crate::record::{Origin, PendingBatch};
use crate::sender::Sender;

/// The number of dead letters beyond which no more files are written.
const MAX_FILES: usize = 10_000;

/// The number of dead letters that are retried before the journal has its turn again.
const RETRIES_AT_ONCE: usize = 16;

pub(crate) struct DeadLetterKeeper {
    journal: Arc<Journal>,
    files: DeadLetters,
    known: BTreeMap<String, FileSummary>,
}

/// The cached facts about a dead-letter file, so that it is read only once.
struct FileSummary {
    bytes: u64,
    /// `None` if the file is unreadable.
    record: Option<(WaitingRecord, Micros)>,
    /// The roles that were already erased from it.
    erased: Vec<String>,
}

impl FileSummary {
    fn new(letter: Option<&DeadLetter>, bytes: u64) -> Self {
        let record = letter.and_then(|letter| {
            // This version has the subject and the person, even if the record is invalid.
            let stand_in = letter.to_record().stand_in(2)?;
            Some((
                WaitingRecord::new(&stand_in, letter.since()),
                letter.since(),
            ))
        });
        Self {
            bytes,
            record,
            erased: Vec::new(),
        }
    }
}

impl DeadLetterKeeper {
    pub(crate) fn new(journal: Arc<Journal>) -> Self {
        let files = DeadLetters::of(&journal.folder);
        // It exists only after a crash, and its record is still in the journal.
        let _ = std::fs::remove_file(files.temporary_file());
        let mut keeper = Self {
            journal,
            files,
            known: BTreeMap::new(),
        };
        // The first upkeep reports an error.
        let _ = keeper.scan();
        keeper
    }

    /// Stores a dead letter. A failure loses the file, because it must not stop the recorder.
    pub(crate) fn store(&mut self, letter: &DeadLetter) {
        let id = letter.id();
        let bytes: u64 = self.known.values().map(|known| known.bytes).sum();
        let stored = if self.known.len() >= MAX_FILES || bytes >= self.journal.max_bytes {
            Err(io::Error::other(
                "too many dead letters: retry or drop them with `candor gateway dead-letters`",
            ))
        } else {
            self.write(&id, letter)
        };
        // The reason stays out of the log, because it may quote erasable data.
        match stored {
            Ok(()) => {
                tracing::warn!(%id, "the ledger rejected a record; see `candor gateway dead-letters show`");
            }
            Err(error) => tracing::error!(%id, problem = %error, "failed to store a dead letter"),
        }
    }

    /// Notices the operator's changes. With a sender, also applies erasures and sends retries.
    pub(crate) async fn upkeep(&mut self, sender: Option<&mut Sender>) {
        let mut result = self.scan();
        if let Some(sender) = sender {
            result = result.and(self.erase(sender).await);
            result = result.and(self.retry(sender).await);
        }
        if let Err(error) = result {
            tracing::warn!(problem = %error, "failed to check the dead letters");
        }
    }

    fn write(&mut self, id: &str, letter: &DeadLetter) -> io::Result<()> {
        let bytes = self.files.write(id, letter)?;
        self.known
            .insert(id.to_owned(), FileSummary::new(Some(letter), bytes));
        self.publish_count();
        Ok(())
    }

    fn publish_count(&self) {
        let count = u64::try_from(self.known.len()).unwrap_or(u64::MAX);
        self.journal.dead_letters.store(count, Ordering::Relaxed);
    }

    fn scan(&mut self) -> io::Result<()> {
        let ids: BTreeSet<_> = self.files.ids()?.into_iter().collect();
        self.known.retain(|id, _| ids.contains(id));
        for id in ids {
            if self
                .known
                .get(&id)
                .is_none_or(|known| known.record.is_none())
            {
                let bytes = self
                    .files
                    .file(&id)?
                    .metadata()
                    .map_or(0, |file| file.len());
                let letter = self.files.read(&id).ok();
                self.known
                    .insert(id, FileSummary::new(letter.as_ref(), bytes));
            }
        }
        self.publish_count();
        Ok(())
    }

    async fn erase(&mut self, sender: &mut Sender) -> io::Result<()> {
        let records = self
            .known
            .values()
            .filter_map(|known| known.record.as_ref());
        let Some(oldest) = records.map(|(_, since)| *since).min() else {
            return Ok(());
        };
        let guard = &mut sender.erasures;
        guard.refresh(oldest).await.map_err(io::Error::other)?;
        for (id, known) in &mut self.known {
            let Some((record, _)) = &known.record else {
                continue;
            };
            let roles = guard.erased_roles(record).await.map_err(io::Error::other)?;
            let Some(roles) = roles.filter(|roles| roles.is_empty() || *roles != known.erased)
            else {
                continue;
            };
            if roles.is_empty() {
                self.files.remove(id)?;
                tracing::info!(%id, "deleted a dead letter whose decision or person was erased");
            } else if let Some(rest) = self.files.read(id)?.without(&roles) {
                known.bytes = self.files.write(id, &rest)?;
            }
            known.erased = roles;
        }
        self.scan()
    }

    async fn retry(&mut self, sender: &mut Sender) -> io::Result<()> {
        let queued = self.files.queued();
        for id in queued.ids()?.into_iter().take(RETRIES_AT_ONCE) {
            let letter = match queued.read(&id) {
                Ok(letter) => letter,
                Err(error) => {
                    queued.move_to(&self.files, &id)?;
                    return Err(error);
                }
            };
            let batch = PendingBatch {
                number: 0,
                origin: Origin::Retry,
                since: letter.since(),
                schema: None,
                records: vec![letter.to_record()],
            };
            let round = sender.send(&[batch], true).await;
            if let Some(error) = round.error {
                return Err(io::Error::other(error));
            }
            if let Some(again) = round.dead_letters.first() {
                sender.clear_cache();
                self.write(&id, again)?;
                tracing::warn!(%id, "the ledger rejected a dead letter again");
            } else {
                tracing::info!(%id, "a dead letter is now in the ledger");
            }
            queued.remove(&id)?;
        }
        Ok(())
    }
}
