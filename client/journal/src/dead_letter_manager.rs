//! The running gateway's side of dead letters: it stores, counts, retries and erases them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use candor_client::WaitingRecord;
use candor_client::internal::ErasureGuardExt as _;
use candor_ledger::time::Micros;
use candor_runtime::Backoff;
use candor_storage::file::sync_parent;
use tokio::time::Instant;

use crate::dead_letter::{DeadLetter, DeadLetters};
use crate::disk::has_room;
use crate::file::byte_count;
use crate::journal::{Journal, preserve_damaged_lines};
use crate::journaled::{Origin, PendingBatch};
use crate::record::StandIn;
use crate::sender::Sender;
use crate::{held, segment};

/// The number of dead letters beyond which no more files are written.
const MAX_FILES: usize = 10_000;

/// The number of dead letters that are retried before the journal has its turn again.
const RETRIES_AT_ONCE: usize = 16;

/// The dead letters whose cases are checked for retention at once, and the least pause after that.
const CHECKS_AT_ONCE: usize = 16;
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The pauses between attempts at a held segment, while the disk seems to have room for it.
const HELD_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

/// The pause while the disk has no room. Such an attempt only applies erasures.
const HELD_ERASURE_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) struct DeadLetterManager {
    journal: Arc<Journal>,
    files: DeadLetters,
    /// The stored dead letters, by ID.
    summaries: BTreeMap<String, FileSummary>,
    held: BTreeMap<PathBuf, HeldSegment>,
}

/// The state of a segment that has the only copy of some dead letters.
struct HeldSegment {
    /// The size of each one's file, as far as it is known.
    sizes: Vec<u64>,
    /// The time of the last attempt, and the pause after it.
    last_attempt: Option<(Instant, Duration)>,
    backoff: Backoff,
}

impl HeldSegment {
    fn is_due(&self, folder: &Path) -> bool {
        let Some((time, pause)) = self.last_attempt else {
            return true;
        };

        let smallest = self.sizes.iter().copied().min().unwrap_or(0);
        time.elapsed() >= HELD_ERASURE_INTERVAL
            || (time.elapsed() >= pause && has_room(folder, smallest))
    }
}

/// The cached facts about a dead-letter file, so that it is read only once.
struct FileSummary {
    bytes: u64,
    /// The record, and the time from which erasures cover it. `None` if the file is unreadable.
    record: Option<(WaitingRecord, Micros)>,
    /// The roles that were already erased from it.
    erased: Vec<String>,
    /// Whether it has lost all contents.
    is_erased: bool,
    /// When to ask next whether retention has reached its case.
    next_check: Instant,
}

impl FileSummary {
    fn new(letter: Option<&DeadLetter>, bytes: u64) -> Self {
        let record = letter.map(|letter| {
            // This version has the subject and all persons, even if the record is invalid.
            let stand_in = letter.to_record().stand_in(StandIn::WithoutContents);
            (
                WaitingRecord::new(&stand_in, letter.since()),
                letter.since(),
            )
        });
        Self {
            bytes,
            record,
            erased: Vec::new(),
            is_erased: letter.is_some_and(DeadLetter::is_erased),
            next_check: Instant::now(),
        }
    }

    /// Removes the contents with these roles from the file, or all if there are none.
    fn erase(&mut self, files: &DeadLetters, id: &str, roles: Vec<String>) -> io::Result<()> {
        let rest = files.read(id)?.without(&roles);
        match files.write(id, &rest) {
            // The erasure must not wait for room on the disk.
            Err(_) if roles.is_empty() => files.remove(id)?,
            written => self.bytes = written?,
        }

        tracing::info!(%id, "erased contents of a dead letter");
        self.is_erased = roles.is_empty();
        self.erased = roles;
        Ok(())
    }
}

impl DeadLetterManager {
    pub(crate) fn new(journal: Arc<Journal>) -> Self {
        let files = DeadLetters::of(&journal.folder);
        // It exists only after a crash, and its record is still in the journal.
        let _ = std::fs::remove_file(files.temporary_file());
        let mut manager = Self {
            journal,
            files,
            summaries: BTreeMap::new(),
            held: BTreeMap::new(),
        };

        // The first maintenance reports an error.
        let _ = manager.scan();
        manager
    }

