//! Findings: what needs a person's attention, who is notified, and what was done about it.
//!
//! Like verdicts, findings are derived from the replica, so the console needs no right to write.
//! Their history is in the ledger, under the name of whoever acted: see [`candor_records::judge::findings`].
//!
//! - [`cases`], [`causes`], [`chat_strays`], [`measures`], [`strays`] and [`failures`] raise findings in the [`store`].
//! - [`delivery`] sends each as a [`message`] to the webhooks of the [`settings`].
//! - [`receipts`] tell other consoles what was sent.
//! - [`steps`] records and reads owners, notes and resolutions.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use candor_client::Client;
use candor_ledger::time::Micros;
use candor_records::judge::findings::Kind;
use candor_records::judge::settings::Section;
use candor_runtime::now;
use candor_storage::file;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::block_in_place;

mod cases;
mod causes;
mod chat_strays;
pub(crate) mod command;
mod delivery;
mod failed_tests;
mod failures;
mod measures;
mod message;
mod metrics;
mod receipts;
pub(crate) mod settings;
pub(crate) mod steps;
mod store;
pub(crate) mod strays;
#[cfg(test)]
mod tests;

use crate::chat_strays::Strays;
use crate::governance::{Judge, Summaries, WorseningStrays, approvers};
use crate::monitoring::Selection;
use crate::monitoring::saved::{AnalysisResult, SavedAnalysis};
use crate::replica::Replica;
use crate::retention::early;
use crate::retention::minimums::Minimums;
use crate::sql::Engine;
pub(crate) use chat_strays::{orphan_facts, stray_findings, stray_incidents};
pub(crate) use delivery::DeliveryProgress;
use failed_tests::FailedTests;
pub(crate) use failures::{early_erasure_facts, early_erasures, failures_within, record_failure};
pub(crate) use measures::{
    Measurement, collect_measurements, drift_id, failed_gaps, is_analysis_finding,
    measure_fairness, record_failed_tests, with_closing_steps,
};
use measures::{TestOutcome, TestResult};
use receipts::ReceiptLog;
use settings::AlertSettings;
pub(crate) use store::{Disposition, Facts, FindingStatus, FindingStore};

/// The subdirectory of the console's directory with the findings and the webhooks' cursors.
const DIRECTORY: &str = "findings";
const STORE_FILE: &str = "board.json";

/// Findings that have not changed are stored this often, to save work after a restart.
const STORE_INTERVAL: Duration = Duration::from_mins(5);

/// The findings of one console, shared by its pages and its background tasks.
pub(crate) struct Monitor {
    folder: PathBuf,
    /// The directory with the webhooks' URLs and secrets.
    secrets: PathBuf,
    client: Client,
    receipts: Mutex<ReceiptLog>,
    ledger: String,
    tenant: String,
    started: Micros,
    /// The URL that the console listens on.
    pub(crate) listener: OnceLock<String>,
    settings: Mutex<Arc<AlertSettings>>,
    store: Mutex<FindingStore>,
    /// As of the last search.
    strays: Mutex<Arc<WorseningStrays>>,
    /// Serializes the searches of cases.
    search: tokio::sync::Mutex<SearchState>,
    /// Of the processes that share a directory, only the one with this lock stores and sends. It
    /// holds `None` if the lock file could not be used.
    lock: OnceLock<Option<File>>,
    last_write: Mutex<Instant>,
    /// Whether the steps have been read, or cannot be.
    is_ready: AtomicBool,
    /// The time of the last checkpoint whose cases were searched.
    checked: AtomicU64,
    /// Since when the console's own checks have been failing.
    failing_since: Mutex<Option<Micros>>,
    webhooks: Mutex<BTreeMap<String, DeliveryProgress>>,
    /// The last error of each task that is failing.
    problems: Mutex<BTreeMap<String, String>>,
}

