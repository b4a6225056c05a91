//! Erases the due records in batches, each of which waits for one seal.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use candor_client::internal::{ClientExt as _, PERSON_HOLD_PREFIX, ValueToErase};
use candor_client::{AuditTrail, ChangeOptions, Client, ErrorCode, TrailEntry, WaitFor};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_records::case::inventory::Inventory;
use candor_records::packing::KEY_ROLE;
use candor_records::record::view::Record;
use candor_runtime::now;
use tokio::task::block_in_place;

use super::answers::DueAnswers;
use super::due::{DueCases, DuePages};
use super::{Rules, record_removal};
use crate::counts::pluralize;
use crate::replica::snapshot::Selection;
use crate::replica::{Replica, Snapshot};
use crate::sql::Tables;

/// The records that are planned and erased together. A longer case is planned whole.
const BATCH_RECORDS: usize = 2_048;

/// How long a batch waits for the replica to have the run's last entry.
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(1);
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);

const COMMITTED: ChangeOptions = ChangeOptions {
    wait_for: Some(WaitFor::Committed),
    timeout: None,
};

/// The number of records erased, skipped because of a legal hold, and failed.
#[derive(Default)]
pub(crate) struct EraseOutcome {
    pub(crate) records: usize,
    pub(crate) cached_answers: usize,
    pub(crate) held: usize,
    /// The records that keep a content, because a later turn needs it.
    pub(crate) needed: usize,
    pub(crate) failed: usize,
    /// The error of the first record that failed.
    pub(crate) error: Option<String>,
}

/// What a run does with a due record.
struct Plan {
    subject: Subject,
    seq: Seq,
    reason: String,
    contents: Vec<[u8; 32]>,
    /// The content whose erasure marks the record as done, usually its key. It goes last, so that
    /// the next run finds a record of which anything is left.
    last: Option<[u8; 32]>,
    status: Status,
    /// Whether the run has erased any of the record's values.
    has_erased: bool,
}

enum Status {
    Erase,
    /// The contents from which a kept turn is rebuilt are left to a later run.
    ErasePartly,
    Held,
    Failed(String),
}

struct Run<'r> {
    rules: &'r Rules,
    tables: &'r Tables,
    replica: &'r Replica,
    client: &'r Client,
    approver: &'r str,
    /// The newest entry that the run has caused.
    last_entry: Seq,
    outcome: EraseOutcome,
}

impl Rules {
    /// Erases the due contents on all nodes. If interrupted, the next run continues with the
    /// remainder. `progress` receives the number of records processed, and of those found so far.
    pub(crate) async fn erase(
        &self,
        (replica, tables): (&Replica, &Tables),
        client: &Client,
        approver: &str,
        progress: impl Fn(usize, usize) + Send,
    ) -> anyhow::Result<EraseOutcome> {
        let mut run = Run {
            rules: self,
            tables,
            replica,
            client,
            approver,
            last_entry: self.strays.extend_holds(client).await?.unwrap_or_default(),
            outcome: EraseOutcome::default(),
        };

        let mut pages = DuePages::new(self, tables, now())?;
        let mut found = 0;
        loop {
            let started = run.start_page(&mut pages).await;
            let (mut page, records) = match started {
                Ok(Some(page)) => page,
                Ok(None) => break,
                Err(error) if found == 0 => return Err(error),
                Err(error) => {
                    let erased = pluralize(run.outcome.records, "record");
                    return Err(error.context(format!("stopped after erasing {erased}")));
                }
            };

            found += records;
            while !page.is_empty() {
                if let Err(error) = run.erase_batch(&split_batch(&mut page)).await {
                    let skipped = found - run.outcome.total();
                    run.outcome.fail(skipped, format!("next batch: {error:#}"));
                    return Ok(run.outcome);
                }
                progress(run.outcome.total(), found);
            }
        }

        if let Err(error) = run.erase_answers().await {
            run.outcome.fail(1, format!("cached answers: {error:#}"));
        }
        Ok(run.outcome)
    }
}

/// Takes the first cases that together have about [`BATCH_RECORDS`] due records.
fn split_batch(page: &mut DueCases) -> DueCases {
    let mut batch = DueCases::new();
    let mut len = 0;
    while len < BATCH_RECORDS
        && let Some((subject, records)) = page.pop_first()
    {
        len += records.len();
        batch.insert(subject, records);
    }
    batch
}