    /// Stores a dead letter. After an error, the caller must keep the record.
    pub(crate) fn store(&mut self, letter: &DeadLetter) -> io::Result<()> {
        let sizes = self.sizes();
        if sizes.clone().count() >= MAX_FILES || sizes.sum::<u64>() >= self.journal.max_bytes {
            tracing::error!(id = %letter.id(), "dropped a dead letter, because there are too many: retry or drop them with `candor gateway dead-letters`");
            return Ok(());
        }
        self.store_without_limit(letter)
    }

    fn store_without_limit(&mut self, letter: &DeadLetter) -> io::Result<()> {
        let id = letter.id();
        // The reason stays out of the log, because it may quote erasable data.
        if let Err(error) = self.write(&id, letter) {
            tracing::error!(%id, problem = %error, "failed to store a dead letter; it stays in the journal's directory until the disk takes it");
            return Err(error);
        }
        tracing::warn!(%id, "the ledger rejected a record; see `candor gateway dead-letters show`");
        Ok(())
    }

    /// Notices the operator's changes. With a sender, also applies erasures and sends retries.
    /// Returns `false` if some of that is left to do.
    pub(crate) async fn maintain(&mut self, sender: Option<&mut Sender>) -> bool {
        // Every step runs even if an earlier one failed. The first error is reported.
        let mut result = self.scan();
        if let Some(sender) = sender {
            result = result.and(self.apply_erasures(sender).await);
            result = result.and(sender.delete_damaged(&self.journal.folder).await);
            result = result.and(self.retry_queued(sender).await);
            result = result.and(self.store_held(sender).await);
        }

        if let Err(error) = &result {
            tracing::warn!(problem = %error, "failed to check the dead letters");
        }
        result.is_ok() && self.held.is_empty()
    }

    fn write(&mut self, id: &str, letter: &DeadLetter) -> io::Result<()> {
        let bytes = self.files.write(id, letter)?;
        self.summaries
            .insert(id.to_owned(), FileSummary::new(Some(letter), bytes));
        self.publish_count();
        Ok(())
    }

    /// Returns the size of each dead letter, whether it is stored or held.
    fn sizes(&self) -> impl Iterator<Item = u64> + Clone {
        let held = self.held.values().flat_map(|held| &held.sizes).copied();
        self.summaries
            .values()
            .map(|summary| summary.bytes)
            .chain(held)
    }

    fn publish_count(&self) {
        let count = u64::try_from(self.sizes().count()).unwrap_or(u64::MAX);
        self.journal.dead_letters.store(count, Ordering::Relaxed);
    }

    /// Brings `held` and `summaries` up to date with the files on disk.
    fn scan(&mut self) -> io::Result<()> {
        let paths = held::list(&self.journal.folder)?;
        self.held.retain(|path, _| paths.contains(path));
        for path in paths {
            self.held.entry(path).or_insert_with(|| HeldSegment {
                // It has at least one dead letter. The first attempt finds the sizes.
                sizes: vec![0],
                last_attempt: None,
                backoff: HELD_BACKOFF,
            });
        }

        let ids: BTreeSet<_> = self.files.ids()?.into_iter().collect();
        self.summaries.retain(|id, _| ids.contains(id));
        for id in ids {
            let is_cached = self
                .summaries
                .get(&id)
                .is_some_and(|summary| summary.record.is_some());
            if !is_cached {
                let bytes = self
                    .files
                    .file(&id)?
                    .metadata()
                    .map_or(0, |file| file.len());
                let letter = self.files.read(&id).ok();
                self.summaries
                    .insert(id, FileSummary::new(letter.as_ref(), bytes));
            }
        }

        self.publish_count();
        Ok(())
    }

