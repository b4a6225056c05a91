//! One run: it removes the expiries whose grace period is over, and declares what is due.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use candor_client::Client;
use candor_client::internal::{ClientExt as _, ValueToErase};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{
    Binding, Declared, Expiring, ExpiryRecord, Facts, Positions, RETENTION_REASON, Totals,
};
use candor_ledger::internal::record_problem;
use candor_ledger::rules::{erasure_request, roles, settings};
use candor_records::judge::expiry::{Verdicts, count, find_miscount, is_context};
use candor_records::record::schema::RecordKind;
use candor_runtime::now;
use tokio::task::block_in_place;
use tokio::time::sleep;

use super::pending::{self, is_declared};
use super::planner::{Batch, Group, Planner};
use super::recorder::Recorder;
use super::subjects::{self, History, Names};
use crate::chat_strays::Strays;
use crate::counts::pluralize;
use crate::replica::{Replica, Snapshot};

/// The reason of the erasures that carry a request over to a subject without contents.
const REQUEST_REASON: &str = "erasure-request";

/// The digest of no value. Its erasure only marks a subject.
const MARKER: [u8; 32] = [0; 32];

/// Another console's record can come between two that belong together.
const ATTEMPTS: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 1 });

/// The batches that may fail before a run gives up.
const FAILURES_MAX: usize = 3;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(10);

/// How long a run waits for a checker. The anchor stores a head each minute.
const CHECKER_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 90 });

/// A removal makes the nodes refuse requests that are as old as its entries, so those in flight get
/// this long to arrive.
const IN_FLIGHT_MS: u64 = 5_000;

/// Each removal makes the nodes, the index and the watchers copy their stores. So a scheduled run
/// removes nothing for this long after one: a week, less the time that a run may take.
const BATCH_INTERVAL_MS: u64 = (7 * 24 - 12) * 3_600_000;

/// What a run has done.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) declared: Totals,
    pub(crate) removed: Totals,
    /// The cases that are due, and that a legal hold keeps.
    pub(crate) held: usize,
    /// The expiries whose grace period is over, and which no checker has seen yet.
    pub(crate) unchecked: usize,
    /// The expiries whose grace period is over, and which wait for the week's batch.
    pub(crate) batched: usize,
    pub(crate) errors: Vec<String>,
}

struct Run<'r> {
    replica: &'r Replica,
    recorder: &'r dyn Recorder,
    /// The newest entry that the run has caused.
    last_entry: Seq,
    /// The open declarations that are known to be void.
    void: BTreeSet<Seq>,
    /// The entries that verdicts depend on, up to but not including `context_end`.
    context: Vec<Entry>,
    context_end: u64,
    waits_for_batch: bool,
    outcome: Outcome,
}

/// Fails only if it cannot start. Later errors are part of the outcome.
pub(crate) async fn expire(replica: &Replica, recorder: &dyn Recorder) -> anyhow::Result<Outcome> {
    run(replica, recorder, false).await
}

/// Like [`expire`], but removes only once a week.
pub(crate) async fn expire_on_schedule(
    replica: &Replica,
    recorder: &dyn Recorder,
) -> anyhow::Result<Outcome> {
    let snapshot = replica.snapshot()?;
    let last = snapshot.expiries.last_removal();
    let mut waits_for_batch = false;
    if last >= snapshot.first.0.max(1)
        && let Some(line) = block_in_place(|| snapshot.lines_at(vec![last]))?.get(&last)
    {
        let removal = Entry::parse(line.as_bytes())?;
        waits_for_batch = removal.tenant == snapshot.tenant()
            && snapshot.checkpoint.sealed() < removal.time.plus_millis(BATCH_INTERVAL_MS);
    }
    run(replica, recorder, waits_for_batch).await
}

async fn run(
    replica: &Replica,
    recorder: &dyn Recorder,
    waits_for_batch: bool,
) -> anyhow::Result<Outcome> {
    let mut run = Run {
        replica,
        recorder,
        last_entry: Seq(0),
        void: BTreeSet::new(),
        context: Vec::new(),
        context_end: 0,
        waits_for_batch,
        outcome: Outcome::default(),
    };
    replica.keep_fresh().await;
    let snapshot = run.catch_up().await?;
    super::binding(&snapshot)?;
    super::require_support(&snapshot)?;

    if let Err(error) = Box::pin(run.all_steps()).await {
        run.outcome.errors.push(format!("{error:#}"));
    }
    Ok(run.outcome)
}

