//! The history of the minimum periods. One that a change drops or shortens still binds for a while.
//!
//! As with expiry, the delay starts when a second administrator confirms the change. A tenant that
//! has none needs no confirmation.

use std::path::Path;

use anyhow::Context as _;
use candor_client::Client;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::DELAY_DAYS;
use candor_ledger::rules::roles::{Role, Roles};
use candor_ledger::time::Micros;
use candor_records::judge::settings::{Retention, Section};
use candor_storage::file;

use super::{DAY_MICROS, Rule, Rules};
use crate::counts::pluralize;
use crate::governance::Models;
use crate::replica::{Replica, Snapshot, format_time};

/// The minimums that the rules file has had, each set with the time at which it was first read.
const FILE_HISTORY: &str = "retention-minimums.json";

pub(crate) struct Minimums {
    pub(super) all: Vec<Minimum>,
    time: Micros,
}

/// A minimum period, and the time in which it binds.
pub(super) struct Minimum {
    pub(super) rule: Rule,
    pub(super) since: Micros,
    /// `None` while the rules have it, or its end awaits a confirmation.
    pub(super) until: Option<Micros>,
    /// Whether a change has dropped it, and runs must obey it until its end all the same.
    is_kept: bool,
}

/// The minimums of one version of the rules.
struct Version {
    rules: Vec<Rule>,
    since: Micros,
    /// The revision and its author, unless it is a file's.
    saved: Option<(u64, String)>,
}

impl Minimums {
    pub(crate) async fn load(replica: &Replica, folder: &Path) -> anyhow::Result<Self> {
        Self::at(&replica.client, &replica.snapshot()?, folder).await
    }

    pub(crate) async fn at(
        client: &Client,
        snapshot: &Snapshot,
        folder: &Path,
    ) -> anyhow::Result<Self> {
        let mut versions = file_versions(snapshot, folder)?;

        // The ledger can have changes from before the safeguard, which worked at once.
        let history = snapshot.settings.history();
        let safeguard = history
            .iter()
            .find(|version| version.section == Section::Safeguards);
        let is_guarded = |version: &Version, change: Micros| {
            version.saved.is_none() || safeguard.is_some_and(|safeguard| safeguard.time <= change)
        };
        versions.extend(ledger_versions(snapshot));

        let mut all = Vec::new();
        for (position, version) in versions.iter().enumerate() {
            let (_, later) = versions.split_at(position + 1);
            for rule in &version.rules {
                let mut minimum = Minimum {
                    rule: rule.clone(),
                    since: version.since,
                    until: later.first().map(|next| next.since),
                    is_kept: false,
                };
                if let Some(next) = later.first()
                    && !next.rules.iter().any(|other| other.covers(rule))
                {
                    minimum.is_kept = is_guarded(version, next.since);
                    minimum.until = if minimum.is_kept {
                        let roles = roles(client, snapshot).await?;
                        later
                            .iter()
                            .filter_map(|change| change.settled(snapshot, &roles))
                            .min()
                    } else {
                        Some(after_delay(next.since))
                    };
                }
                all.push(minimum);
            }
        }

        Ok(Self {
            all,
            time: snapshot.checkpoint.sealed(),
        })
    }

    /// Returns the earlier minimums that still bind beside these rules.
    pub(super) fn kept_beside<'m>(
        &'m self,
        rules: &'m [Rule],
    ) -> impl Iterator<Item = &'m Minimum> {
        self.all.iter().filter(|minimum| {
            minimum.is_kept
                && minimum.until.is_none_or(|until| self.time < until)
                && !rules.iter().any(|rule| rule.covers(&minimum.rule))
        })
    }
}