impl Run<'_> {
    /// Records the removal of the next page, and returns that with the number of its records.
    async fn start_page(
        &mut self,
        pages: &mut DuePages<'_>,
    ) -> anyhow::Result<Option<(DueCases, usize)>> {
        let Some(page) = pages.next().await? else {
            return Ok(None);
        };

        let records: usize = page.values().map(BTreeMap::len).sum();
        let entries = records.try_into()?;
        self.last_entry = record_removal(self.client, self.approver, "texts", entries).await?;
        Ok(Some((page, records)))
    }

    /// Fails only before it has erased anything.
    async fn erase_batch(&mut self, batch: &DueCases) -> anyhow::Result<()> {
        // The plan then knows what has happened since the list was made: holds, new turns, and
        // another run's erasures. The nodes check the holds again.
        let snapshot = self.catch_up().await?;
        let mut plans = block_in_place(|| plan_batch(&snapshot, batch))?;

        let previous = self.last_entry;
        for plans in plans.chunks_mut(BATCH_RECORDS) {
            self.erase(plans, |plan| &plan.contents).await;
            self.erase(plans, |plan| plan.last.as_slice()).await;
        }
        for plan in plans {
            self.outcome.count(plan);
        }

        if self.last_entry > previous {
            // The erasures are committed, even if their seal does not come.
            let _ = self.client.receipt(self.last_entry).await;
        }
        Ok(())
    }

    /// Erases the due answers, except those that the nodes keep for a hold.
    async fn erase_answers(&mut self) -> anyhow::Result<()> {
        let mut answers = DueAnswers::new(self.rules, self.tables, now())?;
        let mut last = None;
        while let Some(values) = answers.next().await? {
            for outcome in self
                .client
                .erase_many(&values, self.approver, COMMITTED)
                .await
            {
                match outcome {
                    Err(error) if error.error_code() == Some(ErrorCode::LegalHold) => continue,
                    erased => last = last.max(Some(erased?.seq())),
                }
                self.outcome.cached_answers += 1;
            }
        }

        if let Some(last) = last {
            // The next run must see them. They are committed, even if their seal does not come.
            let _ = self.client.receipt(last).await;
        }
        Ok(())
    }

    async fn catch_up(&self) -> anyhow::Result<Snapshot> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            self.replica.refresh().await?;
            let snapshot = self.replica.snapshot()?;
            if snapshot.checkpoint.size().covers(self.last_entry) {
                return Ok(snapshot);
            }

            ensure!(
                Instant::now() < deadline,
                "the replica is behind the ledger"
            );
            tokio::time::sleep(CATCH_UP_INTERVAL).await;
        }
    }

    /// Erases some values of each plan that nothing has stopped yet.
    async fn erase(&mut self, plans: &mut [Plan], digests: fn(&Plan) -> &[[u8; 32]]) {
        let mut values = Vec::new();
        let mut owners = Vec::new();
        for (position, plan) in plans.iter().enumerate() {
            if !plan.is_active() {
                continue;
            }

            for digest in digests(plan) {
                owners.push(position);
                values.push(ValueToErase {
                    subject: plan.subject.clone(),
                    digest: *digest,
                    reason: plan.reason.clone(),
                });
            }
        }

        let outcomes = self
            .client
            .erase_many(&values, self.approver, COMMITTED)
            .await;
        for (position, outcome) in owners.into_iter().zip(outcomes) {
            let plan = plans.get_mut(position).expect("invariant: it owns a value");
            match outcome {
                Ok(recorded) => {
                    self.last_entry = self.last_entry.max(recorded.seq());
                    plan.has_erased = true;
                }
                Err(error) if error.error_code() == Some(ErrorCode::LegalHold) => {
                    plan.stop(Status::Held);
                }
                Err(error) => plan.stop(Status::Failed(error.to_string())),
            }
        }
    }
}

fn plan_batch(snapshot: &Snapshot, batch: &DueCases) -> anyhow::Result<Vec<Plan>> {
    let subjects = batch.keys().cloned().collect();
    let mut cases = Vec::from_iter(snapshot.find(Selection::BySubject, subjects, u64::MAX)?);
    cases.sort_unstable();

    let mut plans = Vec::new();
    for case in snapshot.read_cases(&cases) {
        let (subject, entries) = case?;
        let due = batch.get(subject).context("a case is not in its batch")?;
        plans.extend(plan_case(&trail_of(subject, entries)?, due));
    }
    Ok(plans)
}

