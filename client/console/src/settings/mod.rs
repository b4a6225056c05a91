//! Checks and saves the tenant's settings, for the page and the [`command`].
//!
//! The modules that use a section read it from the replica's snapshot.

use std::fmt;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use candor_client::internal::ClientExt as _;
use candor_client::{ChangeOptions, Client};
use candor_ledger::entry::RECORD_LEN_MAX;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::ExpiryRecord;
use candor_ledger::rules::roles::NOW;
use candor_records::judge::settings::{
    Alerts, Approvers, Duties, Organisation, People, Retention, Safeguards, Schedule, Section,
    SectionValue, Settings, SignIn, Version, parse,
};
use candor_records::value::json::to_canonical;
use serde_json::{Map, Value};

pub(crate) mod command;
pub(crate) mod laws;
#[cfg(test)]
mod tests;

use crate::monitoring::saved::SavedAnalyses;
use crate::replica::format_time;
use crate::retention::disputes::Dispute;
use crate::retention::schedule::ScheduleState;
use crate::retention::{Rule, Rules};
use crate::{findings, legacy};

/// The room for a value in a record, beside its section and revision.
const VALUE_LEN_MAX: usize = RECORD_LEN_MAX - 100;

/// A checked value of a section, which is yet to be saved.
pub(crate) struct Change {
    pub(crate) section: Section,
    /// The revision that its author started from.
    base: u64,
    value: Map<String, Value>,
}

/// The error of a change whose author did not see the revision in force.
#[derive(Debug)]
struct Conflict {
    section: Section,
    current: Option<Version>,
}

impl Change {
    /// Checks a section's new value.
    pub(crate) fn new(
        section: Section,
        base: u64,
        fields: Map<String, Value>,
    ) -> anyhow::Result<Self> {
        let value = match section {
            Section::Organisation => checked(fields, check_organisation),
            Section::Duties => checked::<Duties>(fields, laws::check),
            Section::Retention => checked(fields, |rules| Rules::from_setting(rules).map(drop)),
            Section::Schedule => checked::<Schedule>(fields, |_| Ok(())),
            Section::Alerts => checked::<Alerts>(fields, findings::settings::check),
            Section::SignIn => checked::<SignIn>(fields, |_| Ok(())),
            Section::Approvers => checked::<Approvers>(fields, |_| Ok(())),
            Section::Fairness => checked::<SavedAnalyses>(fields, |_| Ok(())),
            Section::People => checked::<People>(fields, |_| Ok(())),
            Section::Safeguards => checked::<Safeguards>(fields, |_| Ok(())),
        }?;

        let len = to_canonical(&value).to_text().len();
        ensure!(
            len <= VALUE_LEN_MAX,
            "the settings `{section}` take {len} bytes, and one record holds {VALUE_LEN_MAX}"
        );
        Ok(Self {
            section,
            base,
            value,
        })
    }

    pub(crate) fn of<T: SectionValue>(base: u64, value: &T) -> anyhow::Result<Self> {
        Self::new(T::SECTION, base, to_fields(value)?)
    }

    /// Returns whether saving it would change nothing. Saving also confirms a restored value.
    fn is_in_force(&self, settings: &Settings) -> bool {
        settings.version(self.section).is_some_and(|version| {
            !version.is_restored() && to_canonical(&version.value) == to_canonical(&self.value)
        })
    }

    /// Fails if the section has changed since its author saw it.
    fn require_current_base(&self, settings: &Settings) -> anyhow::Result<()> {
        if settings.revision(self.section) == self.base {
            return Ok(());
        }
        Err(self.conflict(settings))
    }

    fn conflict(&self, settings: &Settings) -> anyhow::Error {
        anyhow::Error::new(Conflict {
            section: self.section,
            current: settings.version(self.section).cloned(),
        })
    }