/// How far the search of cases has come.
#[derive(Default)]
struct SearchState {
    next_step: u64,
    inputs: Option<SearchInputs>,
    strays: Option<Strays>,
}

/// Everything that a search of cases depends on, except the checkpoint's time.
#[derive(PartialEq)]
struct SearchInputs {
    entries: std::ops::Range<u64>,
    approvers: Vec<String>,
    notice: u64,
}

/// Takes the expired cases out of the stored findings, unless a running console does that.
pub(crate) fn forget_expired(replica: &Replica, folder: &Path) -> anyhow::Result<()> {
    let directory = folder.join(DIRECTORY);
    let path = directory.join(STORE_FILE);
    if !path.exists() {
        return Ok(());
    }
    let Some(_lock) = file::lock(&directory.join("lock"))? else {
        return Ok(());
    };

    let mut store = FindingStore::read(&path)?;
    store.forget_expired(&replica.snapshot()?.expiries);
    if store.is_changed {
        store.write(&path)?;
    }
    Ok(())
}

impl Monitor {
    /// Fails if the settings are invalid, so that a mistake does not silence the alerts unnoticed.
    /// If the replica has not been refreshed yet, none apply until [`Self::start`].
    pub(crate) fn open(replica: &Replica, folder: &Path, secrets: &Path) -> anyhow::Result<Self> {
        let settings = match replica.settings() {
            Ok(recorded) => AlertSettings::in_force(&recorded, folder, secrets)?,
            Err(_) => AlertSettings::default(),
        };
        let mut store = FindingStore::read(&folder.join(DIRECTORY).join(STORE_FILE))?;
        store.resolvers.clone_from(&settings.resolvers);

        Ok(Self {
            folder: folder.to_owned(),
            secrets: secrets.to_owned(),
            client: replica.client.clone(),
            receipts: Mutex::default(),
            ledger: replica.ledger(),
            tenant: replica.client.tenant().to_owned(),
            started: now(),
            listener: OnceLock::new(),
            settings: Mutex::new(Arc::new(settings)),
            store: Mutex::new(store),
            strays: Mutex::default(),
            search: tokio::sync::Mutex::default(),
            lock: OnceLock::new(),
            last_write: Mutex::new(Instant::now()),
            is_ready: AtomicBool::new(false),
            checked: AtomicU64::new(0),
            failing_since: Mutex::default(),
            webhooks: Mutex::default(),
            problems: Mutex::default(),
        })
    }

    /// Applies the settings after the first refresh. Fails if they come from an invalid file.
    /// Invalid ones in the ledger are only reported, because the console is where they are edited.
    pub(crate) fn start(&self, replica: &Replica) -> anyhow::Result<()> {
        if replica.settings()?.version(Section::Alerts).is_none() {
            AlertSettings::read(&self.folder)?;
        }
        self.reload(replica);
        Ok(())
    }

