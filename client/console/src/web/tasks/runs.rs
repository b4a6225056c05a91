//! Retention runs: started by a user with their own token, or by the schedule with the console's.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use axum::extract::State;
use axum::response::Redirect;
use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_ledger::internal::expiry::Obstacle;
use candor_ledger::rules::roles::{Role, RoleChange};
use candor_records::judge::settings::{self, Retention, Section};
use candor_runtime::now;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::OwnedMutexGuard;
use tokio::task::block_in_place;

use super::{pluralize, record_task};
use crate::replica::CheckResult;
use crate::retention::expiry::{self, recorder::Cluster};
use crate::retention::schedule::{self, Run, Schedule, follows_another_run, next_hour};
use crate::retention::{DAY_MICROS, Rules};
use crate::settings::Change;
use crate::sql::{Engine, Limits};
use crate::web::access::administrator::save;
use crate::web::access::submission::{Outcome, Submission, wait_for_replica};
use crate::web::page::error::{PageError, describe_error};
use crate::web::page::form::Fields;
use crate::web::page::status::Status;
use crate::web::page::unit::format_time;
use crate::web::{Action, Console, Shared};

/// The interval at which the schedule is compared with the clock.
const TICK: Duration = Duration::from_secs(20);

/// How long the browser waits for a run, which then continues in the background.
const RESULT_WAIT: Duration = Duration::from_secs(5);

const REPLICATION_TIMEOUT: Duration = Duration::from_mins(10);

const LIMITS: Limits = Limits {
    memory_bytes: 1 << 30,
    time: Duration::from_mins(10),
};

#[derive(Default)]
pub(super) struct Runs {
    /// Held by the one run that may be in progress.
    running: Arc<tokio::sync::Mutex<()>>,
    /// The number of records that it has processed, and their total.
    progress: Mutex<Option<(usize, usize)>>,
    /// Serializes updates of the stored state.
    file: Mutex<()>,
    /// Why the last scheduled run could not even be stored in the history.
    error: Mutex<Option<String>>,
}

/// A run as the pages show it.
pub(super) struct RunRow {
    pub(super) started: String,
    pub(super) is_scheduled: bool,
    pub(super) actor: String,
    pub(super) status: Status,
    pub(super) state: &'static str,
    pub(super) result: String,
}

/// The inputs of a run.
struct Job {
    console: Arc<Console>,
    client: Client,
    approver: String,
    /// The digest of the rules that the user saw. `None` for a scheduled run.
    confirmed_rules: Option<String>,
    _running: OwnedMutexGuard<()>,
}

/// Ends a scheduled run that is not this console's to make now.
#[derive(Debug)]
struct Postponed;

impl fmt::Display for Postponed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("another console has started a run, or has switched the schedule off")
    }
}

pub(super) async fn run_now(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    form.require_confirmation()?;
    let approver = submission.user.actor.clone();

    let shared = Arc::clone(&console);
    let change = async move {
        let rules = Rules::in_force(&shared.replica, &shared.folder)
            .await?
            .digest()?;
        form.require_seen(&rules, "the rules")?;

        let running = Arc::clone(&shared.tasks.runs.running).try_lock_owned();
        let job = Job {
            _running: running.map_err(|_| anyhow!("A run is in progress. Wait until it ends."))?,
            console: shared,
            client,
            approver,
            confirmed_rules: Some(rules),
        };
        let Ok(run) = tokio::time::timeout(RESULT_WAIT, tokio::spawn(job.run())).await else {
            let text = "The run has started. Reload this page to follow it under Runs.";
            return Ok(Outcome::new(Status::Attention, text.to_owned()));
        };

        let row = RunRow::new(&run??, None);
        let text = format!("{}. {}", row.state, row.result);
        Ok(Outcome::new(row.status, text))
    };
    submission
        .once(&console, Action::Erase, "/retention", change)
        .await
}

