//! The settings page. [`forms`] applies its forms.

use askama::Template;
use axum::extract::{Query, State};
use candor_ledger::rules::roles::Role;
use candor_records::judge::findings::Kind;
use candor_records::judge::settings::{
    Alerts, Approvers, Duties, Group, MessageFormat, Organisation, Retention, RetentionRule,
    Schedule, Section, SectionValue, Settings, SignIn, Version, Webhook, parse,
};
use candor_records::value::zone::Zone;

pub(super) mod analyses;
pub(super) mod forms;

use super::access::action::describe_role;
use super::access::session::User;
use super::access::submission::{HiddenFields, Outcome, OutcomeParams};
use super::findings::attention::escape_text;
use super::page::error::{PageResult, render};
use super::page::frame::Frame;
use super::page::unit::{format_time, pluralize};
use super::{Console, Shared};
use crate::settings::from_files;
use crate::settings::laws::{self, LawOutline};
use crate::web::Action;

/// The number of changes that the page lists.
const HISTORY_MAX: usize = 20;

#[derive(Template)]
#[template(path = "settings.html")]
struct SettingsPage {
    outcome: Option<Outcome>,
    may_edit: bool,
    organisation: SectionView<Organisation>,
    duties: SectionView<Duties>,
    retention: SectionView<Retention>,
    schedule: SectionView<Schedule>,
    alerts: SectionView<Alerts>,
    sign_in: SectionView<SignIn>,
    approvers: SectionView<Approvers>,
    /// The webhook and the group that the URL selects for editing, or else empty ones.
    webhook: Webhook,
    group: Group,
    /// The webhooks that this console cannot send to, each with the reason.
    unusable: Vec<(String, String)>,
    has_provider: bool,
    laws: Vec<LawOutline>,
    zones: Vec<String>,
    /// The newest first.
    history: Vec<Version>,
    guard: HiddenFields,
}

/// A section's value in force, and where it comes from.
struct SectionView<T> {
    value: T,
    revision: u64,
    /// Says who saved it, or that it is a file's.
    origin: String,
    is_from_file: bool,
    /// Why it is not in force as it is shown.
    problem: Option<String>,
}

pub(super) async fn page(
    State(console): Shared,
    user: User,
    Query(done): Query<OutcomeParams>,
) -> PageResult {
    let settings = console.replica.settings()?;
    console.monitor.reload(&console.replica);
    let alerts = SectionView::<Alerts>::new(&console, &settings);
    let sign_in = SectionView::<SignIn>::new(&console, &settings);

    let frame = Frame::current();
    let mut webhooks = alerts.value.webhooks.iter();
    let webhook = webhooks.find(|webhook| webhook.name == frame.param("webhook"));
    let mut groups = sign_in.value.groups.iter();
    let group = groups.find(|group| group.name == frame.param("group"));
    let history = settings.history().into_iter().rev().take(HISTORY_MAX);

    let page = SettingsPage {
        history: history.cloned().collect(),
        outcome: done.outcome(&console, &user),
        may_edit: frame.may(Action::Configure),
        organisation: SectionView::new(&console, &settings),
        duties: SectionView::new(&console, &settings),
        retention: SectionView::new(&console, &settings),
        schedule: SectionView::new(&console, &settings),
        approvers: SectionView::new(&console, &settings),
        webhook: webhook.cloned().unwrap_or_default(),
        group: group.cloned().unwrap_or_default(),
        alerts,
        sign_in,
        unusable: console.monitor.unusable_webhooks(),
        has_provider: console.provider.is_some(),
        laws: laws::all()?,
        zones: Zone::names(),
        guard: HiddenFields::new(&user),
    };
    render(&page)
}

impl<T: SectionValue> SectionView<T> {
    fn new(console: &Console, settings: &Settings) -> Self {
        let version = settings.version(T::SECTION);
        let value = match version {
            Some(version) => version.read().map(Some),
            None => from_files(T::SECTION, &console.folder)
                .map_err(|error| format!("{error:#}"))
                .and_then(|fields| fields.map(parse).transpose()),
        };

        let is_from_file = version.is_none() && !matches!(value, Ok(None));
        let origin = match version {
            Some(version) => {
                let actor = Frame::current().person(&version.actor);
                format!("Saved by {actor}, {}", format_time(version.time))
            }
            None if is_from_file => "From a file of this console".to_owned(),
            None => String::new(),
        };

        let mut problem = value.as_ref().err().cloned();
        if version.is_some_and(Version::is_restored) {
            problem.get_or_insert_with(|| restored_notice(T::SECTION).to_owned());
        }
        Self {
            value: value.ok().flatten().unwrap_or_default(),
            revision: settings.revision(T::SECTION),
            origin,
            is_from_file,
            problem,
        }
    }
}

