//! A tenant's settings, as the ledger records them.
//!
//! Each record has the whole new value of one [`Section`], and a revision. It takes effect only if
//! that revision is higher than the one in force. So of two editors who start from the same
//! revision, the first wins, and every reader agrees on that. Nodes check on admission who may write
//! such a record. The rules of expiry read the section `retention`.

use std::collections::BTreeMap;
use std::fmt;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::value::json::from_canonical;

mod values;

pub use candor_ledger::rules::settings::{DECISION, KIND, is_subject, subject};
pub use values::{
    Alerts, AlwaysLimited, Approvers, Duties, Exemption, Group, MessageFormat, Organisation,
    People, Person, RETENTION_DAYS_MAX, Retention, RetentionRule, Safeguards, Schedule, SignIn,
    Webhook,
};

/// The actor under which a restore repeats later entries.
const RESTORE_ACTOR: &str = "recovery";

/// A part of the settings that is changed as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    Organisation,
    Duties,
    Retention,
    Schedule,
    Alerts,
    SignIn,
    Approvers,
    Safeguards,
    Fairness,
    People,
}

/// The value of a section.
pub trait SectionValue: Default + Serialize + DeserializeOwned {
    const SECTION: Section;

    /// Says what is wrong with the value, if anything.
    fn check(&self) -> Result<(), String>;
}

/// One recorded value of a section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub section: Section,
    pub revision: u64,
    pub seq: Seq,
    /// When the ledger recorded it.
    pub time: Micros,
    /// The authenticated actor who wrote it.
    pub actor: String,
    pub value: Map<String, Value>,
}

/// The history of one tenant's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Includes the versions that never took effect.
    recorded: BTreeMap<Seq, Version>,
}

impl Settings {
    /// Collects the settings among one tenant's entries, given in any order.
    pub fn of<'e>(entries: impl IntoIterator<Item = &'e Entry>) -> Self {
        let mut settings = Self::default();
        for entry in entries {
            settings.add(entry);
        }
        settings
    }

    /// Adds an entry, in any order. Any other than a record of a known section is ignored.
    pub fn add(&mut self, entry: &Entry) {
        if let Some(version) = Version::of(entry) {
            self.recorded.insert(entry.seq, version);
        }
    }

    /// Returns the versions that took effect, oldest first.
    pub fn history(&self) -> Vec<&Version> {
        let mut revisions = BTreeMap::new();
        let mut history = Vec::new();
        for version in self.recorded.values() {
            let revision = revisions.entry(version.section).or_insert(0);
            if version.revision > *revision {
                *revision = version.revision;
                history.push(version);
            }
        }
        history
    }

    /// Returns a section's version in force, unless it was never recorded.
    pub fn version(&self, section: Section) -> Option<&Version> {
        let mut history = self.history().into_iter();
        history.rfind(|version| version.section == section)
    }

    /// Returns a section's revision in force, which is 0 if it was never recorded.
    pub fn revision(&self, section: Section) -> u64 {
        self.version(section).map_or(0, |version| version.revision)
    }

    /// Returns a section's value in force, unless it was never recorded. An invalid value is an
    /// error, and never gives way to an earlier one.
    pub fn get<T: SectionValue>(&self) -> Result<Option<T>, String> {
        self.version(T::SECTION).map(Version::read).transpose()
    }

    /// Like [`Self::get`], for a value that erases or admits. After a restore has repeated it, an
    /// administrator must save it again: the restore's sources may be incomplete or unverified.
    pub fn confirmed<T: SectionValue>(&self) -> Result<Option<T>, String> {
        let section = T::SECTION;
        if self.version(section).is_some_and(Version::is_restored) {
            return Err(format!(
                "a restore repeated the settings `{section}`, and they are suspended until an \
                 administrator saves them again"
            ));
        }
        self.get()
    }

    /// Returns each list of approvers that was replaced, under the entry that replaced it.
    pub fn former_approvers(&self) -> BTreeMap<Seq, Vec<String>> {
        let mut versions = self.history();
        versions.retain(|version| version.section == Section::Approvers);

        let mut lists = BTreeMap::new();
        for (former, next) in versions.iter().zip(versions.iter().skip(1)) {
            let approvers: Approvers = former.read().unwrap_or_default();
            lists.insert(next.seq, approvers.actors);
        }
        lists
    }

    /// Returns the organisation. It is empty unless a valid one is in force.
    pub fn organisation(&self) -> Organisation {
        self.get().ok().flatten().unwrap_or_default()
    }

    /// Returns the duties. Unless valid ones are in force, no law is chosen and no duty is exempt.
    pub fn duties(&self) -> Duties {
        self.get().ok().flatten().unwrap_or_default()
    }
}

impl Version {
    fn of(entry: &Entry) -> Option<Self> {
        let Body::RecordAdd(add) = &entry.body else {
            return None;
        };

        let (section, revision, value) = candor_ledger::rules::settings::read(entry, add)?;
        Some(Self {
            section: Section::named(section)?,
            revision,
            seq: entry.seq,
            time: entry.time,
            actor: entry.actor.clone(),
            value: from_canonical(value),
        })
    }

    /// Parses and checks the value.
    pub fn read<T: SectionValue>(&self) -> Result<T, String> {
        parse(self.value.clone()).map_err(|problem| {
            let Self { section, seq, .. } = self;
            format!("the settings `{section}` in entry {seq} are invalid: {problem}")
        })
    }

    /// Returns whether a restore repeated it from a source outside the backup.
    pub fn is_restored(&self) -> bool {
        self.actor == RESTORE_ACTOR
    }
}

/// Parses and checks a section's value.
pub fn parse<T: SectionValue>(fields: Map<String, Value>) -> Result<T, String> {
    let value: T = serde_json::from_value(fields.into()).map_err(|error| error.to_string())?;
    value.check()?;
    Ok(value)
}

impl Section {
    /// All sections, in the order of display.
    pub const ALL: &[Self] = &[
        Self::Organisation,
        Self::Duties,
        Self::Retention,
        Self::Schedule,
        Self::Alerts,
        Self::SignIn,
        Self::Approvers,
        Self::Safeguards,
        Self::Fairness,
        Self::People,
    ];

    /// Returns the name in records and files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Organisation => "organisation",
            Self::Duties => "duties",
            Self::Retention => "retention",
            Self::Schedule => "schedule",
            Self::Alerts => "alerts",
            Self::SignIn => "sign_in",
            Self::Approvers => "approvers",
            Self::Safeguards => "safeguards",
            Self::Fairness => "fairness",
            Self::People => "people",
        }
    }

    /// Returns the section with this name.
    pub fn named(name: &str) -> Option<Self> {
        let mut all = Self::ALL.iter().copied();
        all.find(|section| section.name() == name)
    }
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