/// Switches the schedule on or off. Switching it off is never stale, because that only keeps things.
pub(super) async fn switch(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let approver = submission.user.actor.clone();
    let shared = Arc::clone(&console);
    let change = async move {
        let _changing = shared.tasks.settings.lock().await;
        match form.get("action") {
            "on" => switch_on(&shared, &client, approver, &form).await,
            "off" => record_schedule(&shared, &client, &settings::Schedule::default()).await,
            _ => bail!("Choose whether to switch the schedule on or off."),
        }
    };
    submission
        .once(&console, Action::Configure, "/retention", change)
        .await
}

async fn switch_on(
    console: &Arc<Console>,
    client: &Client,
    approver: String,
    form: &Fields,
) -> anyhow::Result<Outcome> {
    form.require_confirmation()?;
    let every_days = form
        .get("every")
        .parse()
        .ok()
        .filter(|days: &u8| [1, 7].contains(days))
        .context("Choose a daily or a weekly schedule.")?;
    let hour = form.get("hour").parse().ok().filter(|hour: &u8| *hour < 24);
    let hour = hour.context("Choose an hour from 0 to 23.")?;
    let rules = Rules::in_force(&console.replica, &console.folder).await?;
    let revision = console.replica.settings()?.revision(Section::Schedule);
    form.require_seen(
        format!("{revision}.{}", rules.digest()?),
        "the rules or their schedule",
    )?;

    let console_client = &console.replica.client;
    Action::Erase.require(console_client).await.map_err(|error| {
        anyhow!(
            "The schedule stays off. It erases with the console's own token, which needs the right \
             `write`: ask an operator to add it. The cause: {}",
            describe_error(&error)
        )
    })?;

    let schedule = settings::Schedule {
        every_days,
        hour,
        approver: Some(approver),
    };
    let outcome = record_schedule(console, client, &schedule).await?;
    Ok(Box::pin(let_schedule_expire(console, client, outcome)).await)
}

/// Saves the schedule in the settings, for every console.
async fn record_schedule(
    console: &Arc<Console>,
    client: &Client,
    schedule: &settings::Schedule,
) -> anyhow::Result<Outcome> {
    let base = console.replica.settings()?.revision(Section::Schedule);
    let outcome = save(&Change::of(base, schedule)?, client).await?;

    // The change is made. If this fails, the next tick of the schedule catches up.
    let mirror = async {
        wait_for_replica(Arc::clone(console), client.clone()).await?;
        mirror_settings(console).await
    };
    drop(tokio::time::timeout(RESULT_WAIT, mirror).await);
    Ok(outcome)
}

/// Follows an administrator's change that may have made expiry part of the schedule. Gives the
/// console the role for that, and says so in the change's outcome.
pub(super) async fn let_schedule_expire(
    console: &Console,
    administrator: &Client,
    mut outcome: Outcome,
) -> Outcome {
    let sentence = match grant_expiry_if_needed(console, administrator).await {
        Ok(None) => return outcome,
        Ok(Some(actor)) => format!("The schedule acts as {actor}, who now has the role `expire`."),
        Err(error) => format!(
            "The schedule needs the role `expire`, which could not be granted: {}",
            describe_error(&error)
        ),
    };
    outcome.text = format!("{} {sentence}", outcome.text);
    outcome
}

/// Returns the console's actor if it got the role.
async fn grant_expiry_if_needed(
    console: &Console,
    administrator: &Client,
) -> anyhow::Result<Option<String>> {
    let retention: Option<Retention> = console.replica.settings()?.confirmed().ok().flatten();
    let expires = retention.is_some_and(|retention| retention.expire);
    let state = schedule::ScheduleState::read(&console.folder)?;
    if !expires || state.schedule.is_none() {
        return Ok(None);
    }

    let own = &console.replica.client;
    let caller = own.whoami().await?;
    let roles = Box::pin(own.roles()).await?;
    if caller.may("admin") || roles.may_expire(&caller.actor) {
        return Ok(None);
    }

    let grant = RoleChange::grant(Role::Expire, caller.actor.as_str());
    administrator.change_role(&grant).await?;
    Ok(Some(caller.actor))
}

