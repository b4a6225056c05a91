//! The value of each section. All of it is permanent, so none has a field for a secret.

use std::collections::BTreeSet;

use candor_ledger::escape::escaped;
use candor_ledger::internal::{expiry, name_problem};
use candor_ledger::rules::roles::Role;
use serde::{Deserialize, Serialize};

use super::{Section, SectionValue};
use crate::judge::findings::Kind;
use crate::record::names;
use crate::value::zone::Zone;

/// The longest period.
pub const RETENTION_DAYS_MAX: u32 = expiry::DAYS_MAX;

const TEXT_CHARS_MAX: usize = 200;
const IDENTIFIER_LEN_MAX: usize = 100;

/// The organisation that a tenant belongs to.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Organisation {
    pub name: Option<String>,
    /// Where the readers of a report can ask, such as a team's mailbox.
    pub contact: Option<String>,
    /// An IANA name, such as `Europe/Berlin`.
    pub time_zone: Option<String>,
}

/// The laws and standards that the organisation states to apply to it.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Duties {
    /// The names of built-in laws, such as `eu-ai-act`.
    pub laws: Vec<String>,
    #[serde(rename = "exemption", skip_serializing_if = "Vec::is_empty")]
    pub exemptions: Vec<Exemption>,
}

/// A duty that the organisation states not to apply to it.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Exemption {
    pub law: String,
    /// The duty's `section` in the law's file, such as `Article 12(3)`.
    pub section: String,
    pub reason: String,
}

/// The rules by which contents are erased, and cases expire. `candor_ledger::internal::expiry` reads these keys
/// too, and lets nothing expire under one that it does not know.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Retention {
    /// Whether whole cases and cached results expire, once a second actor has confirmed it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub expire: bool,
    /// The days from the declaration of an expiry to its removal, if not the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_days: Option<u32>,
    /// The age in days after which a console prunes its replica.
    pub replica_days: Option<u32>,
    #[serde(rename = "rule", skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<RetentionRule>,
}

/// A period for each case that has a record with all of `kind`, `model` and `category` that are set.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RetentionRule {
    pub name: String,
    pub days: u32,
    /// Whether the period is a maximum, and not a minimum.
    #[serde(default)]
    pub at_most: bool,
    /// The regulation that the period comes from. Applying the rule does not need it.
    pub preset: Option<String>,
    pub kind: Option<String>,
    pub model: Option<String>,
    pub category: Option<String>,
    /// The `where` of an imported file. Only a console can apply such a rule, and no verifier.
    pub legacy_sql: Option<String>,
}

impl RetentionRule {
    /// Returns whether the rule is meant for the events and documents of models. One for logs is
    /// not, since a model needs its documents for as long as it is in use.
    pub fn reaches_models(&self) -> bool {
        let sql = self.legacy_sql.as_deref().unwrap_or_default();
        self.kind.as_deref() == Some("model")
            || self.preset.as_deref() == Some("eu-ai-act-documents")
            || sql.contains("'model'")
            || sql.contains("'model:")
    }
}

/// When consoles apply the retention rules by themselves.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Schedule {
    /// 1 or 7, or 0 while the schedule is off.
    pub every_days: u8,
    /// The hour of the day, in UTC.
    pub hour: u8,
    /// The name that the erasures state.
    pub approver: Option<String>,
}

/// How findings are announced.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Alerts {
    /// The console's public URL, for the links in messages.
    pub address: Option<String>,
    /// How long before its deadline a review is nearly due, such as `4h`.
    pub review_notice: Option<String>,
    /// The only actors whose resolutions a console counts, unless it is empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resolvers: Vec<String>,
    #[serde(rename = "webhook", skip_serializing_if = "Vec::is_empty")]
    pub webhooks: Vec<Webhook>,
}

/// A receiver of findings. Each console's operator supplies its URL and its secret.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    pub name: String,
    #[serde(default)]
    pub format: MessageFormat,
    /// The kinds of finding that it gets. Empty stands for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<String>,
    #[serde(default)]
    pub case_ids: bool,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MessageFormat {
    #[default]
    Standard,
    Slack,
}