    /// Returns what the change does beyond what its author may expect.
    pub(crate) fn warnings(&self) -> Vec<String> {
        if self.section != Section::Retention {
            return Vec::new();
        }
        let retention: Retention = parse(self.value.clone()).unwrap_or_default();
        let rules = Rules::from_setting(&retention).unwrap_or_default();
        rules.rule.iter().filter_map(Rule::scope_warning).collect()
    }

    /// Fails if it would make an SQL condition permanent that is not yet. One may name a person.
    pub(crate) fn refuse_new_sql(&self, settings: &Settings) -> anyhow::Result<()> {
        if self.section != Section::Retention {
            return Ok(());
        }

        let new: Retention = parse(self.value.clone()).map_err(anyhow::Error::msg)?;
        let former: Retention = settings.get().ok().flatten().unwrap_or_default();
        for rule in new.rules.iter().filter(|rule| rule.legacy_sql.is_some()) {
            let mut former = former.rules.iter();
            ensure!(
                former.any(|known| known.legacy_sql == rule.legacy_sql),
                "the rule `{}` selects its cases with SQL, which would become permanent and which no \
                 auditor can apply: select them by kind, model and category, or move a file's rules \
                 as they are with `candor settings import --keep-sql`",
                rule.name
            );
        }
        Ok(())
    }

    /// Fails if it has a maximum that a shorter one always overrides, unless both are in force already.
    pub(crate) fn refuse_new_dispute(&self, settings: &Settings) -> anyhow::Result<()> {
        if self.section != Section::Retention {
            return Ok(());
        }

        let new: Retention = parse(self.value.clone()).map_err(anyhow::Error::msg)?;
        let former: Retention = settings.get().ok().flatten().unwrap_or_default();
        let known = Dispute::all_in(&former);
        for dispute in Dispute::all_in(&new) {
            ensure!(known.contains(&dispute), dispute.describe());
        }
        Ok(())
    }

    /// Records the change under the client's actor. Returns its entry, or `None` if it was in force.
    pub(crate) async fn save(&self, client: &Client) -> anyhow::Result<Option<Seq>> {
        let before = Box::pin(client.settings()).await?;
        if self.is_in_force(&before) {
            return Ok(None);
        }
        self.require_current_base(&before)?;

        // It comes first, so that it covers this change of an earlier release's rules too.
        if self.section == Section::Retention && before.version(Section::Safeguards).is_none() {
            let safeguards = Safeguards {
                minimum_periods: true,
            };
            let saved = Box::pin(Self::of(0, &safeguards)?.save(client)).await;
            saved
                .context("cannot record the safeguard of minimum periods, so nothing was saved")?;
        }

        let value = to_canonical(&self.value);
        let recorded = client
            .record_setting(self.section, self.base + 1, value)
            .await?;
        let seq = recorded.seq();

        // Somebody else may have recorded the same revision since the check above.
        let after = Box::pin(client.settings()).await;
        let after = after.with_context(|| {
            format!("the change is recorded in entry {seq}, but may not have taken effect")
        })?;
        if !after.history().iter().any(|version| version.seq == seq) {
            return Err(self.conflict(&after));
        }
        Ok(Some(seq))
    }
}

/// Confirms the retention settings under the client's actor, if their revision is `expected`. Returns
/// that revision and the confirmation's entry.
pub(crate) async fn confirm_retention(
    client: &Client,
    expected: Option<u64>,
) -> anyhow::Result<(u64, Seq)> {
    let settings = Box::pin(client.settings()).await?;
    settings
        .confirmed::<Retention>()
        .map_err(anyhow::Error::msg)?;
    let version = settings.version(Section::Retention);
    let version =
        version.context("there is nothing to confirm: the ledger has no retention settings")?;
    let author = escaped(&version.actor).to_string();
    let revision = version.revision;
    ensure!(
        expected.is_none_or(|expected| expected == revision),
        "nothing was confirmed: the latest revision is {revision}, by `{author}`. Read it first"
    );

    let roles = Box::pin(client.roles()).await?;
    let caller = client.whoami().await?;
    ensure!(
        roles.first_name(&caller.actor, NOW) != roles.first_name(&version.actor, NOW),
        "`{author}` saved these settings, so another administrator must confirm them"
    );

    let record = ExpiryRecord::Confirmation(revision);
    let recorded = client
        .record_expiry(&record, ChangeOptions::default())
        .await?;
    Ok((revision, recorded.seq()))
}