/// Makes this console's schedule that of the settings, once they have one.
async fn mirror_settings(console: &Console) -> anyhow::Result<()> {
    let recorded = console.replica.settings()?;
    let Some(version) = recorded.version(Section::Schedule) else {
        return Ok(());
    };

    let stored = schedule::ScheduleState::read(&console.folder)?.schedule;
    let wanted = recorded.confirmed::<settings::Schedule>();
    let Ok(Some(
        wanted @ settings::Schedule {
            every_days: 1.., ..
        },
    )) = &wanted
    else {
        if stored.is_some() {
            update_stored_state(console, |state| state.schedule = None)?;
        }
        return wanted.map(drop).map_err(anyhow::Error::msg);
    };
    if stored.is_some_and(|stored| stored.entry == version.seq.0) {
        return Ok(());
    }

    let caller = console.replica.client.whoami().await?;
    let schedule = Schedule {
        every_days: wanted.every_days,
        hour: wanted.hour,
        approver: wanted.approver.clone().unwrap_or_default(),
        acts_as: caller.actor,
        enabled_by: version.actor.clone(),
        enabled_at: version.time,
        entry: version.seq.0,
        next: next_hour(now(), wanted.hour),
    };
    update_stored_state(console, |state| state.schedule = Some(schedule))
}

fn require_same_rules(rules: &Rules, digest: &str) -> anyhow::Result<()> {
    ensure!(
        rules.digest()? == digest,
        "The rules have changed since this page was loaded, and nothing was erased. Reload it, and \
         check what they would erase."
    );
    Ok(())
}

/// Starts each scheduled run when it is due. A run that fell into an outage starts at once.
pub(super) async fn follow_schedule(console: Arc<Console>) {
    loop {
        let error = run_if_due(&console)
            .await
            .err()
            .map(|error| format!("{error:#}"));
        console.tasks.runs.set_error(error);
        tokio::time::sleep(TICK).await;
    }
}

async fn run_if_due(console: &Arc<Console>) -> anyhow::Result<()> {
    let due = || {
        let schedule = schedule::ScheduleState::read(&console.folder)?.schedule;
        anyhow::Ok(schedule.filter(|schedule| schedule.next <= now()))
    };
    mirror_settings(console).await?;
    if due()?.is_none() {
        return Ok(());
    }

    if let Some(doubt) = console.clock_doubt().await {
        bail!(doubt);
    }
    // A ledger that is in use is sealed at least every few minutes.
    let sealed = console.replica.snapshot()?.checkpoint.sealed();
    ensure!(
        now().0.saturating_sub(sealed.0) < DAY_MICROS,
        "the run waits, because this console's clock is over a day ahead of the ledger's last \
         checkpoint: check the clock, and that the ledger is running"
    );

    let running = Arc::clone(&console.tasks.runs.running).lock_owned().await;
    // It may have been switched off during a user's run.
    let Some(schedule) = due()? else {
        return Ok(());
    };

    let job = Job {
        console: Arc::clone(console),
        client: console.replica.client.clone(),
        approver: schedule.approver,
        confirmed_rules: None,
        _running: running,
    };
    if let Some(error) = tokio::spawn(job.run()).await??.error {
        tracing::error!("the scheduled retention run failed: {error}");
    }
    Ok(())
}

fn update_stored_state(
    console: &Console,
    change: impl FnOnce(&mut schedule::ScheduleState),
) -> anyhow::Result<()> {
    let _file = console.tasks.runs.file.lock();
    let mut state = schedule::ScheduleState::read(&console.folder)?;
    change(&mut state);
    state.write(&console.folder)
}