    async fn apply_erasures(&mut self, sender: &mut Sender) -> io::Result<()> {
        let records = self
            .summaries
            .values()
            .filter(|summary| !summary.is_erased)
            .filter_map(|summary| summary.record.as_ref());
        let Some(oldest) = records.map(|(_, since)| *since).min() else {
            return Ok(());
        };

        let guard = &mut sender.writer.erasures;
        guard.refresh(oldest).await.map_err(io::Error::other)?;

        let mut result = Ok(());
        let mut checks = 0;
        // Each check is a search, so the more letters there are, the longer each one waits.
        let rounds = u32::try_from(self.summaries.len() / CHECKS_AT_ONCE).unwrap_or(u32::MAX);
        let next_check = Instant::now() + CHECK_INTERVAL.saturating_mul(rounds.saturating_add(1));
        for (id, summary) in &mut self.summaries {
            let Some((record, _)) = &summary.record else {
                continue;
            };
            if summary.is_erased {
                continue;
            }

            let mut roles = guard.erased_roles(record).await.map_err(io::Error::other)?;
            if checks < CHECKS_AT_ONCE && summary.next_check <= Instant::now() {
                checks += 1;
                summary.next_check = next_check;
                let is_due = guard.is_past_retention(record).await;
                if is_due.map_err(io::Error::other)? {
                    roles = Some(Vec::new());
                }
            }
            let Some(roles) = roles else {
                continue;
            };
            if !roles.is_empty() && roles == summary.erased {
                continue;
            }

            // A file that cannot be changed must not delay the erasure of the others.
            result = result.and(summary.erase(&self.files, id, roles));
        }
        result.and(self.scan())
    }

    /// Sends held segments again to store their dead letters, until one fails.
    async fn store_held(&mut self, sender: &mut Sender) -> io::Result<()> {
        for _ in 0..RETRIES_AT_ONCE {
            let due = self
                .held
                .iter_mut()
                .filter(|(_, held)| held.is_due(&self.journal.folder));
            let Some((path, held)) = due.min_by_key(|(_, held)| held.last_attempt) else {
                break;
            };

            held.last_attempt = Some((Instant::now(), held.backoff.next_delay()));
            let path = path.clone();
            let sizes = self.send_held(&path, sender).await?;
            if !sizes.is_empty()
                && let Some(held) = self.held.get_mut(&path)
            {
                held.sizes = sizes;
                break;
            }
            self.held.remove(&path);
        }

        self.publish_count();
        Ok(())
    }

    /// Returns the sizes of the dead letters that are still held. If none is, deletes the segment.
    async fn send_held(&mut self, path: &Path, sender: &mut Sender) -> io::Result<Vec<u64>> {
        let mut unstored = BTreeSet::new();
        let mut sizes = Vec::new();
        sender.writer.clear_cache();
        let is_first_attempt = false;
        let sending = segment::send(path, sender, is_first_attempt, |number, letter| {
            if self.store_without_limit(&letter).is_err() {
                unstored.insert(number);
                sizes.push(byte_count(&letter.to_bytes()));
            }
        });
        let attempt = sending.await?;
        if let Some(error) = attempt.error {
            return Err(io::Error::other(error));
        }
        if !attempt.waiting.is_empty() {
            return Err(io::Error::other("some records wait for their case"));
        }

        if attempt.is_damaged {
            preserve_damaged_lines(path, &self.journal.folder)?;
        }
        if unstored.is_empty() {
            std::fs::remove_file(path)?;
            sync_parent(path)?;
        } else {
            held::blank_except(path, &unstored)?;
        }
        Ok(sizes)
    }

    async fn retry_queued(&mut self, sender: &mut Sender) -> io::Result<()> {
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
                records: vec![letter.to_record().into()],
            };
            // A retry is checked for duplicates anyway, because of its origin.
            let is_first_attempt = true;
            let round = sender.send(&[batch], is_first_attempt).await;
            if let Some(error) = round.error {
                return Err(io::Error::other(error));
            }

            if let Some((_, new_letter)) = round.dead_letters.first() {
                sender.writer.clear_cache();
                tracing::warn!(%id, "the ledger rejected a dead letter again");
                if let Err(error) = self.write(&id, new_letter) {
                    // It keeps its old reason. In the queue, no erasure would reach it.
                    queued.move_to(&self.files, &id)?;
                    return Err(error);
                }
            } else {
                tracing::info!(%id, "a dead letter is now in the ledger");
            }

            queued.remove(&id)?;
        }
        Ok(())
    }
}