/// Returns a section's value in the files of the console's directory, if they have one.
pub(crate) fn from_files(
    section: Section,
    folder: &Path,
) -> anyhow::Result<Option<Map<String, Value>>> {
    match section {
        Section::Retention => unless_default(&Rules::read(folder)?.to_setting()?),
        Section::Schedule => unless_default(&ScheduleState::read(folder)?.to_setting()),
        Section::Alerts => unless_default(&findings::settings::from_file(folder)?),
        Section::Fairness => unless_default(&SavedAnalyses::read_file(folder)?),
        Section::Approvers => {
            let actors = legacy::approvers(folder)?;
            unless_default(&Approvers { actors })
        }
        Section::Organisation
        | Section::Duties
        | Section::People
        | Section::SignIn
        | Section::Safeguards => Ok(None),
    }
}

/// Imports each section that only a file has, and warns of those that it cannot.
pub(crate) async fn import_files(client: &Client, folder: &Path, settings: &Settings) {
    for &section in Section::ALL {
        if settings.version(section).is_none()
            && let Err(error) = Box::pin(import_file(section, client, folder, settings)).await
        {
            tracing::warn!("`{section}` is still a file, see `candor settings import`: {error:#}");
        }
    }
}

/// SQL, which may name a person, is left to the command.
async fn import_file(
    section: Section,
    client: &Client,
    folder: &Path,
    settings: &Settings,
) -> anyhow::Result<()> {
    let Some(fields) = from_files(section, folder)? else {
        return Ok(());
    };

    let change = Change::new(section, 0, fields)?;
    change.refuse_new_sql(settings)?;
    change.save(client).await?;
    tracing::info!("imported the settings `{section}` from their file");
    if section == Section::Alerts {
        tracing::info!("keep `alerts.toml`: the webhooks' URLs and secrets stay in it");
    }
    Ok(())
}

fn unless_default<T: SectionValue + PartialEq>(
    value: &T,
) -> anyhow::Result<Option<Map<String, Value>>> {
    if *value == T::default() {
        return Ok(None);
    }
    to_fields(value).map(Some)
}

/// Parses a value, and returns it with its defaults filled in.
fn checked<T: SectionValue>(
    fields: Map<String, Value>,
    check: impl FnOnce(&T) -> anyhow::Result<()>,
) -> anyhow::Result<Map<String, Value>> {
    let value = parse(fields).map_err(anyhow::Error::msg)?;
    check(&value)?;
    to_fields(&value)
}

fn to_fields<T: SectionValue>(value: &T) -> anyhow::Result<Map<String, Value>> {
    match serde_json::to_value(value)? {
        Value::Object(fields) => Ok(fields),
        _ => bail!("the settings `{}` are no object", T::SECTION),
    }
}

fn check_organisation(organisation: &Organisation) -> anyhow::Result<()> {
    if let Some(name) = &organisation.time_zone
        && organisation.zone().is_none()
    {
        let name = escaped(name);
        bail!("unknown time zone `{name}`: expected a name such as Europe/Berlin");
    }
    Ok(())
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the settings `{}` were not changed: ", self.section)?;
        match &self.current {
            Some(version) => write!(
                f,
                "{} saved revision {} at {}, and your change did not start from it",
                escaped(&version.actor),
                version.revision,
                format_time(version.time)
            )?,
            None => f.write_str("the ledger has no revision of them")?,
        }
        f.write_str(". Load them again, and repeat your change")
    }
}

impl std::error::Error for Conflict {}
