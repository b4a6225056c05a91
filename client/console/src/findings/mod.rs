//! Findings: what needs a person's attention, who is told, and what was done about it.
//!
//! Like verdicts, findings are derived from the replica, so the console needs no right to write.
//! Their life is in the ledger, under the name of whoever acted: see [`candor_records::findings`].
//!
//! - [`cases`], [`measures`] and [`failures`] raise findings on the [`board`].
//! - [`delivery`] sends each as a [`message`] to the webhooks of the [`settings`].
//! - [`steps`] records and reads owners, notes and resolutions.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use candor_ledger::time::Micros;
use candor_records::findings::Kind;
use candor_storage::file;
use tokio::task::block_in_place;

mod board;
mod cases;
pub(crate) mod command;
mod delivery;
mod failures;
mod measures;
mod message;
mod metrics;
mod settings;
pub(crate) mod steps;
#[cfg(test)]
mod tests;

use crate::governance::{Judge, Summaries, approvers};
use crate::monitoring::Selection;
use crate::monitoring::saved::Saved;
use crate::replica::{Replica, now};
pub(crate) use board::{Board, Facts, Standing, State};
pub(crate) use delivery::Progress;
pub(crate) use failures::noted;
use measures::Tested;
pub(crate) use measures::{drift_id, is_finding_of, measured};
use settings::Settings;

/// The subdirectory of the console's directory with the board and the webhooks' cursors.
const DIRECTORY: &str = "findings";
const BOARD_FILE: &str = "board.json";

/// A board whose findings have not changed is stored this often, to save work after a restart.
const STORE_INTERVAL: Duration = Duration::from_mins(5);

/// The findings of one console, shared by its pages and its background tasks.
pub(crate) struct Monitor {
    folder: PathBuf,
    ledger: String,
    tenant: String,
    started: Micros,
    /// The URL that the console listens on.
    pub(crate) listener: OnceLock<String>,
    settings: Mutex<Arc<Settings>>,
    board: Mutex<Board>,
    /// Serializes the searches of cases.
    search: tokio::sync::Mutex<Search>,
    /// Of the processes that share a directory, only the one with this lock stores and sends.
    lock: OnceLock<Option<File>>,
    stored: Mutex<Instant>,
    /// Whether the steps have been read, or cannot be.
    is_ready: AtomicBool,
    /// The time of the last checkpoint whose cases were searched.
    checked: AtomicU64,
    /// Since when the console's own checks have been failing.
    failing_since: Mutex<Option<Micros>>,
    webhooks: Mutex<BTreeMap<String, Progress>>,
    /// The last error of each task that is failing.
    problems: Mutex<BTreeMap<String, String>>,
}

/// How far the search of cases has come.
#[derive(Default)]
struct Search {
    next_step: u64,
    /// What the last search depended on: the replica's entries, the approvers and the notice.
    inputs: Option<(std::ops::Range<u64>, Vec<String>, u64)>,
}