impl Minimum {
    /// Says until when a dropped minimum binds.
    pub(super) fn describe(&self, is_in_file: bool) -> anyhow::Result<String> {
        let (name, days) = self.rule.days()?;
        let end = match self.until {
            Some(until) => format_time(until),
            None if is_in_file => {
                format!("{DELAY_DAYS} days after an administrator runs `candor settings import`")
            }
            None => format!(
                "{DELAY_DAYS} days after a second administrator confirms the change, on the Retention page or with `candor settings confirm`"
            ),
        };
        let period = pluralize(days, "day");
        Ok(format!(
            "the earlier minimum `{name}` of {period} still applies, until {end}"
        ))
    }
}

impl Version {
    /// Returns the time from which it replaces the earlier versions, if that is known.
    fn settled(&self, snapshot: &Snapshot, roles: &Roles) -> Option<Micros> {
        // Revoking the other administrator's role just before the change does not spare the confirmation.
        let author = self.saved.as_ref().map(|(_, author)| author.as_str());
        let has_second = roles.tenures().iter().any(|tenure| {
            tenure.role == Role::Administer
                && Some(tenure.holder) != author
                && tenure.granted.time < after_delay(self.since)
                && tenure
                    .revoked
                    .is_none_or(|revoked| self.since < after_delay(revoked.time))
        });
        if !has_second {
            return Some(after_delay(self.since));
        }

        let (number, _) = self.saved.as_ref()?;
        let policy = snapshot.expiries.accounting.policy(snapshot.tenant())?;
        let revision = policy
            .revisions()
            .iter()
            .find(|revision| revision.number == *number)?;
        revision.confirmed.map(after_delay)
    }
}

impl Rule {
    /// Whether it is a minimum that keeps everything that the other does.
    fn covers(&self, other: &Self) -> bool {
        !self.at_most
            && self.days >= other.days
            && (self.condition.is_none() || self.condition == other.condition)
    }
}

fn after_delay(time: Micros) -> Micros {
    Micros(time.0 + u64::from(DELAY_DAYS) * DAY_MICROS)
}

fn minimums_of(retention: &Retention) -> anyhow::Result<Vec<Rule>> {
    let mut rules = Rules::from_setting(retention)?.rule;
    rules.retain(|rule| !rule.at_most && rule.days > Some(0));
    Ok(rules)
}

/// An invalid revision never applied, so it changes nothing.
fn ledger_versions(snapshot: &Snapshot) -> Vec<Version> {
    let history = snapshot.settings.history().into_iter();
    let versions = history
        .filter(|version| version.section == Section::Retention)
        .filter_map(|version| {
            Some(Version {
                rules: minimums_of(&version.read().ok()?).ok()?,
                since: version.time,
                saved: Some((version.revision, version.actor.clone())),
            })
        });
    versions.collect()
}

/// Reads the file's history, and adds its present minimums while it is in force.
fn file_versions(snapshot: &Snapshot, folder: &Path) -> anyhow::Result<Vec<Version>> {
    let path = folder.join(FILE_HISTORY);
    let read = || match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        bytes => anyhow::Ok(serde_json::from_slice(&bytes?)?),
    };
    let mut history: Vec<(u64, Vec<Rule>)> =
        read().with_context(|| format!("cannot read `{}`", path.display()))?;

    if snapshot.settings.version(Section::Retention).is_none()
        && let Ok(present) = Rules::read(folder)
    {
        let rules = minimums_of(&present.to_setting()?)?;
        if history.last().is_none_or(|(_, last)| *last != rules) {
            history.push((snapshot.checkpoint.sealed().0, rules));
            file::replace(&path, serde_json::to_vec(&history)?)
                .with_context(|| format!("cannot write `{}`", path.display()))?;
        }
    }

    let to_version = |(since, rules)| Version {
        rules,
        since: Micros(since),
        saved: None,
    };
    Ok(history.into_iter().map(to_version).collect())
}

/// Returns the tenant's roles, which a pruned replica may lack.
pub(crate) async fn roles(client: &Client, snapshot: &Snapshot) -> anyhow::Result<Roles> {
    if snapshot.first == Seq(0) {
        return Ok(Models::load(snapshot)?.approvals.roles().clone());
    }
    Ok(Box::pin(client.roles()).await?)
}