/// Returns a trail with only these entries, and no proofs.
fn trail_of(subject: &str, entries: Vec<Entry>) -> anyhow::Result<AuditTrail> {
    let event = |entry| TrailEntry {
        entry,
        line: Vec::new(),
        path: None,
    };
    Ok(AuditTrail {
        origin: String::new(),
        tenant: String::new(),
        subject: Subject::parse(subject)?,
        entries: entries.into_iter().map(event).collect(),
        checkpoint: None,
    })
}

/// Plans the erasure of a case's due records, which are given with their rules.
fn plan_case(trail: &AuditTrail, due: &BTreeMap<u64, String>) -> Vec<Plan> {
    let entries = || trail.entries.iter().map(|event| &event.entry);
    let is_held = trail.hold().is_some();
    // The ID that a person's hold keeps is no content that the hold has saved from a rule.
    if is_held
        && matches!(&trail.subject, Subject::Decision(id) if id.starts_with(PERSON_HOLD_PREFIX))
    {
        return Vec::new();
    }

    let inventory = Inventory::new(entries());
    let needed = inventory.pieces(|seq| !due.contains_key(&seq.0));

    // Newest first, so that a run which stops halfway leaves the earlier turns readable.
    let mut plans = Vec::new();
    for record in entries().rev().filter_map(Record::of) {
        let Some(rule) = due.get(&record.entry.seq.0) else {
            continue;
        };

        let stored = &record.body.content;
        let digests = inventory
            .contents(record)
            .into_iter()
            .map(|(_, digest)| digest);
        let (kept, mut contents): (Vec<_>, Vec<_>) =
            digests.partition(|digest| needed.contains(digest));

        // The same content as in the column `content`.
        let marker = stored.get(KEY_ROLE).or(stored.values().next());
        let last = marker.map(|content| content.digest);
        let last = last.filter(|digest| contents.contains(digest));
        contents.retain(|digest| Some(*digest) != last);

        let status = if is_held {
            Status::Held
        } else if kept.is_empty() {
            Status::Erase
        } else {
            Status::ErasePartly
        };
        plans.push(Plan {
            subject: trail.subject.clone(),
            seq: record.entry.seq,
            reason: format!("retention:{rule}"),
            contents,
            last,
            status,
            has_erased: false,
        });
    }
    plans
}

impl Plan {
    fn is_active(&self) -> bool {
        matches!(self.status, Status::Erase | Status::ErasePartly)
    }

    /// Keeps the first failure. It outweighs a hold, because its value may have been erased.
    fn stop(&mut self, status: Status) {
        if !matches!(self.status, Status::Failed(_)) {
            self.status = status;
        }
    }
}

impl EraseOutcome {
    fn count(&mut self, plan: Plan) {
        match plan.status {
            Status::Erase => self.records += 1,
            Status::ErasePartly => self.needed += 1,
            // "Skipped" would tell whoever set the hold that the record is intact.
            Status::Held if plan.has_erased => {
                let problem = "a legal hold stopped the erasure after some were erased";
                self.fail(1, format!("contents of entry {}: {problem}", plan.seq));
            }
            Status::Held => self.held += 1,
            Status::Failed(error) => {
                self.fail(1, format!("contents of entry {}: {error}", plan.seq));
            }
        }
    }

    fn fail(&mut self, records: usize, error: String) {
        tracing::error!("erasure failed: {error}");
        self.failed += records;
        self.error.get_or_insert(error);
    }

    fn total(&self) -> usize {
        self.records + self.held + self.needed + self.failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_record_counts_as_skipped_because_of_a_hold() {
        let timeout = || Status::Failed("timed out".to_owned());
        for (has_erased, refusals, held_and_failed) in [
            (false, vec![Status::Held], (1, 0)),
            (true, vec![Status::Held], (0, 1)),
            (false, vec![Status::Held, timeout()], (0, 1)),
            (false, vec![timeout(), Status::Held], (0, 1)),
        ] {
            let mut plan = Plan {
                subject: Subject::Decision("loan-1".to_owned()),
                seq: Seq(7),
                reason: String::new(),
                contents: Vec::new(),
                last: None,
                status: Status::Erase,
                has_erased,
            };
            for status in refusals {
                plan.stop(status);
            }

            let mut outcome = EraseOutcome::default();
            outcome.count(plan);
            assert_eq!((outcome.held, outcome.failed), held_and_failed);
        }
    }
}