/// Who may sign in through the identity provider.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SignIn {
    #[serde(rename = "group", skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Group>,
}

/// A group of the identity provider. Its members may sign in, and read the permanent fields. Like
/// invited persons, they have only the roles that they are given.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// Exactly as the provider states it.
    pub name: String,
    #[serde(default)]
    pub roles: Vec<String>,
    /// Whether its members may read contents, such as prompts.
    #[serde(default)]
    pub contents: bool,
    #[serde(default)]
    pub limited: AlwaysLimited,
    /// Whether its members may erase contents.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub erases: bool,
}

/// A group's retired key `limited`. Its value is ignored, but it is stored as `true`: a console of
/// 0.6.0 would otherwise widen the group's rights.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(from = "bool", into = "bool")]
pub struct AlwaysLimited;

impl From<bool> for AlwaysLimited {
    fn from(_: bool) -> Self {
        Self
    }
}

impl From<AlwaysLimited> for bool {
    fn from(_: AlwaysLimited) -> Self {
        true
    }
}

/// The actors whose approvals count until the role `approve` is first granted.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Approvers {
    pub actors: Vec<String>,
}

/// The names by which the console shows people. Records and reports keep the actor.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct People {
    #[serde(rename = "person", skip_serializing_if = "Vec::is_empty")]
    pub persons: Vec<Person>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Person {
    pub actor: String,
    pub name: String,
}

/// The protections that a tenant has switched on for good.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Safeguards {
    /// Whether a change that takes contents out of a minimum period has to wait.
    pub minimum_periods: bool,
}

impl Organisation {
    /// Returns the time zone, if one is set and this program knows it.
    pub fn zone(&self) -> Option<Zone> {
        Zone::named(self.time_zone.as_deref()?)
    }
}

impl Duties {
    /// Returns the statement that a duty does not apply, if there is one.
    pub fn exemption(&self, law: &str, section: &str) -> Option<&Exemption> {
        let mut all = self.exemptions.iter();
        all.find(|exemption| exemption.law == law && exemption.section == section)
    }
}

impl SectionValue for Organisation {
    const SECTION: Section = Section::Organisation;

    fn check(&self) -> Result<(), String> {
        check_optional("name", self.name.as_deref())?;
        check_optional("contact", self.contact.as_deref())?;
        check_optional("time_zone", self.time_zone.as_deref())
    }
}

impl SectionValue for Duties {
    const SECTION: Section = Section::Duties;

    fn check(&self) -> Result<(), String> {
        for law in &self.laws {
            check_identifier("law", law)?;
        }
        for exemption in &self.exemptions {
            check_identifier("law", &exemption.law)?;
            check_text("section", &exemption.section)?;
            check_text("reason", &exemption.reason)?;
        }
        check_unique("law", self.laws.iter())
    }
}

impl SectionValue for Retention {
    const SECTION: Section = Section::Retention;

    fn check(&self) -> Result<(), String> {
        let periods = self.rules.iter().map(|rule| rule.days);
        if periods
            .chain(self.replica_days)
            .chain(self.grace_days)
            .max()
            > Some(RETENTION_DAYS_MAX)
        {
            return Err(format!("a period has more than {RETENTION_DAYS_MAX} days"));
        }

        for rule in &self.rules {
            check_identifier("rule", &rule.name)?;

            // Verifiers have no tables of Unicode, so they compare the name as it stands.
            if let Some(model) = &rule.model
                && !model.trim().is_empty()
                && names::normalise(model) != *model
            {
                let name = &rule.name;
                let stored = escaped(&names::normalise(model)).to_string();
                return Err(format!(
                    "write the model of the rule `{name}` as `{stored}`"
                ));
            }

            let scope = [
                ("kind", &rule.kind),
                ("model", &rule.model),
                ("category", &rule.category),
            ];
            for (field, value) in scope {
                check_optional(field, value.as_deref())?;
                if value.is_some() && rule.legacy_sql.is_some() {
                    let name = &rule.name;
                    return Err(format!("the rule `{name}` has both `{field}` and SQL"));
                }
            }
        }
        Ok(())
    }
}