fn restored_notice(section: Section) -> &'static str {
    match section {
        Section::Retention | Section::Schedule => {
            "After a restore, nothing is erased until an administrator checks this and saves it again"
        }
        Section::SignIn => {
            "After a restore, no group can sign in until an administrator checks this and saves it again"
        }
        _ => "A restore repeated this from outside the backup: check it, and save it again",
    }
}

impl SettingsPage {
    fn has_files(&self) -> bool {
        self.retention.is_from_file
            || self.schedule.is_from_file
            || self.alerts.is_from_file
            || self.approvers.is_from_file
    }

    fn has_law(&self, law: &LawOutline) -> bool {
        self.duties.value.laws.iter().any(|id| id == law.id)
    }

    fn law_name<'a>(&'a self, id: &'a str) -> &'a str {
        let law = self.laws.iter().find(|law| law.id == id);
        law.map_or(id, |law| &law.name)
    }

    fn why_unusable(&self, webhook: &Webhook) -> Option<String> {
        let mut unusable = self.unusable.iter();
        let (_, reason) = unusable.find(|(name, _)| *name == webhook.name)?;
        // The reason names a path on the server.
        if self.may_edit {
            Some(reason.replace('`', ""))
        } else {
            Some("its URL or secret is missing or invalid".to_owned())
        }
    }

    fn describe_schedule(&self) -> String {
        let hour = self.schedule.value.hour;
        match self.schedule.value.every_days {
            0 => "The schedule is off, so nothing is erased automatically.".to_owned(),
            1 => format!("The rules run every day at {hour:02}:00 UTC."),
            _ => format!("The rules run every week at {hour:02}:00 UTC."),
        }
    }
}

/// Returns the attribute of a checkbox: as it was sent in a refused form, or else as it is saved.
fn tick(action: &str, name: &str, value: &str, is_saved: bool) -> &'static str {
    Frame::current()
        .form(action)
        .checked_or(name, value, is_saved)
}

fn lists(names: &[String], name: &str) -> bool {
    names.iter().any(|listed| listed == name)
}

fn is_slack(webhook: &Webhook) -> bool {
    webhook.format == MessageFormat::Slack
}

fn describe_kinds(webhook: &Webhook) -> String {
    let kinds = webhook.kinds.iter().filter_map(|name| Kind::named(name));
    let kinds: Vec<_> = kinds.map(|kind| kind.to_string()).collect();
    if kinds.is_empty() {
        return "All findings".to_owned();
    }
    kinds.join(", ")
}

fn describe_period(rule: &RetentionRule) -> String {
    let bound = if rule.at_most { "At most" } else { "At least" };
    format!("{bound} {}", pluralize(rule.days, "day"))
}

fn describe_scope(rule: &RetentionRule) -> String {
    let scope = [
        ("kind", &rule.kind),
        ("model", &rule.model),
        ("category", &rule.category),
    ];
    let terms = scope
        .into_iter()
        .filter_map(|(field, value)| Some(format!("{field} “{}”", escape_text(value.as_ref()?))));
    let terms: Vec<_> = terms.collect();

    match &rule.legacy_sql {
        Some(sql) => format!("SQL from an older file: {}", escape_text(sql)),
        None if terms.is_empty() => "Every case".to_owned(),
        None => format!("Cases with {}", terms.join(", ")),
    }
}

fn describe_roles(group: &Group) -> String {
    let roles = group.roles.iter().filter_map(|name| Role::named(name));
    let mut roles: Vec<_> = roles.map(describe_role).collect();
    roles.extend(group.erases.then(|| describe_role(Role::Erase)));
    if roles.is_empty() {
        return "Only read".to_owned();
    }
    roles.join(", ")
}

/// Lists each role's name and description.
fn role_choices() -> Vec<(&'static str, &'static str)> {
    let choice = |role: &Role| (role.name(), describe_role(*role));
    Role::ALL.iter().map(choice).collect()
}

fn title(version: &Version) -> &'static str {
    match version.section {
        Section::Organisation => "Organisation",
        Section::Duties => "Duties",
        Section::Retention => "Retention rules",
        Section::Schedule => "Retention schedule",
        Section::Alerts => "Alerts",
        Section::SignIn => "Sign-in",
        Section::Approvers => "Earlier approvers",
        Section::Safeguards => "Safeguards",
        Section::People => "Displayed names",
        Section::Fairness => "Analyses of fairness",
    }
}
