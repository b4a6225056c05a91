//! The retention page: the rules, what they will erase, the runs, and legal holds.

use std::sync::Arc;

use anyhow::bail;
use askama::Template;
use axum::extract::{Query, State};
use axum::response::Redirect;
use candor_client::{ChangeOptions, NewRecord};

use super::cached::Dated;
use super::runs::RunRow;
use super::status::Status;
use super::submission::{Done, Guard, Outcome, Submission};
use super::{counted, grouped, shown};
use crate::replica::format_time;
use crate::reports::table::Table;
use crate::retention::Rules;
use crate::retention::forecast::Forecast;
use crate::retention::schedule::{self, Schedule};
use crate::web::error::{PageError, PageResult, render};
use crate::web::session::User;
use crate::web::{Console, Shared};

#[derive(Template)]
#[template(path = "tasks/retention.html")]
struct Page {
    outcome: Option<Outcome>,
    /// The problems with the stored rules and schedule. Holds work regardless.
    errors: Vec<String>,
    plan: Option<Plan>,
    schedule: Option<Schedule>,
    runs: Vec<RunRow>,
    tables: Vec<Table>,
    guard: Guard,
    as_of: String,
}

/// Rules and their effect.
#[derive(Template)]
#[template(path = "tasks/forecast.html")]
pub(super) struct Plan {
    /// The name, period and condition of each rule.
    rules: Vec<[String; 3]>,
    replica_days: Option<u32>,
    pub(super) digest: String,
    forecast: Arc<Forecast>,
    records: Option<Table>,
    earlier: Option<String>,
}

pub(super) async fn page(
    State(console): Shared,
    user: User,
    Query(done): Query<Done>,
) -> PageResult {
    let view = console.view().await?;
    let plan = async { Plan::of(&console, &Rules::read(&console.folder)?).await };
    let tables = async {
        anyhow::Ok(vec![
            view.table("holds").await?,
            view.table("erased").await?,
        ])
    };
    let (plan, tables) = tokio::join!(plan, tables);
    let state = schedule::State::read(&console.folder);
    let errors = [plan.as_ref().err(), state.as_ref().err()];
    let errors = errors.iter().flatten().map(|error| format!("{error:#}"));
    let errors = errors.collect();
    let state = state.unwrap_or_default();
    render(&Page {
        outcome: done.outcome(&console, &user),
        errors,
        plan: plan.ok(),
        runs: console.tasks.runs.rows(&state),
        schedule: state.schedule,
        tables: tables?,
        guard: Guard::new(&user),
        as_of: view.snapshot.as_of(),
    })
}

/// Sets or lifts a legal hold.
pub(super) async fn hold(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let (form, client) = (&submission.fields, submission.user.client.clone());
    let fields = serde_json::json!({
        "action": form.get("action"), "approver": form.get("approver"), "reason_code": form.optional("reason"),
    });
    let (id, lifts) = (shown(Some(form.get("id"))), form.get("action") == "lift");
    let subject = candor_records::parse_subject(form.get("id")).map_err(anyhow::Error::msg)?;
    let schema = candor_records::schema_of("hold");
    let record = NewRecord::new(subject, "hold", &schema, &fields.to_string())?;
    let change = async move {
        // This fails unless the case exists: a hold on a mistyped ID would protect nothing.
        let trail = match client.auditlog(&record.subject.to_string()).await {
            Err(error) if error.code() == "UNKNOWN_FINGERPRINT" => {
                bail!("No case has the ID `{id}`. Nothing was changed.")
            }
            trail => trail?,
        };
        let entry = client.add_record(record, ChangeOptions::default()).await?;
        let (status, text) = match (lifts, trail.hold()) {
            (false, _) => (Status::Ok, format!("{id} is under a legal hold.")),
            (true, Some(_)) => (Status::Ok, format!("The hold on {id} is lifted.")),
            (true, None) => (Status::Attention, format!("{id} was not under a hold.")),
        };
        let (seq, actor) = (entry.seq(), &entry.entry.actor);
        let text = format!("{text} Recorded in entry {seq}, under the actor {actor}.");
        Ok(Outcome::new(status, text))
    };
    submission.once(&console, "/retention", change).await
}

pub(super) async fn forecast(
    console: &Arc<Console>,
    rules: &Rules,
) -> anyhow::Result<Dated<Forecast>> {
    let (shared, own_rules) = (Arc::clone(console), rules.clone());
    let compute = async move { Forecast::of(&own_rules, &shared.view().await?.tables).await };
    console.tasks.forecast.get(rules.digest()?, compute).await
}

impl Plan {
    pub(super) async fn of(console: &Arc<Console>, rules: &Rules) -> anyhow::Result<Self> {
        let forecast = forecast(console, rules).await?;
        let mut rows = Vec::new();
        for rule in &rules.rule {
            let (name, days) = rule.days()?;
            let bound = if rule.at_most { "At most" } else { "At least" };
            let period = format!("{bound} {}", counted(days, "day"));
            rows.push([name.to_owned(), period, shown(rule.condition.as_deref())]);
        }
        let records = &forecast.value.records;
        let table = || Table::of("Due now or within 90 days", records);
        Ok(Self {
            rules: rows,
            replica_days: rules.replica_days,
            digest: rules.digest()?,
            records: (!records.is_empty()).then(table).transpose()?,
            earlier: forecast.earlier().map(format_time),
            forecast: forecast.value,
        })
    }

    fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.replica_days.is_none()
    }
}