impl SectionValue for Schedule {
    const SECTION: Section = Section::Schedule;

    fn check(&self) -> Result<(), String> {
        if ![0, 1, 7].contains(&self.every_days) {
            return Err("`every_days` must be 1 or 7, or 0 for off".to_owned());
        }
        if self.hour > 23 {
            return Err("`hour` must be from 0 to 23".to_owned());
        }
        if self.every_days > 0 && self.approver.is_none() {
            return Err("a schedule needs an `approver`".to_owned());
        }
        check_optional("approver", self.approver.as_deref())
    }
}

impl SectionValue for Alerts {
    const SECTION: Section = Section::Alerts;

    fn check(&self) -> Result<(), String> {
        check_optional("address", self.address.as_deref())?;
        check_optional("review_notice", self.review_notice.as_deref())?;
        check_actors(&self.resolvers)?;

        for webhook in &self.webhooks {
            check_identifier("webhook", &webhook.name)?;
            let mut kinds = webhook.kinds.iter();
            if let Some(kind) = kinds.find(|kind| Kind::named(kind).is_none()) {
                let kind = escaped(kind);
                let known = Kind::known_names();
                return Err(format!("unknown kind `{kind}`: expected one of {known}"));
            }
        }
        check_unique("webhook", self.webhooks.iter().map(|webhook| &webhook.name))
    }
}

impl SectionValue for SignIn {
    const SECTION: Section = Section::SignIn;

    fn check(&self) -> Result<(), String> {
        for group in &self.groups {
            check_text("name", &group.name)?;
            let mut roles = group.roles.iter();
            if let Some(role) = roles.find(|role| Role::named(role).is_none()) {
                let role = escaped(role);
                let known: Vec<_> = Role::ALL.iter().copied().map(Role::name).collect();
                let known = known.join(", ");
                return Err(format!("unknown role `{role}`: expected one of {known}"));
            }
        }
        check_unique("group", self.groups.iter().map(|group| &group.name))
    }
}

impl SectionValue for Approvers {
    const SECTION: Section = Section::Approvers;

    fn check(&self) -> Result<(), String> {
        check_actors(&self.actors)
    }
}

impl SectionValue for People {
    const SECTION: Section = Section::People;

    fn check(&self) -> Result<(), String> {
        for person in &self.persons {
            check_text("actor", &person.actor)?;
            check_text("name", &person.name)?;
        }
        check_unique("actor", self.persons.iter().map(|person| &person.actor))?;
        check_unique("name", self.persons.iter().map(|person| &person.name))
    }
}

impl SectionValue for Safeguards {
    const SECTION: Section = Section::Safeguards;

    fn check(&self) -> Result<(), String> {
        if self.minimum_periods {
            return Ok(());
        }
        Err("`minimum_periods` must be `true`: a safeguard cannot be switched off".to_owned())
    }
}

fn check_optional(field: &str, text: Option<&str>) -> Result<(), String> {
    text.map_or(Ok(()), |text| check_text(field, text))
}

fn check_text(field: &str, text: &str) -> Result<(), String> {
    let is_one_line = !text.chars().any(char::is_control);
    if is_one_line && !text.trim().is_empty() && text.chars().count() <= TEXT_CHARS_MAX {
        return Ok(());
    }
    Err(format!(
        "`{field}` must be one line of 1 to {TEXT_CHARS_MAX} characters"
    ))
}

/// Such a name is safe in a path and in SQL. The error does not repeat it: it may be a pasted URL.
fn check_identifier(what: &str, name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if (1..=IDENTIFIER_LEN_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "the name of a {what} must have 1 to {IDENTIFIER_LEN_MAX} letters, digits, `-` and `_`"
    ))
}

fn check_actors(actors: &[String]) -> Result<(), String> {
    for actor in actors {
        if let Some(problem) = name_problem(actor) {
            return Err(format!("the actor `{}` {problem}", escaped(actor)));
        }
    }
    Ok(())
}

fn check_unique<'n>(what: &str, names: impl Iterator<Item = &'n String>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            return Err(format!("the {what} `{}` is listed twice", escaped(name)));
        }
    }
    Ok(())
}