    pub(crate) fn store(&self) -> MutexGuard<'_, FindingStore> {
        self.store.lock()
    }

    /// Returns the progress of each webhook, by name.
    pub(crate) fn webhooks(&self) -> Vec<(String, DeliveryProgress)> {
        let settings = self.settings();
        let progress = self.webhooks.lock();
        settings
            .webhooks
            .iter()
            .map(|webhook| &webhook.name)
            .map(|name| {
                (
                    name.clone(),
                    progress.get(name).cloned().unwrap_or_default(),
                )
            })
            .collect()
    }

    /// Returns the tasks that are failing, each with its error. Findings may then be missing.
    pub(crate) fn problems(&self) -> BTreeMap<String, String> {
        self.problems.lock().clone()
    }

    fn settings(&self) -> Arc<AlertSettings> {
        Arc::clone(&self.settings.lock())
    }

    /// Returns the URL that messages link to: the configured one, or else the listener's.
    pub(crate) fn console_url(&self) -> String {
        self.settings()
            .address
            .clone()
            .or_else(|| self.listener.get().cloned())
            .unwrap_or_default()
    }

    fn may_send(&self) -> bool {
        self.lock.get().is_some() && self.is_ready.load(Ordering::Relaxed)
    }

    /// Records a task's result, and returns whether it succeeded. A repeated error is logged once.
    pub(crate) fn report(&self, task: &str, result: anyhow::Result<()>) -> bool {
        let mut problems = self.problems.lock();
        let Err(error) = result else {
            problems.remove(task);
            return true;
        };

        let error = format!("{error:#}");
        if problems.insert(task.to_owned(), error.clone()).as_ref() != Some(&error) {
            tracing::error!("findings: {task}: {error}");
        }
        false
    }

    /// Applies changed settings, and reads new receipts. Invalid settings leave the former in force.
    pub(crate) fn reload(&self, replica: &Replica) {
        // The receipts come first, so that a new webhook's sender finds them.
        let recorded = replica.settings().unwrap_or_default();
        if recorded.version(Section::Alerts).is_some() {
            let read = || self.receipts.lock().update(&replica.snapshot()?);
            self.report("receipts", block_in_place(read));
        }

        let read = || AlertSettings::in_force(&recorded, &self.folder, &self.secrets);
        let result = block_in_place(read).map(|settings| {
            if settings.unusable != self.settings().unusable {
                for (name, reason) in &settings.unusable {
                    tracing::error!("cannot use the webhook `{name}`: {reason}");
                }
            }
            self.store().resolvers.clone_from(&settings.resolvers);
            *self.settings.lock() = Arc::new(settings);
        });
        self.report("settings", result);

        // Every reader sees this problem, and the reasons name paths on the server.
        let describe = |(name, _)| {
            format!("the webhook `{name}` gets nothing: its URL or secret is missing or invalid")
        };
        let unusable: Vec<_> = self.unusable_webhooks().into_iter().map(describe).collect();
        let result = if unusable.is_empty() {
            Ok(())
        } else {
            Err(anyhow::Error::msg(unusable.join("; ")))
        };
        self.report("secrets", result);
    }

    /// Returns the webhooks whose URL or secret this console lacks, each with the reason.
    pub(crate) fn unusable_webhooks(&self) -> Vec<(String, String)> {
        self.settings().unusable.clone()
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

        let result = self.search_cases(search, replica, summaries).await;
        self.report("cases", result);
        self.commit();
        self.is_ready.store(true, Ordering::Relaxed);
    }

    /// Takes the lock if it is free, and goes on from what its last holder has stored.
    fn take_over(&self, search: &mut SearchState) -> anyhow::Result<()> {
        let directory = self.folder.join(DIRECTORY);
        let lock =
            std::fs::create_dir_all(&directory).and_then(|()| file::lock(&directory.join("lock")));
        // Another process holds the lock.
        if matches!(lock, Ok(None)) {
            return Ok(());
        }

        let mut stored = FindingStore::read(&directory.join(STORE_FILE))?;
        stored.resolvers.clone_from(&self.settings().resolvers);
        self.is_ready.store(false, Ordering::Relaxed);
        *self.store() = stored;
        *search = SearchState::default();

        // In a directory that is read-only, it is better to repeat messages than to send none.
        self.lock.get_or_init(|| lock.ok().flatten());
        Ok(())
    }

    /// Reads new steps and judges the changed cases, unless the inputs are those of the last
    /// search.
    async fn search_cases(
        &self,
        search: &mut SearchState,
        replica: &Replica,
        summaries: &tokio::sync::Mutex<Summaries>,
    ) -> anyhow::Result<()> {
        // Taking the snapshot under the lock keeps it from being older than the summaries.
        let mut summaries = summaries.lock().await;
        let snapshot = replica.snapshot()?;
        let entries = snapshot.first.0..snapshot.tail.seqs.end;
        let notice = u64::try_from(self.settings().review_notice.as_micros()).unwrap_or(u64::MAX);

        let inputs = Some(SearchInputs {
            entries: entries.clone(),
            approvers: approvers(&snapshot.settings, &self.folder)?,
            notice,
        });
        let sealed = snapshot.checkpoint.sealed().0;
        if search.inputs == inputs && self.checked.load(Ordering::Relaxed) == sealed {
            return Ok(());
        }

        let mut violation_steps = Vec::new();
        for step in block_in_place(|| steps::since(&snapshot, search.next_step))? {
            if step.kind == Kind::Violation {
                violation_steps.push(step.seq.0);
            }
            self.store()
                .steps
                .entry(step.finding.clone())
                .or_default()
                .push(step);
        }
        search.next_step = entries.end;

        let judge = Judge::load(&snapshot, &self.folder)?;
        self.store().approvals.clone_from(&judge.models.approvals);
        self.store().forget_expired(&snapshot.expiries);
        let mut scan_cursor = self.store().scan_cursor.clone();
        let verdicts = summaries.update(&judge, &snapshot).await?;
        let mut changed_cases =
            block_in_place(|| verdicts.changed_cases(&mut scan_cursor, notice))?;
        drop(summaries);

        // A step on a case changes no verdict, but takes the case out of a shared finding.
        let changed = &mut changed_cases.entries;
        changed.append(&mut violation_steps);
        changed.sort_unstable_by(|left, right| right.cmp(left));
        changed.dedup();

        block_in_place(|| self.judge_changed_cases(&snapshot, &judge, &changed_cases, notice))?;
        let judged = self
            .judge_strays(&mut search.strays, &snapshot, &judge)
            .await;
        self.report("chats", judged);

        let mut store = self.store();
        store.scan_cursor = scan_cursor;
        store.has_no_approval = snapshot.first.0 == 0 && !judge.models.has_approval();
        store.forget(entries);
        search.inputs = inputs;
        self.checked.store(sealed, Ordering::Relaxed);
        Ok(())
    }

    /// Raises failed checks and retention runs. `check_error` is from the console's own checks.
    /// It needs no replica, which may be what has failed.
    pub(crate) fn raise_failures(&self, check_error: Option<&str>) {
        let mut failed = block_in_place(|| failures::stored(&self.folder, self.started));
        if let Some(error) = check_error {
            let since = *self.failing_since.lock().get_or_insert_with(now);
            failed.push(failures::facts(Kind::CheckFailed, "serve", since, error));
        } else {
            *self.failing_since.lock() = None;
        }

        self.raise_or_clear(
            failed
                .into_iter()
                .map(|facts| TestResult {
                    facts,
                    outcome: TestOutcome::Failed,
                })
                .collect(),
        );
    }

    /// Raises or clears drift and gaps.
    pub(crate) fn measure(&self, replica: &Replica) {
        let gaps = replica
            .snapshot()
            .and_then(|snapshot| measures::gaps(&snapshot));
        self.report(
            "gaps",
            gaps.map(|results| self.raise_or_clear(results.into_values().collect())),
        );

        let drift = replica
            .snapshot()
            .and_then(|snapshot| measures::drift(&snapshot, &Selection::default()));
        self.report("drift", drift.map(|results| self.raise_or_clear(results)));

        let found = replica
            .snapshot()
            .and_then(|snapshot| strays::Strays::find(&snapshot));
        let result = found.map(|found| found.raise(&mut self.store()));
        self.report("strays", result);
        self.commit();
    }

    /// Raises the erasures within a minimum period. Returns the summaries of the open findings.
    pub(crate) async fn check_minimums(
        &self,
        replica: &Replica,
        engine: &Engine,
    ) -> anyhow::Result<Vec<String>> {
        // The minimums come second, so that they are not older than the erasures.
        let snapshot = replica.snapshot()?;
        let minimums = Minimums::load(replica, &self.folder).await?;

        let mut open = Vec::new();
        for (rule, erasures) in early::find(&minimums, &snapshot, engine).await? {
            let facts = early_erasures(&rule, &erasures);
            let mut store = self.store();
            if store.lifecycle(&facts).closed_by.is_none() {
                open.push(facts.summary.clone());
            }
            store.raise(facts, None);
        }
        self.commit();
        Ok(open)
    }

    /// Runs the saved analyses of fairness that are due, and raises or clears their findings.
    pub(crate) async fn analyse(&self, replica: &Replica, engine: &Engine) {
        let result = self.analyse_all(replica, engine).await;
        self.report("fairness", result);
    }

    /// One analysis that fails does not stop the others. The first error is returned.
    async fn analyse_all(&self, replica: &Replica, engine: &Engine) -> anyhow::Result<()> {
        let snapshot = replica.snapshot()?;
        let recorded = FailedTests::read(&snapshot)?;

        let mut result = Ok(());
        let mut tested = BTreeSet::new();
        for saved in SavedAnalysis::in_force(&snapshot.settings, &self.folder)? {
            let outcome = self
                .latest_result(replica, engine, &saved)
                .await
                .and_then(|stored| {
                    let tests = measures::current_fairness(&saved, &stored, &recorded);
                    tested.extend(tests.iter().map(|test| test.facts.id.clone()));
                    self.raise_or_clear(measures::without_repetition(tests));
                    stored.error.map(anyhow::Error::msg).map_or(Ok(()), Err)
                });
            result = result.and(outcome.with_context(|| format!("the analysis `{}`", saved.name)));
        }

        for facts in recorded
            .into_facts()
            .filter(|facts| !tested.contains(&facts.id))
        {
            self.store().raise(facts, None);
        }
        self.commit();
        result
    }

    async fn latest_result(
        &self,
        replica: &Replica,
        engine: &Engine,
        saved: &SavedAnalysis,
    ) -> anyhow::Result<AnalysisResult> {
        let snapshot = replica.snapshot()?;
        let earlier = saved.stored(&snapshot).unwrap_or_default();
        // A second process would double the reads of contents.
        if self.lock.get().is_none() {
            return Ok(earlier);
        }

        let client = &replica.client;
        let stored = saved
            .update(engine, &snapshot, client, &self.folder)
            .await?;
        let is_in_ledger = snapshot.settings.version(Section::Fairness).is_some();
        // If the console may not write, whoever removes the analysis records its failures.
        if is_in_ledger
            && stored.ran != earlier.ran
            && let Err(error) = record_failed_tests(client, &snapshot, saved).await
        {
            tracing::warn!(
                "cannot record the failed tests of `{}`: {error:#}",
                saved.name
            );
        }
        Ok(stored)
    }

    /// Raises the findings of failed tests, clears those of passed ones, and stores the result.
    fn raise_or_clear(&self, results: Vec<TestResult>) {
        let mut store = self.store();
        for TestResult { facts, outcome } in results {
            match outcome {
                TestOutcome::Failed => store.raise(facts, None),
                TestOutcome::Passed => store.clear(facts.kind, &facts.id, None),
                TestOutcome::Inconclusive => {
                    let remark = "the result is now inconclusive: chance could explain it";
                    store.clear(facts.kind, &facts.id, Some(remark));
                }
                TestOutcome::NotEvidenced => {}
            }
        }
        drop(store);
        self.commit();
    }

    /// Writes the findings to disk if they have changed.
    fn commit(&self) {
        let mut store = self.store();
        let mut last_write = self.last_write.lock();
        store.announce_reopened();

        if self.lock.get().is_some() && (store.is_changed || last_write.elapsed() > STORE_INTERVAL)
        {
            let path = self.folder.join(DIRECTORY).join(STORE_FILE);
            self.report("storage", block_in_place(|| store.write(&path)));
            *last_write = Instant::now();
        }
    }
}