impl Outcome {
    pub(crate) fn summary(&self) -> String {
        let declared = super::describe(self.declared);
        let removed = super::describe(self.removed);
        let mut sentences = vec![format!("Declared {declared}. Removed {removed}.")];
        if self.held > 0 {
            let cases = pluralize(self.held, "case");
            sentences.push(format!("A legal hold keeps {cases}."));
        }
        if self.unchecked > 0 {
            let declarations = pluralize(self.unchecked, "declaration");
            sentences.push(format!("No checker has seen {declarations} yet."));
        }
        if self.batched > 0 {
            let declarations = pluralize(self.batched, "declaration");
            sentences.push(format!("The weekly removal will take {declarations}."));
        }
        sentences.join(" ")
    }

    /// Fails if the run has left anything undone.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        match self.errors.first() {
            Some(error) => {
                bail!("the expiry is incomplete, and the next run continues it: {error}")
            }
            None => Ok(()),
        }
    }
}

impl Run<'_> {
    async fn all_steps(&mut self) -> anyhow::Result<()> {
        // Removing comes first, because it frees the cached results that waited for their cases.
        self.remove_due().await?;
        self.declare_due().await?;

        let binding = super::binding(&self.catch_up().await?)?;
        if binding.grace_days == 0 && self.outcome.declared.entries > 0 {
            self.remove_due().await?;
        }
        Ok(())
    }

    /// Returns a snapshot with all entries that the run has caused.
    async fn catch_up(&self) -> anyhow::Result<Snapshot> {
        let snapshot = self.replica.snapshot();
        if snapshot.is_ok_and(|snapshot| !snapshot.checkpoint.size().covers(self.last_entry)) {
            self.recorder.wait_for_seal(self.last_entry).await?;
        }

        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            Box::pin(self.replica.refresh()).await?;
            let snapshot = self.replica.snapshot()?;
            if snapshot.checkpoint.size().covers(self.last_entry) {
                return Ok(snapshot);
            }

            ensure!(
                Instant::now() < deadline,
                "the replica is behind the ledger"
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn record(&mut self, record: &ExpiryRecord) -> anyhow::Result<Seq> {
        let seq = self.recorder.record(record).await?;
        self.last_entry = self.last_entry.max(seq);
        Ok(seq)
    }

    async fn pause(&self) {
        sleep(RETRY_PAUSE).await;
        self.replica.keep_fresh().await;
    }

    /// Removes the expiries whose grace period is over. One that fails does not hold up the others.
    async fn remove_due(&mut self) -> anyhow::Result<()> {
        let mut failures = BTreeMap::<Seq, u32>::new();
        loop {
            let snapshot = self.catch_up().await?;
            let pending = block_in_place(|| pending::review(&snapshot))?;
            self.void = pending::void(&pending);

            let time = snapshot.checkpoint.sealed();
            let mut due = Vec::new();
            for expiry in pending {
                let has_failed = failures.get(&expiry.declared.seq) == Some(&ATTEMPTS);
                if expiry.end.is_ok_and(|end| end <= time) && !has_failed {
                    due.push(expiry.declared);
                }
            }
            if self.waits_for_batch {
                self.outcome.batched = due.len();
                return Ok(());
            }
            block_in_place(|| self.retain_well_counted(&mut due, &snapshot))?;
            self.retain_checked(&mut due).await?;

            let totals = snapshot.expiries.accounting.totals(snapshot.tenant());
            let Err((seq, error)) = self.remove(&due, totals).await else {
                return self.catch_up().await.map(drop);
            };

            let attempts = failures.entry(seq).or_default();
            *attempts += 1;
            if *attempts == ATTEMPTS {
                self.fail(&error.context(format!("cannot remove the expiry of entry {seq}")))?;
            }
            self.pause().await;
        }
    }

    /// Leaves out the expiries with false counts, so that their subjects are declared again. Nodes
    /// admit one, and its removal would be tampering.
    fn retain_well_counted(
        &mut self,
        due: &mut Vec<Declared>,
        snapshot: &Snapshot,
    ) -> anyhow::Result<()> {
        for declared in &*due {
            let mut counted = Vec::new();
            subjects::each_line_at(snapshot, declared.positions(), |line| {
                let entry = Entry::parse(line.as_bytes())?;
                if is_counted(&entry) {
                    counted.push(entry);
                }
                Ok(())
            })?;

            self.extend_context(snapshot)?;
            let context = Vec::from_iter(&self.context);
            if find_miscount(&context, (&declared.declaration, declared.seq), &counted).is_some() {
                let seq = declared.seq;
                tracing::warn!(
                    "entry {seq} declares an expiry with false counts, so it is ignored"
                );
                self.void.insert(seq);
            }
        }

        due.retain(|declared| !self.void.contains(&declared.seq));
        Ok(())
    }

    /// Leaves out the expiries that a checker must still see, after waiting for it.
    async fn retain_checked(&mut self, due: &mut Vec<Declared>) -> anyhow::Result<()> {
        self.outcome.unchecked = 0;
        let Some(newest) = due.last().map(|declared| declared.seq) else {
            return Ok(());
        };

        let deadline = Instant::now() + CHECKER_TIMEOUT;
        while let Some(size) = self.recorder.checked_size().await? {
            if size.covers(newest) || Instant::now() >= deadline {
                let count = due.len();
                due.retain(|declared| size.covers(declared.seq));
                self.outcome.unchecked = count - due.len();
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Records removals in a row, so that they share one rewrite of each copy. `totals` are the
    /// tenant's before them. An error comes with its declaration.
    async fn remove(
        &mut self,
        due: &[Declared],
        mut totals: Totals,
    ) -> Result<(), (Seq, anyhow::Error)> {
        let floor_ms = due
            .iter()
            .map(|declared| declared.declaration.floor_ms)
            .max();
        let wait_ms = (floor_ms.unwrap_or(0) + IN_FLIGHT_MS).saturating_sub(now().as_millis());
        sleep(Duration::from_millis(wait_ms.min(IN_FLIGHT_MS))).await;

        let mut removed: Vec<&Positions> = Vec::new();
        for declared in due {
            // Two consoles can declare the same subject.
            let mut runs = declared.positions().runs().iter();
            if runs.any(|run| removed.iter().any(|positions| positions.has_any_of(run))) {
                continue;
            }

            let removal = declared.removal(totals);
            let recorded = self.record(&ExpiryRecord::Removal(removal)).await;
            recorded.map_err(|error| (declared.seq, error))?;

            totals = removal.totals;
            removed.push(declared.positions());

            let mut own = declared.declaration.totals();
            if let Some(verdicts) =
                Verdicts::find(&self.context, &declared.declaration, declared.seq)
            {
                own.violations = verdicts.violations();
            }
            self.outcome.removed = self.outcome.removed.plus(own);
        }
        Ok(())
    }

    async fn declare_due(&mut self) -> anyhow::Result<()> {
        // The copies of the requests need the cases that they name.
        let requests = self.copy_open_requests().await?;

        let snapshot = self.catch_up().await?;
        let client = &self.replica.client;
        let void = self.void.clone();
        let terms = (super::policy(&snapshot)?, snapshot.checkpoint.sealed());
        let strays = Strays::load(&snapshot, client).await?;
        let mut planner =
            block_in_place(|| Planner::new(&snapshot, client, terms, &void, &strays))?;
        while let Some(batches) = block_in_place(|| planner.next_page())? {
            self.outcome.held = planner.held.len();
            self.declare_all(batches).await?;
        }
        self.declare_all(Vec::from_iter(requests)).await
    }

    /// Gives the erasure requests that name persons and cases openly hashed copies. Returns the
    /// originals as a batch, if there are any.
    async fn copy_open_requests(&self) -> anyhow::Result<Option<Batch>> {
        let snapshot = self.catch_up().await?;
        let names = Names::from([subjects::case_name(erasure_request::DECISION)]);
        let mut histories = block_in_place(|| subjects::histories(&snapshot, &names))?;
        let Some((subject, history)) = histories.pop_first() else {
            return Ok(None);
        };

        let copied = self.recorder.hash_requests().await?;
        let mut is_copied = true;
        let check = |line: &str| {
            let entry = Entry::parse(line.as_bytes())?;
            is_copied &=
                copied.contains(&entry.seq) || Client::whole_erasure_request(&entry).is_none();
            Ok(())
        };
        block_in_place(|| subjects::each_line(&snapshot, &names, check))?;

        let group = Group {
            members: vec![(subject, history.facts)],
            followers: Vec::new(),
        };
        Ok(is_copied.then(|| Batch {
            rule: None,
            groups: vec![group],
        }))
    }

    /// One batch that fails does not hold up the others.
    async fn declare_all(&mut self, mut batches: Vec<Batch>) -> anyhow::Result<()> {
        batches.reverse();
        while let Some(mut batch) = batches.pop() {
            for attempt in 1..=ATTEMPTS {
                match Box::pin(self.declare(&mut batch, &mut batches)).await {
                    Ok(()) => break,
                    Err(error) if attempt == ATTEMPTS => self.fail(&error)?,
                    Err(_) => self.pause().await,
                }
            }
        }
        Ok(())
    }

    /// Notes an error. Fails if it is one too many.
    fn fail(&mut self, error: &anyhow::Error) -> anyhow::Result<()> {
        tracing::error!("expiry failed: {error:#}");
        self.outcome.errors.push(format!("{error:#}"));
        ensure!(
            self.outcome.errors.len() < FAILURES_MAX,
            "the run has stopped"
        );
        Ok(())
    }

    /// Erases a batch's values, and declares those of its groups that are still due. If their counts
    /// do not fit into a record, some go to `later`.
    async fn declare(&mut self, batch: &mut Batch, later: &mut Vec<Batch>) -> anyhow::Result<()> {
        let mut snapshot = self.catch_up().await?;
        let mut histories = self.retain_due(batch, &snapshot)?;
        let values = values_to_erase(batch, &histories, &snapshot);
        if let Some(seq) = self.recorder.erase(&values).await? {
            self.last_entry = self.last_entry.max(seq);
            snapshot = self.catch_up().await?;
            histories = self.retain_due(batch, &snapshot)?;
        }

        // A hold of another case can protect a value, and one of its own can come at any time.
        let binding = super::binding(&snapshot)?;
        let rule = batch.rule.clone();
        let is_ready = |(subject, _): &(Subject, Facts)| {
            histories.get(subject).is_some_and(|history| {
                let values = history.facts.values_to_erase(snapshot.checkpoint.sealed());
                values.is_empty() && binding.allows(&history.facts, rule.as_deref()).is_ok()
            })
        };
        batch
            .groups
            .retain(|group| group.members.iter().all(is_ready));
        if batch.groups.is_empty() {
            return Ok(());
        }

        let (entries, counted) = block_in_place(|| self.read_fitting(batch, later, &snapshot))?;
        let mut lists = Positions::default();
        for list in entries.lists() {
            lists.push(self.record(&ExpiryRecord::List(list)).await?);
        }

        let first_list = lists.first().context("the expiry has no entries")?;
        let snapshot = self.catch_up().await?;
        block_in_place(|| self.extend_context(&snapshot))?;
        let counts = block_in_place(|| count(&self.context, first_list, &counted));
        let verdicts = block_in_place(|| Verdicts::count(&self.context, first_list, &counted));
        self.recorder.record_verdicts(&verdicts).await?;

        let declaration = entries.declaration(lists, binding.revision, rule.as_deref(), counts);
        let totals = Totals {
            violations: verdicts.violations(),
            ..declaration.totals()
        };
        self.record(&ExpiryRecord::Declaration(declaration)).await?;
        self.outcome.declared = self.outcome.declared.plus(totals);
        Ok(())
    }

    /// Drops the groups that have changed since they were planned, and returns all histories.
    fn retain_due(
        &self,
        batch: &mut Batch,
        snapshot: &Snapshot,
    ) -> anyhow::Result<BTreeMap<Subject, History>> {
        let binding = super::binding(snapshot)?;
        let histories = block_in_place(|| subjects::histories(snapshot, &names_of(&batch.groups)))?;

        let rule = batch.rule.as_deref();
        let is_due = |(subject, planned): &(Subject, Facts)| {
            histories.get(subject).is_some_and(|history| {
                let facts = &history.facts;
                is_unchanged(facts, planned)
                    && is_over(&binding, facts, rule, snapshot)
                    && !is_declared(snapshot, &self.void, facts.lifecycle.last)
            })
        };
        batch
            .groups
            .retain(|group| group.members.iter().all(is_due));
        Ok(histories)
    }

    /// Reads a batch, after halving it until its counts fit. Also returns the entries to count.
    fn read_fitting(
        &mut self,
        batch: &mut Batch,
        later: &mut Vec<Batch>,
        snapshot: &Snapshot,
    ) -> anyhow::Result<(Expiring, Vec<Entry>)> {
        self.extend_context(snapshot)?;
        loop {
            let (entries, counted) = read(snapshot, &batch.groups)?;

            // The lists are not recorded yet, so assume the longest form of their positions.
            let mut lists = Positions::default();
            for (_, number) in entries.lists().iter().zip(1_u64..) {
                lists.push(Seq(number << 32));
            }
            let counts = count(&self.context, Seq(u64::MAX), &counted);
            let draft = entries.declaration(lists, 1 << 32, batch.rule.as_deref(), counts);
            let verdicts = Verdicts::count(&self.context, Seq(1 << 48), &counted);
            let records = [draft.to_object(), verdicts.to_object()];
            let Some(problem) = records.iter().find_map(record_problem) else {
                return Ok((entries, counted));
            };

            let half = batch.groups.len() / 2;
            if half > 0 {
                later.push(Batch {
                    rule: batch.rule.clone(),
                    groups: batch.groups.split_off(half),
                });
                continue;
            }

            // The other results of a case follow it in a later run.
            match batch.groups.first_mut() {
                Some(group) if group.members.len() > 1 => {
                    group.members.truncate(group.members.len() / 2);
                }
                _ => bail!("the declaration {problem}"),
            }
        }
    }

    fn extend_context(&mut self, snapshot: &Snapshot) -> anyhow::Result<()> {
        let kinds = [
            RecordKind::Model.name(),
            roles::KIND,
            settings::KIND,
            Verdicts::KIND,
        ];
        for part in snapshot.parts() {
            if part.seqs.end <= self.context_end || !part.outline.may_have_kind(&kinds) {
                continue;
            }

            let rows = part.read_with_retracted(&["kind"])?;
            let row_kinds = rows.texts("kind");
            let mut seqs = Vec::new();
            for (row, seq) in rows.seqs().iter().enumerate() {
                let is_wanted = row_kinds.get(row).is_some_and(|kind| kinds.contains(&kind));
                if is_wanted && *seq >= self.context_end {
                    seqs.push(*seq);
                }
            }

            for line in part.lines_at(&seqs)?.texts("line").values() {
                let entry = Entry::parse(line.as_bytes())?;
                if is_context(&entry) {
                    self.context.push(entry);
                }
            }
            self.context_end = part.seqs.end;
        }
        Ok(())
    }
}

fn names_of(groups: &[Group]) -> Names {
    let members = groups.iter().flat_map(|group| &group.members);
    members.map(|(subject, _)| subject.to_string()).collect()
}

/// Returns whether a subject has had no record or write since it was planned.
fn is_unchanged(facts: &Facts, planned: &Facts) -> bool {
    facts.first == planned.first && facts.since() == planned.since() && facts.cases == planned.cases
}

fn is_over(binding: &Binding, facts: &Facts, rule: Option<&str>, snapshot: &Snapshot) -> bool {
    let end = binding.end(facts, rule);
    !facts.is_held && end.is_ok_and(|end| end <= snapshot.checkpoint.sealed())
}

/// Returns the erasures that a batch needs before it is declared.
fn values_to_erase(
    batch: &Batch,
    histories: &BTreeMap<Subject, History>,
    snapshot: &Snapshot,
) -> Vec<ValueToErase> {
    let reason = match &batch.rule {
        Some(rule) => format!("{RETENTION_REASON}{rule}"),
        None => REQUEST_REASON.to_owned(),
    };
    let to_value = |subject: &Subject, digest| ValueToErase {
        subject: subject.clone(),
        digest,
        reason: reason.clone(),
    };

    let mut values = Vec::new();
    for group in &batch.groups {
        values.extend(
            group
                .followers
                .iter()
                .map(|result| to_value(result, MARKER)),
        );
        for (subject, _) in &group.members {
            let Some(history) = histories.get(subject) else {
                continue;
            };

            let mut digests = history.facts.values_to_erase(snapshot.checkpoint.sealed());
            if digests.is_empty() && batch.rule.is_none() && !history.facts.is_requested {
                digests.insert(MARKER);
            }
            values.extend(digests.into_iter().map(|digest| to_value(subject, digest)));
        }
    }
    values
}

/// Returns whether the counts depend on an expiring entry.
fn is_counted(entry: &Entry) -> bool {
    entry.n == 1
        || matches!(
            entry.body,
            Body::Erase(_) | Body::RecordAdd(_) | Body::Write(_)
        )
}

/// Returns the summary of some groups' entries, and those of them that the counts depend on.
fn read(snapshot: &Snapshot, groups: &[Group]) -> anyhow::Result<(Expiring, Vec<Entry>)> {
    let mut entries = Expiring::new(snapshot.tenant());
    let mut counted = Vec::new();
    subjects::each_line(snapshot, &names_of(groups), |line| {
        entries.push(line.as_bytes());
        let entry = Entry::parse(line.as_bytes())?;
        if is_counted(&entry) {
            counted.push(entry);
        }
        Ok(())
    })?;

    entries.subjects()?;
    Ok((entries, counted))
}