impl Job {
    /// Fails only if the history cannot be written. Other errors are part of the result.
    async fn run(self) -> anyhow::Result<Run> {
        let mut run = Run {
            started: now(),
            is_scheduled: self.confirmed_rules.is_none(),
            ..Run::default()
        };
        self.console.tasks.runs.set_progress(None);
        update_stored_state(&self.console, |state| state.start(&run))?;

        let result = Box::pin(self.erase(&mut run)).await;
        if result.as_ref().is_err_and(anyhow::Error::is::<Postponed>) {
            // Its start has put the next attempt off by an hour.
            update_stored_state(&self.console, |state| {
                state.runs.retain(|other| other.started != run.started);
            })?;
            return Ok(run);
        }

        run.error = result.err().map(|error| describe_error(&error));
        run.is_finished = true;
        update_stored_state(&self.console, |state| state.finish(&run))?;
        Ok(run)
    }

    /// Records the run, and erases, prunes and expires what is due. `run` gets the actor and counts.
    async fn erase(&self, run: &mut Run) -> anyhow::Result<()> {
        let console = &self.console;
        let client = &self.client;
        let approver = &self.approver;
        if let Some((_, CheckResult::Invalid(error))) = console.health().checked {
            bail!("the console's copy of the ledger failed its check: {error}");
        }

        let rules = Rules::in_force(&console.replica, &console.folder).await?;
        ensure!(!rules.is_empty(), "there are no retention rules");
        if let Some(digest) = &self.confirmed_rules {
            require_same_rules(&rules, digest)?;
        }

        // A console that cannot erase must not keep another from it.
        let is_shared = run.is_scheduled && console.is_recorded(Section::Schedule)?;
        if is_shared {
            Action::Erase.require(client).await?;
        }

        let fields = json!({
            "approver": approver, "rules_sha256": rules.digest()?, "scheduled": run.is_scheduled,
        });
        let recorded = record_task(client, "retention_run", fields).await?;
        run.actor.clone_from(&recorded.entry.actor);

        // A missing record could be the one that makes a longer rule apply.
        let replicated = wait_for_replica(Arc::clone(console), client.clone());
        let replicated = tokio::time::timeout(REPLICATION_TIMEOUT, replicated).await;
        replicated.context("the console's copy is behind the ledger")??;

        let snapshot = console.replica.snapshot()?;
        if is_shared && block_in_place(|| follows_another_run(&snapshot, &recorded.entry))? {
            bail!(Postponed);
        }

        // The replica may only now have learnt of a change in another console.
        let current = Rules::in_force(&console.replica, &console.folder).await?;
        require_same_rules(&current, &rules.digest()?)?;
        if is_shared {
            mirror_settings(console).await?;
            if schedule::ScheduleState::read(&console.folder)?
                .schedule
                .is_none()
            {
                bail!(Postponed);
            }
        }

        let engine = Engine::new(LIMITS)?;
        let tables = engine
            .tables(&snapshot, Some(client.tenant()), None)
            .await?;
        rules.check(&tables).await?;

        let progress = |done, total| console.tasks.runs.set_progress(Some((done, total)));
        let outcome = rules
            .erase((&console.replica, &tables), client, approver, progress)
            .await?;
        run.erased = outcome.records;
        run.held = outcome.held;
        run.needed = outcome.needed;
        if let Some(error) = outcome.error {
            bail!(
                "{} failed, first the {error}",
                pluralize(outcome.failed, "record")
            );
        }

        rules
            .prune_replica(&console.replica, &tables, client, approver)
            .await?;
        Box::pin(self.expire(run)).await?;

        // Nobody reads the warnings of a scheduled run, and a failure opens a finding.
        match rules.disputes()?.first() {
            Some(question) => bail!("the rest is erased, but {question}"),
            None => Ok(()),
        }
    }