/// No update leaves shared state inconsistent if it panics.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Monitor {
    /// Fails if the settings are invalid, so that a mistake does not silence the alerts unnoticed.
    pub(crate) fn open(replica: &Replica, folder: &Path) -> anyhow::Result<Self> {
        let settings = Settings::read(folder)?;
        let mut board = Board::read(&folder.join(DIRECTORY).join(BOARD_FILE))?;
        board.resolvers.clone_from(&settings.resolvers);
        Ok(Self {
            folder: folder.to_owned(),
            ledger: replica.ledger(),
            tenant: replica.client.tenant().to_owned(),
            started: now(),
            listener: OnceLock::new(),
            settings: Mutex::new(Arc::new(settings)),
            board: Mutex::new(board),
            search: tokio::sync::Mutex::default(),
            lock: OnceLock::new(),
            stored: Mutex::new(Instant::now()),
            is_ready: AtomicBool::new(false),
            checked: AtomicU64::new(0),
            failing_since: Mutex::default(),
            webhooks: Mutex::default(),
            problems: Mutex::default(),
        })
    }

    pub(crate) fn board(&self) -> MutexGuard<'_, Board> {
        locked(&self.board)
    }

    /// Returns the progress of each webhook, by name.
    pub(crate) fn webhooks(&self) -> Vec<(String, Progress)> {
        let (settings, all) = (self.settings(), locked(&self.webhooks));
        let names = settings.webhooks.iter().map(|webhook| &webhook.name);
        names
            .map(|name| (name.clone(), all.get(name).cloned().unwrap_or_default()))
            .collect()
    }

    /// Returns the tasks that are failing, each with its error. Findings may then be missing.
    pub(crate) fn problems(&self) -> BTreeMap<String, String> {
        locked(&self.problems).clone()
    }

    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&locked(&self.settings))
    }

    fn address(&self) -> String {
        let configured = self.settings().address.clone();
        configured
            .or_else(|| self.listener.get().cloned())
            .unwrap_or_default()
    }

    fn may_send(&self) -> bool {
        self.lock.get().is_some() && self.is_ready.load(Ordering::Relaxed)
    }

    /// Notes a task's result, and prints an error unless it is the same as before.
    fn report(&self, task: &str, result: anyhow::Result<()>) -> bool {
        let mut problems = locked(&self.problems);
        let Err(error) = result else {
            problems.remove(task);
            return true;
        };
        let error = format!("{error:#}");
        if problems.insert(task.to_owned(), error.clone()).as_ref() != Some(&error) {
            eprintln!("findings: {task}: {error}");
        }
        false
    }

    /// Applies changed settings. Invalid ones leave the former in force.
    pub(crate) fn reload(&self) {
        let applied = block_in_place(|| Settings::read(&self.folder)).map(|settings| {
            self.board().resolvers.clone_from(&settings.resolvers);
            *locked(&self.settings) = Arc::new(settings);
        });
        self.report("settings", applied);
    }

    /// Reads new steps, and raises or clears the findings on the cases that have changed.
    pub(crate) async fn judge_cases(
        &self,
        replica: &Replica,
        summaries: &tokio::sync::Mutex<Summaries>,
    ) {
        let search = &mut *self.search.lock().await;
        if self.lock.get().is_none() {
            self.report("lock", block_in_place(|| self.take_over(search)));
        }
        let searched = self.search_cases(search, replica, summaries).await;
        self.report("cases", searched);
        self.commit();
        self.is_ready.store(true, Ordering::Relaxed);
    }

    /// Takes the lock if it is free, and goes on from what its last holder has stored.
    fn take_over(&self, search: &mut Search) -> anyhow::Result<()> {
        let directory = self.folder.join(DIRECTORY);
        let lock =
            std::fs::create_dir_all(&directory).and_then(|()| file::lock(&directory.join("lock")));
        if matches!(lock, Ok(None)) {
            return Ok(());
        }

        let mut stored = Board::read(&directory.join(BOARD_FILE))?;
        stored.resolvers.clone_from(&self.settings().resolvers);
        self.is_ready.store(false, Ordering::Relaxed);
        (*self.board(), *search) = (stored, Search::default());

        // In a directory that is read-only, it is better to repeat messages than to send none.
        self.lock.get_or_init(|| lock.ok().flatten());
        Ok(())
    }

    async fn search_cases(
        &self,
        search: &mut Search,
        replica: &Replica,
        summaries: &tokio::sync::Mutex<Summaries>,
    ) -> anyhow::Result<()> {
        // Taking the snapshot under the lock keeps it from being older than the summaries.
        let mut summaries = summaries.lock().await;
        let snapshot = replica.snapshot()?;
        let entries = snapshot.first.0..snapshot.tail.seqs.end;
        let notice = u64::try_from(self.settings().review_notice.as_micros()).unwrap_or(u64::MAX);
        let inputs = Some((entries.clone(), approvers(&self.folder)?, notice));
        let sealed = snapshot.checkpoint.sealed().0;
        if search.inputs == inputs && self.checked.load(Ordering::Relaxed) == sealed {
            return Ok(());
        }

        for step in block_in_place(|| steps::since(&snapshot, search.next_step))? {
            self.board()
                .steps
                .entry(step.finding.clone())
                .or_default()
                .push(step);
        }

        search.next_step = entries.end;
        let judge = Judge::load(&snapshot, &self.folder)?;
        let mut marks = self.board().marks.clone();
        let verdicts = summaries.update(&judge, &snapshot).await?;
        let leads = block_in_place(|| verdicts.leads(&mut marks, notice))?;
        drop(summaries);
        block_in_place(|| self.follow_leads((&snapshot, &judge), &leads, notice))?;
        let mut board = self.board();
        board.marks = marks;
        board.forget(entries);
        search.inputs = inputs;
        self.checked.store(sealed, Ordering::Relaxed);
        Ok(())
    }

    /// Raises failed checks and retention runs. `check` is the error of the console's own checks.
    /// It needs no replica, which may be what has failed.
    pub(crate) fn note_failures(&self, check: Option<&str>) {
        let mut all = block_in_place(|| failures::stored(&self.folder, self.started));
        let mut since = locked(&self.failing_since);
        *since = check.map(|_| since.unwrap_or_else(now));
        let own = since.zip(check);
        drop(since);
        all.extend(
            own.map(|(since, error)| failures::facts(Kind::CheckFailed, "serve", since, error)),
        );
        self.apply(
            all.into_iter()
                .map(|facts| Tested {
                    facts,
                    passed: Some(false),
                })
                .collect(),
        );
    }

    /// Raises or clears drift and gaps.
    pub(crate) fn measure(&self, replica: &Replica) {
        let gaps = replica.snapshot().and_then(|it| measures::gaps(&it));
        self.report("gaps", gaps.map(|tested| self.apply(tested)));
        let drift = replica
            .snapshot()
            .and_then(|it| measures::drift(&it, &Selection::default()));
        self.report("drift", drift.map(|tested| self.apply(tested)));
    }

    /// Runs the saved analyses of fairness that are due, and raises or clears their findings.
    pub(crate) async fn analyse(&self, replica: &Replica) {
        let mut result = Ok(());
        match Saved::read_all(&self.folder) {
            Ok(all) => {
                for saved in all {
                    let own = self.analyse_one(replica, &saved).await;
                    result =
                        result.and(own.with_context(|| format!("the analysis `{}`", saved.name)));
                }
            }
            Err(error) => result = Err(error),
        }
        self.report("fairness", result);
    }

    async fn analyse_one(&self, replica: &Replica, saved: &Saved) -> anyhow::Result<()> {
        let snapshot = replica.snapshot()?;
        // A second process would double the reads of contents.
        let stored = match self.lock.get() {
            Some(_) => Some(
                saved
                    .update(&snapshot, &replica.client, &self.folder)
                    .await?,
            ),
            None => saved.stored(&snapshot),
        };
        let Some(stored) = stored else { return Ok(()) };
        self.apply(measures::without_repetition(measures::fairness(
            saved, &stored,
        )));
        stored
            .error
            .map_or(Ok(()), |error| Err(anyhow::Error::msg(error)))
    }

    fn apply(&self, all: Vec<Tested>) {
        let mut board = self.board();
        for Tested { facts, passed } in all {
            match passed {
                Some(false) => board.raise(facts, None),
                Some(true) => board.clear(facts.kind, &facts.id, None),
                None => {}
            }
        }
        drop(board);
        self.commit();
    }

    /// Stores the board if it has changed.
    fn commit(&self) {
        let (mut board, mut stored) = (self.board(), locked(&self.stored));
        board.announce_reopened();
        if self.lock.get().is_some() && (board.is_changed || stored.elapsed() > STORE_INTERVAL) {
            let path = self.folder.join(DIRECTORY).join(BOARD_FILE);
            self.report("storage", block_in_place(|| board.write(&path)));
            *stored = Instant::now();
        }
    }
}
