//! The editor for retention rules. Rules are saved only after their effect was shown.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use askama::Template;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use candor_client::Client;
use candor_ledger::escape::escaped;
use candor_records::judge::settings::{
    RETENTION_DAYS_MAX as DAYS_MAX, Retention, RetentionRule, Section, SectionValue as _, Settings,
};

use super::retention::Plan;
use crate::retention::minimums::Minimums;
use crate::retention::{PRESETS, Rule, Rules, schedule};
use crate::settings::Change;
use crate::web::access::administrator;
use crate::web::access::session::User;
use crate::web::access::submission::{HiddenFields, Outcome, Submission};
use crate::web::page::error::{PageError, PageResult, render};
use crate::web::page::form::{Fields, InField as _, InvalidInput};
use crate::web::page::frame::Frame;
use crate::web::{Action, Console, Shared};

const RULES_MAX: usize = 50;

#[derive(Template)]
#[template(path = "tasks/rules.html")]
struct RulesPage {
    rows: Vec<RuleInput>,
    replica_days: String,
    expiry: ExpiryInput,
    /// The revision that the user started from.
    base: u64,
    error: Option<String>,
    /// The part of the form that has the error, such as `rule-1`.
    invalid_part: String,
    preview: Option<Plan>,
    is_scheduled: bool,
    may_save: bool,
    guard: HiddenFields,
}

/// The settings of expiry as they were typed.
#[derive(Default)]
struct ExpiryInput {
    is_on: bool,
    grace_days: String,
}

/// A rule as it was typed.
#[derive(Clone, Default, PartialEq)]
struct RuleInput {
    preset: String,
    name: String,
    days: String,
    at_most: bool,
    kind: String,
    model: String,
    category: String,
    condition: String,
}

pub(super) async fn page(State(console): Shared, user: User) -> PageResult {
    let settings = console.replica.settings()?;
    let base = settings.revision(Section::Retention);
    let retention = saved_rules(&settings, &console.folder);
    let error = retention
        .as_ref()
        .err()
        .map(|error| format!("The stored rules are invalid: {error:#}"));

    let retention = retention.unwrap_or_default();
    let rows = retention.rules.iter().map(RuleInput::from_rule).collect();
    let days = retention.replica_days.map(|days| days.to_string());
    let days = days.unwrap_or_default();
    let page = RulesPage::new(&console, &user, rows, days, base);
    let grace_days = retention.grace_days.map(|days| days.to_string());
    render(&RulesPage {
        expiry: ExpiryInput {
            is_on: retention.expire,
            grace_days: grace_days.unwrap_or_default(),
        },
        error,
        ..page
    })
}

/// Shows the effect of the posted rules, or saves them if that was shown.
pub(super) async fn change(
    State(console): Shared,
    submission: Submission,
) -> Result<Response, PageError> {
    let form = &submission.fields;
    let rows = RuleInput::from_form(form);
    let parsed = parse(&rows, form.get("replica-days"));
    let settings = console.replica.settings()?;
    let base = settings.revision(Section::Retention);
    let days = form.get("replica-days").to_owned();
    let mut page = RulesPage::new(&console, &submission.user, rows, days, base);
    page.expiry = ExpiryInput {
        is_on: form.has("expire"),
        grace_days: form.get("grace-days").to_owned(),
    };

    let checked = parsed.and_then(|mut retention| {
        retention.expire = page.expiry.is_on;
        retention.grace_days = parse_days(&page.expiry.grace_days).in_field("grace-days")?;
        let change = Change::of(base, &retention)?;
        change.refuse_new_sql(&settings)?;
        change.refuse_new_dispute(&settings)?;
        Ok((Rules::from_setting(&retention)?, change))
    });

    let plan = match checked {
        Ok((rules, change)) if form.get("save") == rules.digest()? => {
            let client = submission.user.client.clone();
            let save = save(Arc::clone(&console), client, rules, change, form.clone());
            match submission
                .once(&console, Action::Configure, "/retention", save)
                .await
            {
                // The editor's own page would not have what was typed.
                Err(PageError::InvalidInput(invalid)) => Err(invalid.into()),
                saved => return Ok(saved?.into_response()),
            }
        }
        Ok((rules, _)) => match require_seen_rules(&console, form) {
            Ok(()) => Plan::compute(&console, &rules).await,
            Err(stale) => Err(stale),
        },
        Err(error) => Err(error),
    };
    match plan {
        Ok(plan) => page.preview = Some(plan),
        Err(error) => {
            let invalid = error.downcast_ref::<InvalidInput>();
            page.invalid_part = invalid
                .map(|invalid| invalid.field.clone())
                .unwrap_or_default();
            page.error = Some(format!("{error:#}"));
        }
    }

    let status = match page.error {
        Some(_) => StatusCode::UNPROCESSABLE_ENTITY,
        None => StatusCode::OK,
    };
    Ok((status, render(&page)?).into_response())
}

fn saved_rules(settings: &Settings, folder: &Path) -> anyhow::Result<Retention> {
    match settings.get().map_err(anyhow::Error::msg)? {
        Some(retention) => Ok(retention),
        None => Rules::read(folder)?.to_setting(),
    }
}

