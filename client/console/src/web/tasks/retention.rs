//! The retention page: the rules, what they will erase, the runs, and legal holds.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Redirect;
use candor_client::internal::ClientExt as _;
use candor_client::{CaseMember, Client, ErrorCode};
use candor_records::judge::settings::Section;

use super::cached::Dated;
use super::expiry::ExpirySection;
use super::runs::RunRow;
use super::{escape_text, format_thousands, pluralize, unfinished};
use crate::reports::table::Table;
use crate::retention::Rules;
use crate::retention::forecast::Forecast;
use crate::retention::schedule::{self, Schedule};
use crate::web::access::session::User;
use crate::web::access::submission::{HiddenFields, Outcome, OutcomeParams, Submission};
use crate::web::page::error::{PageError, PageResult, render};
use crate::web::page::form::{Fields, InField as _, invalid};
use crate::web::page::frame::{Frame, url};
use crate::web::page::status::Status;
use crate::web::page::unit::{format_time, sentence};
use crate::web::{Action, Console, Shared};
use candor_records::record::names::display_subject;

#[derive(Template)]
#[template(path = "tasks/retention.html")]
struct RetentionPage {
    outcome: Option<Outcome>,
    /// The problems with the stored rules and schedule. Holds work regardless.
    errors: Vec<String>,
    plan: Option<Plan>,
    expiry: ExpirySection,
    schedule: Option<Schedule>,
    runs: Vec<RunRow>,
    tables: Vec<Table>,
    may_configure: bool,
    /// The revision of the settings' schedule.
    revision: u64,
    /// The revision of the rules, if it shortens a minimum and the user can confirm that.
    confirmable: Option<u64>,
    guard: HiddenFields,
    as_of: String,
}

/// Rules and their effect.
#[derive(Template)]
#[template(path = "tasks/forecast.html")]
pub(super) struct Plan {
    /// The name, period and condition of each rule.
    rules: Vec<[String; 3]>,
    replica_days: Option<u32>,
    expires: bool,
    awaits_confirmation: bool,
    pub(super) digest: String,
    forecast: Arc<Forecast>,
    records: Option<Table>,
    earlier: Option<String>,
}

pub(super) async fn page(
    State(console): Shared,
    user: User,
    Query(done): Query<OutcomeParams>,
) -> PageResult {
    let view = console.view().await?;
    let plan = async {
        let rules = Rules::in_force(&console.replica, &console.folder).await?;
        Plan::compute(&console, &rules).await
    };
    let tables = async {
        anyhow::Ok(vec![
            view.table("holds").await?,
            view.table("erased").await?,
        ])
    };
    let (plan, tables) = tokio::join!(plan, tables);

    let state = schedule::ScheduleState::read(&console.folder);
    let errors = [plan.as_ref().err(), state.as_ref().err()];
    let errors = errors
        .iter()
        .flatten()
        .map(|error| format!("{error:#}"))
        .collect();
    let state = state.unwrap_or_default();

    let frame = Frame::current();
    let is_administrator = frame.may(Action::Configure);
    let revision = view.snapshot.settings.revision(Section::Schedule);
    let expiry = ExpirySection::load(&console, &user, &view.snapshot, is_administrator).await?;

    // The section on expiry has the same form.
    let is_awaited = plan
        .as_ref()
        .is_ok_and(|plan| plan.awaits_confirmation && !plan.expires);
    let confirmable = (is_awaited && is_administrator)
        .then(|| view.snapshot.settings.revision(Section::Retention));

    render(&RetentionPage {
        confirmable,
        expiry,
        may_configure: frame.may(Action::Configure),
        revision,
        outcome: done.outcome(&console, &user),
        errors,
        plan: plan.ok(),
        runs: console.tasks.runs.rows(&state),
        schedule: state.schedule,
        tables: tables?,
        guard: HiddenFields::new(&user),
        as_of: view.snapshot.as_of(),
    })
}

/// Sets or lifts a legal hold, from the retention page.
pub(super) async fn hold(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let action = hold_action(&submission.fields);
    let change = hold_by(&submission);
    submission
        .once(&console, action, "/retention", change)
        .await
}

/// Like [`hold`], from the page of the case.
pub(super) async fn hold_case(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let page = url("/case", &[("id", submission.fields.get("id"))]);
    let action = hold_action(&submission.fields);
    let change = hold_by(&submission);
    submission.once(&console, action, &page, change).await
}

pub(super) fn hold_action(form: &Fields) -> Action {
    if form.get("action") == "lift" {
        Action::LiftHold
    } else {
        Action::SetHold
    }
}