    /// Lets the cases expire that are due, if the settings say so.
    async fn expire(&self, run: &mut Run) -> anyhow::Result<()> {
        let replica = &self.console.replica;
        let binding = expiry::binding(&replica.snapshot()?);
        if matches!(binding, Err(Obstacle::Off | Obstacle::Unconfirmed)) {
            return Ok(());
        }

        self.client.extend_holds().await?;
        let cluster = Cluster {
            client: &self.client,
            approver: &self.approver,
            policy: self
                .console
                .tasks
                .outside_args
                .policy(&self.console.config)?,
        };
        let outcome = if run.is_scheduled {
            expiry::run::expire_on_schedule(replica, &cluster).await?
        } else {
            expiry::run::expire(replica, &cluster).await?
        };
        run.expiry = Some(outcome.summary());
        outcome.check()
    }
}

impl Runs {
    fn set_progress(&self, progress: Option<(usize, usize)>) {
        *self.progress.lock() = progress;
    }

    /// Stores the error of the schedule, and logs it unless it is the same as before.
    fn set_error(&self, error: Option<String>) {
        let mut last = self.error.lock();
        if *last != error
            && let Some(error) = &error
        {
            tracing::error!("cannot follow the retention schedule: {error}");
        }
        *last = error;
    }

    /// Returns the runs, newest first.
    pub(super) fn rows(&self, state: &schedule::ScheduleState) -> Vec<RunRow> {
        let progress = *self.progress.lock();
        let is_running = self.running.try_lock().is_err();
        let mut running = is_running.then(|| match progress {
            Some((done, total)) => format!("Processed {done} of {}.", pluralize(total, "record")),
            None => "Finding the records that are due.".to_owned(),
        });

        let error = self.error.lock().clone();
        let unstored = error.map(|error| Run {
            started: now(),
            is_scheduled: true,
            is_finished: true,
            error: Some(error),
            ..Run::default()
        });

        // Only the newest stored run can be the one in progress.
        let mut rows = Vec::from_iter(unstored.map(|run| RunRow::new(&run, None)));
        rows.extend(
            state
                .runs
                .iter()
                .map(|run| RunRow::new(run, running.take())),
        );
        rows
    }
}

impl RunRow {
    /// `progress` describes the run if it is the one in progress.
    fn new(run: &Run, progress: Option<String>) -> Self {
        let needed = match run.needed {
            0 => String::new(),
            count => {
                format!(
                    " Partly kept {count} until the later turns that repeat them, or their chat, are due."
                )
            }
        };
        let mut counts = format!(
            "Erased the contents of {}; skipped {} under a legal hold.{needed}",
            pluralize(run.erased, "record"),
            run.held
        );
        if let Some(expiry) = &run.expiry {
            counts = format!("{counts} {expiry}");
        }

        let (status, state, result) = match (&run.error, progress) {
            // A run is recorded under its actor before it erases anything.
            (Some(error), _) if run.actor.is_empty() => (
                Status::Failed,
                "Failed",
                format!("Nothing was erased. Error: {error}."),
            ),
            (Some(error), _) => (
                Status::Failed,
                "Failed",
                format!("{counts} Error: {error}. The run may have erased more than it counted."),
            ),
            _ if run.is_finished => (Status::Ok, "Finished", counts),
            (None, Some(progress)) => (Status::Unknown, "Running", progress),
            (None, None) => (
                Status::Failed,
                "Interrupted",
                "The console stopped during this run. The next one erases the rest.".to_owned(),
            ),
        };

        Self {
            started: format_time(run.started),
            is_scheduled: run.is_scheduled,
            actor: run.actor.clone(),
            status,
            state,
            result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_in_progress_is_running_beside_an_error_of_the_schedule() {
        let runs = Runs::default();
        let mut state = schedule::ScheduleState::default();
        state.start(&Run::default());
        runs.set_error(Some("the disk is full".to_owned()));
        let states = || -> Vec<_> { runs.rows(&state).iter().map(|row| row.state).collect() };

        let running = runs.running.try_lock();
        assert_eq!(states(), ["Failed", "Running"]);
        drop(running);
        assert_eq!(states(), ["Failed", "Interrupted"]);
    }
}