fn require_seen_rules(console: &Console, form: &Fields) -> anyhow::Result<()> {
    let settings = console.replica.settings()?;
    let saved = saved_rules(&settings, &console.folder).unwrap_or_default();
    form.require_seen_values(settings.revision(Section::Retention), "the rules", &saved)
}

/// Saves `change`, unless the form has started from other rules than those in force.
async fn save(
    console: Arc<Console>,
    client: Client,
    rules: Rules,
    change: Change,
    form: Fields,
) -> anyhow::Result<Outcome> {
    // A posted digest does not prove that the conditions were ever checked.
    super::retention::forecast(&console, &rules).await?;

    let folder = &console.folder;
    let _changing = console.tasks.settings.lock().await;
    require_seen_rules(&console, &form)?;

    // This notes the minimums of the file that is about to be replaced.
    Box::pin(Minimums::load(&console.replica, folder)).await?;
    administrator::save(&change, &client).await
}

fn parse(rows: &[RuleInput], replica_days: &str) -> anyhow::Result<Retention> {
    ensure!(
        rows.len() <= RULES_MAX,
        "The editor takes at most {RULES_MAX} rules."
    );

    let rules = (1..).zip(rows).map(|(number, row): (usize, _)| {
        let rule = row.parse().with_context(|| format!("Rule {number}"));
        rule.in_field(&format!("rule-{number}"))
    });
    let retention = Retention {
        rules: rules.collect::<anyhow::Result<_>>()?,
        replica_days: parse_days(replica_days).in_field("replica-days")?,
        ..Retention::default()
    };
    retention.check().map_err(anyhow::Error::msg)?;
    Ok(retention)
}

fn parse_days(text: &str) -> anyhow::Result<Option<u32>> {
    if text.is_empty() {
        return Ok(None);
    }

    let days = text.parse().ok().filter(|days| *days <= DAYS_MAX);
    let invalid = || {
        anyhow!(
            "`{}` is not a number of days from 0 to {DAYS_MAX}",
            escaped(text)
        )
    };
    days.map(Some).ok_or_else(invalid)
}

impl RulesPage {
    fn new(
        console: &Console,
        user: &User,
        mut rows: Vec<RuleInput>,
        replica_days: String,
        base: u64,
    ) -> Self {
        // The empty row lets the user add a rule.
        rows.push(RuleInput::default());
        let state = schedule::ScheduleState::read(&console.folder);
        Self {
            may_save: Frame::current().may(Action::Configure),
            rows,
            replica_days,
            expiry: ExpiryInput::default(),
            base,
            error: None,
            invalid_part: String::new(),
            preview: None,
            is_scheduled: state.is_ok_and(|state| state.schedule.is_some()),
            guard: HiddenFields::new(user),
        }
    }

    fn error_in(&self, part: &str) -> Option<&str> {
        if self.invalid_part == part {
            self.error.as_deref()
        } else {
            None
        }
    }
}

impl RuleInput {
    fn from_rule(rule: &RetentionRule) -> Self {
        Self {
            preset: rule.preset.clone().unwrap_or_default(),
            name: rule.name.clone(),
            days: rule.days.to_string(),
            at_most: rule.at_most,
            kind: rule.kind.clone().unwrap_or_default(),
            model: rule.model.clone().unwrap_or_default(),
            category: rule.category.clone().unwrap_or_default(),
            condition: rule.legacy_sql.clone().unwrap_or_default(),
        }
    }

    /// Returns the rows of a form that are neither empty nor removed.
    fn from_form(form: &Fields) -> Vec<Self> {
        let numbers = (1_usize..).take_while(|number| form.has(&format!("name-{number}")));
        let remaining = numbers.filter(|number| !form.has(&format!("remove-{number}")));
        let rows = remaining.map(|number| {
            let field = |name| form.get(&format!("{name}-{number}")).to_owned();
            Self {
                preset: field("preset"),
                name: field("name"),
                days: field("days"),
                at_most: field("bound") == "maximum",
                kind: field("kind"),
                model: field("model"),
                category: field("category"),
                condition: field("where").replace("\r\n", "\n"),
            }
        });
        rows.filter(|row| *row != Self::default()).collect()
    }

    fn parse(&self) -> anyhow::Result<RetentionRule> {
        let optional = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let rule = Rule {
            preset: optional(&self.preset),
            name: optional(&self.name),
            days: parse_days(&self.days)?,
            at_most: self.at_most,
            condition: optional(&self.condition),
        };
        // This also validates the rule's name and its preset.
        let mut rule = rule.to_setting()?;

        if [&self.kind, &self.model, &self.category]
            .iter()
            .any(|field| !field.is_empty())
        {
            ensure!(
                self.condition.is_empty(),
                "select the cases either by kind, model and category, or with SQL"
            );
            rule.kind = optional(&self.kind).or(rule.kind);
            rule.model = optional(&self.model);
            rule.category = optional(&self.category);
        }
        Ok(rule)
    }
}