fn hold_by(submission: &Submission) -> impl Future<Output = anyhow::Result<Outcome>> + use<> {
    let user = &submission.user;
    let form = submission.fields.clone();
    change_hold(user.client.clone(), user.actor.clone(), form)
}

async fn change_hold(client: Client, approver: String, form: Fields) -> anyhow::Result<Outcome> {
    let subject = candor_records::parse_subject(form.get("id")).in_field("id")?;
    let id = escape_text(Some(form.get("id")));
    let reason = if form.get("reason").is_empty() {
        None
    } else {
        Some(form.word("reason")?)
    };

    // This fails unless the case exists: a hold on a mistyped ID would protect nothing.
    client.flush_gateways().await?;
    let mut is_held = false;
    let set = client.cases_of(&subject).await?;
    let cases = set.members().iter().map(CaseMember::subject);
    for case in cases.chain([subject.clone()]) {
        match client.auditlog(&case.to_string()).await {
            Err(error) if error.error_code() != Some(ErrorCode::UnknownFingerprint) => {
                return Err(error.into());
            }
            Err(_) if set.members().is_empty() => {
                let message = format!("No case has the ID `{id}`. Nothing was changed.");
                return Err(invalid("id", message));
            }
            trail => is_held |= trail.is_ok_and(|trail| trail.hold().is_some()),
        }
    }

    let (change, status, text) = match form.get("action") {
        "set" => {
            let change = client.set_hold(&subject, &approver, reason.as_deref());
            (
                change.await?,
                Status::Ok,
                format!("{id} is under a legal hold."),
            )
        }
        "lift" => {
            let change = client.lift_hold(&subject, &approver, reason.as_deref());
            if is_held {
                (
                    change.await?,
                    Status::Ok,
                    format!("The hold on {id} is lifted."),
                )
            } else {
                (
                    change.await?,
                    Status::Attention,
                    format!("{id} was not under a hold."),
                )
            }
        }
        _ => {
            return Err(invalid(
                "action",
                "Choose whether to set or to lift the hold.",
            ));
        }
    };

    Ok(describe_hold_change(&change, status, &text))
}

pub(super) fn describe_hold_change(
    change: &candor_client::HoldChange,
    status: Status,
    text: &str,
) -> Outcome {
    let seq = change.recorded.seq();
    let actor = Frame::current().person(&change.recorded.entry.actor);
    let warnings = change.warnings.iter().map(|warning| sentence(warning));
    let name = |case| {
        display_subject(case)
            .trim_start_matches("decision:")
            .to_owned()
    };
    Outcome {
        next_steps: change.waiting.iter().map(unfinished::next_step).collect(),
        details: vec![
            ("Check this", warnings.collect()),
            ("Also changed", change.cases.iter().map(name).collect()),
        ],
        ..Outcome::new(
            status,
            format!("{text} Recorded in entry {seq}, by {actor}."),
        )
    }
}

/// Returns the forecast for these rules, or a recent one if computing it takes long.
pub(super) async fn forecast(
    console: &Arc<Console>,
    rules: &Rules,
) -> anyhow::Result<Dated<Forecast>> {
    let shared = Arc::clone(console);
    let task_rules = rules.clone();
    let compute = async move {
        let rules = task_rules.with_holds(&shared.replica.client).await?;
        Forecast::compute(&rules, &shared.view().await?.tables).await
    };
    console.tasks.forecast.get(rules.digest()?, compute).await
}

impl Plan {
    pub(super) async fn compute(console: &Arc<Console>, rules: &Rules) -> anyhow::Result<Self> {
        let forecast = forecast(console, rules).await?;
        let mut rows = Vec::new();
        for rule in &rules.rule {
            let (name, days) = rule.days()?;
            let bound = if rule.at_most { "At most" } else { "At least" };
            let period = format!("{bound} {}", pluralize(days, "day"));
            rows.push([
                name.to_owned(),
                period,
                escape_text(rule.condition.as_deref()),
            ]);
        }

        let records = &forecast.value.records;
        let table = if records.is_empty() {
            None
        } else {
            Some(
                Table::from_batches("Due now or within 90 days", records)?
                    .in_zone(&Frame::current().zone),
            )
        };

        Ok(Self {
            rules: rows,
            replica_days: rules.replica_days,
            expires: rules.expire,
            awaits_confirmation: rules.awaits_confirmation,
            digest: rules.digest()?,
            records: table,
            earlier: forecast.earlier().map(format_time),
            forecast: forecast.value,
        })
    }

    fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.replica_days.is_none() && !self.expires
    }
}
