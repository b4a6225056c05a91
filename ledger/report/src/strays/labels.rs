//! Compares the names that a record states with those of a scope.

use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::Entry;
use candor_ledger::index::Event;
use candor_records::case::model_identity::{ModelIdentity, VersionedName};
use candor_records::record::names;
use candor_records::record::schema::{Field, Json, RecordKind, field};
use candor_records::record::view::{Record, value_text};
use serde::{Deserialize, Serialize};

use crate::scope::Scope;

/// The kinds of the records that the index lists as events.
const EVENT_KINDS: [RecordKind; 5] = [
    RecordKind::Agent,
    RecordKind::ApiCall,
    RecordKind::Decision,
    RecordKind::Inference,
    RecordKind::Tool,
];

/// The kind that ingestion gives to a line without an ID.
const LOG_KIND: &str = "log";

/// The characters of a name that a description quotes.
const NAME_CHARS_MAX: usize = 60;

/// The reason why a record may be missing from a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Reason {
    /// It is a dead letter, so nothing is known of its model.
    Rejected,
    /// It looks like a decision, but has another kind, or belongs to no case.
    UnknownKind,
    /// It names no model.
    NoModel,
    /// It names no version.
    NoVersion,
    /// It names no category.
    NoCategory,
    /// A name differs only in case, spacing, punctuation or type.
    Spelling,
    /// Only the provider's response names the model or the version.
    Alias,
    /// It was recorded in the period, over a day after the time that it states.
    Late,
    /// It matches, but its case did not fit into the report.
    NoRoom,
}

/// Everything about a record that decides which reports it may belong to, except its time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent fact")]
pub struct Labels {
    pub(super) kind: String,
    pub(super) actor: String,
    /// The actor for whom a gateway recorded it.
    caller: Option<String>,
    pub(super) model: Option<String>,
    pub(super) version: Option<String>,
    pub(super) category: Option<String>,
    observed_model: Option<String>,
    /// Whether the index lists it as an event.
    pub(super) is_event: bool,
    pub(super) is_late: bool,
    /// Whether it is an attempt that no model answered, which no report misses.
    pub(super) is_unanswered: bool,
    /// Whether a name is not stored as a string, so that the index ignores it.
    pub(super) has_other_type: bool,
}

/// The key of a record's model, and whether the record is a call.
pub(super) type Sort = (String, bool);

/// How a record's names relate to a scope's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    Exact,
    Near(Reason),
    Other,
}

impl Labels {
    /// Returns whether [`Labels::of`] can accept a record of this kind.
    pub fn may_have_kind(kind: &str) -> bool {
        RecordKind::parse(kind)
            .is_none_or(|kind| kind == RecordKind::Unfit || EVENT_KINDS.contains(&kind))
    }

    /// Reads an event, or a record that may have been meant as one.
    pub fn of(entry: &Entry) -> Option<Self> {
        let record = Record::of(entry)?;
        let is_event = Event::of(entry).is_some();
        if !is_event && !resembles_event(record) {
            return None;
        }

        let text = |field: Field<Json>| {
            let text = value_text(record.get(field)?);
            (!name_key(&text).is_empty()).then(|| text.into_owned())
        };
        let named = [
            field::MODEL.raw(),
            field::MODEL_VERSION.raw(),
            field::CATEGORY.raw(),
        ];
        let mut values = named.into_iter().filter_map(|field| record.get(field));
        Some(Self {
            kind: record.body.kind.clone(),
            actor: entry.actor.clone(),
            caller: record.get(field::GATEWAY_CALLER).map(str::to_owned),
            model: text(field::MODEL.raw()),
            version: text(field::MODEL_VERSION.raw()),
            category: text(field::CATEGORY.raw()),
            observed_model: text(field::OBSERVED_MODEL.raw()),
            is_event,
            is_late: record.is_late(),
            is_unanswered: record.is_unanswered(),
            has_other_type: values.any(|value| value.as_str().is_none()),
        })
    }

    /// Returns whether it is an event that was recorded within a day of the time that it states.
    pub fn is_timely_event(&self) -> bool {
        self.is_event && !self.is_late
    }

    /// Returns the actors behind the record. They can close no finding on strays, whatever its
    /// records and period: whoever makes decisions cannot declare that a report has them all.
    pub fn writers(&self) -> impl Iterator<Item = String> {
        std::iter::once(self.actor.clone()).chain(self.caller.clone())
    }

    /// Compares the names with a scope's. A model's records lack a category only if others of
    /// their [sort](Self::sort) have one: many models have none, and a call's is on its decision.
    pub(super) fn fit(&self, scope: &Scope, sort_has_categories: bool) -> Fit {
        let has_sort =
            self.is_event && (self.is_call() || (self.model.is_some() && scope.model.is_none()));
        let category = match (&scope.category, &self.category) {
            (None, _) => Fit::Exact,
            (Some(wanted), Some(own)) => compare(wanted, own, name_key),
            (Some(_), None) if has_sort && !sort_has_categories => Fit::Other,
            (Some(_), None) => self.lacks(Reason::NoCategory),
        };
        let fits = [self.fit_model(scope), category];

        if fits.contains(&Fit::Other) || (self.is_unanswered && fits != [Fit::Exact; 2]) {
            Fit::Other
        } else if self.kind == RecordKind::Unfit {
            Fit::Near(Reason::Rejected)
        } else if !self.is_event {
            Fit::Near(Reason::UnknownKind)
        } else if let Some(near) = fits.into_iter().find(|fit| *fit != Fit::Exact) {
            near
        } else if self.has_other_type && scope.is_narrowed() {
            Fit::Near(Reason::Spelling)
        } else {
            Fit::Exact
        }
    }

    fn fit_model(&self, scope: &Scope) -> Fit {
        let Some(wanted) = &scope.model else {
            return Fit::Exact;
        };
        let wanted_key = model_key(wanted);
        let spellings = self.spellings();
        if spellings.is_empty() {
            return self.lacks(Reason::NoModel);
        }

        // A provider may put the model and its version into one name.
        let joined = scope
            .version
            .as_ref()
            .map(|version| format!("{wanted_key}{}", name_key(version)));
        let is_joined = |(name, _): &VersionedName<'_>| Some(model_key(name)) == joined;
        let own = self.model.as_deref().unwrap_or_default();
        let name = compare(wanted, own, model_key);
        if name != Fit::Exact && spellings.iter().any(is_joined) {
            return Fit::Near(Reason::Alias);
        }

        let mut named = spellings;
        named.retain(|(name, _)| model_key(name) == wanted_key);
        let name = match name {
            _ if named.is_empty() => return Fit::Other,
            Fit::Other => Fit::Near(Reason::Alias),
            name => name,
        };
        let Some(wanted_version) = &scope.version else {
            return name;
        };

        let stated = match &self.version {
            Some(own) if name != Fit::Near(Reason::Alias) => {
                compare(wanted_version, own, version_key)
            }
            _ => Fit::Other,
        };
        // A response that only repeats the model's name says nothing about its version.
        let mut versions: Vec<_> = named.iter().filter_map(|(_, version)| *version).collect();
        versions.retain(|version| model_key(version) != wanted_key);
        let is_wanted = |version: &&str| version_key(version) == version_key(wanted_version);
        match stated {
            Fit::Exact => name,
            Fit::Near(_) => stated,
            Fit::Other if versions.iter().any(is_wanted) => Fit::Near(Reason::Alias),
            Fit::Other if !versions.is_empty() => Fit::Other,
            Fit::Other if name == Fit::Near(Reason::Alias) => name,
            Fit::Other => self.lacks(Reason::NoVersion),
        }
    }

    /// Returns the fit of a record that lacks a name. Only the use of a model needs one.
    fn lacks(&self, reason: Reason) -> Fit {
        if !self.is_event || self.is_call() || self.kind == RecordKind::Decision {
            Fit::Near(reason)
        } else {
            Fit::Other
        }
    }

    pub(super) fn is_call(&self) -> bool {
        self.kind == RecordKind::Inference
    }

    /// Returns each name and version that the record gives its model.
    pub(super) fn spellings(&self) -> Vec<VersionedName<'_>> {
        let observed = self.observed_model.as_deref();
        let version = self.version.as_deref();
        let Some(model) = self.model.as_deref().or(observed) else {
            return Vec::new();
        };
        if observed.is_none() && !self.is_call() {
            return vec![(model, version)];
        }
        ModelIdentity::of_call(model, version, observed).spellings()
    }

    /// Returns the sorts that have categories, if this record states one.
    pub(super) fn categorised_sorts(&self) -> Vec<Sort> {
        if self.category.is_none() {
            return Vec::new();
        }
        let (model, is_call) = self.sort();
        vec![(model.clone(), is_call), (model, false)]
    }

    pub(super) fn sort(&self) -> Sort {
        (
            model_key(self.model.as_deref().unwrap_or_default()),
            self.is_call(),
        )
    }

    /// Returns the id of the finding on such records. It does not depend on a scope, so one
    /// resolution counts in every report.
    pub(super) fn finding(&self, reason: Reason) -> String {
        let names = [
            &self.model,
            &self.version,
            &self.category,
            &self.observed_model,
        ];
        let (cause, parts) = match reason {
            Reason::Rejected => ("rejected", vec![self.actor.as_str()]),
            Reason::UnknownKind => ("kind", vec![self.kind.as_str()]),
            Reason::Late => ("late", vec![self.actor.as_str()]),
            _ => {
                let names = names.map(|name| name.as_deref().unwrap_or_default());
                ("names", names.to_vec())
            }
        };

        // 0xff separates the texts unambiguously, because it never occurs in UTF-8.
        let texts = ["stray", cause].into_iter().chain(parts);
        let bytes: Vec<_> = texts.flat_map(|text| [text.as_bytes(), &[0xff]]).collect();
        let digest = sha256_parts(&bytes);
        let prefix = digest.first_chunk().copied().unwrap_or_default();
        // Like every finding's id, it has 20 hex digits.
        format!("f{:020x}", u128::from_be_bytes(prefix) >> 48)
    }

    /// Names what the records of one [finding](Self::finding) have in common. It is not escaped.
    pub(super) fn describe(&self, reason: Reason) -> String {
        let quote = |label: &str, name: &str| {
            let name: String = names::display(name).chars().take(NAME_CHARS_MAX).collect();
            format!("{label} \"{name}\"")
        };
        match reason {
            Reason::Rejected | Reason::Late => quote("recorded by", &self.actor),
            Reason::UnknownKind => quote("kind", &self.kind),
            _ => {
                let names = [
                    ("model", &self.model),
                    ("version", &self.version),
                    ("category", &self.category),
                    ("answered by", &self.observed_model),
                ];
                let stated = names
                    .into_iter()
                    .filter_map(|(label, name)| Some(quote(label, name.as_deref()?)));
                stated.collect::<Vec<_>>().join(", ")
            }
        }
    }
}

impl Reason {
    /// Returns the reason as the end of a sentence about one event or several.
    pub fn in_words(self) -> &'static str {
        match self {
            Self::Rejected => "rejected as invalid",
            Self::UnknownKind => "like a decision, but of an unknown kind or without a case",
            Self::NoModel => "without a model",
            Self::NoVersion => "without a version",
            Self::NoCategory => "without a category",
            Self::Spelling => "with another spelling of the model, version or category",
            Self::Alias => "with the model or version under another name",
            Self::Late => "logged over a day after the stated time",
            Self::NoRoom => "left out for lack of room",
        }
    }
}

/// Returns whether a record that the index does not list may have been meant as an event.
fn resembles_event(record: Record<'_>) -> bool {
    match record.kind() {
        // Contents that were too large have this kind too, but their record is in the ledger.
        Some(RecordKind::Unfit) => {
            let contents = &record.body.content;
            record.has(field::ORIGINAL)
                || contents.is_empty()
                || contents.contains_key(field::ORIGINAL.name())
        }
        Some(kind) => EVENT_KINDS.contains(&kind),
        None => {
            let key = name_key(&record.body.kind);
            let is_meant = |kind: &RecordKind| key.trim_end_matches('s') == name_key(kind.name());
            EVENT_KINDS.iter().any(is_meant)
                || record.has(field::PREDICTION)
                || (record.has(field::MODEL) && record.body.kind != LOG_KIND)
        }
    }
}

fn compare(wanted: &str, own: &str, key: fn(&str) -> String) -> Fit {
    if wanted == own {
        Fit::Exact
    } else if key(wanted) == key(own) {
        Fit::Near(Reason::Spelling)
    } else {
        Fit::Other
    }
}

/// Returns a stored name as typed, in lower case.
fn folded(stored: &str) -> String {
    // A name with outer spaces is not decoded, because no SDK would store it like that.
    let typed = names::display(stored).replace("%20", " ");
    names::normalise(&typed).to_lowercase()
}

/// Returns a text that is equal for all spellings of a name.
pub(super) fn name_key(stored: &str) -> String {
    let mut key = folded(stored);
    key.retain(char::is_alphanumeric);
    key
}

/// Like [`name_key`], without the prefix of a router, as in `openai/gpt-4o`.
pub(crate) fn model_key(stored: &str) -> String {
    name_key(stored.rsplit('/').next().unwrap_or(stored))
}

/// Returns a text that is equal for `1`, `v1`, `01` and `1.0.0`, but not for `1.1` and `1.10`.
pub(super) fn version_key(stored: &str) -> String {
    let text = folded(stored);
    let bare = text.strip_prefix("version").or(text.strip_prefix('v'));
    let parts = bare.unwrap_or(&text);
    let parts = parts.split(|char: char| !char.is_alphanumeric());

    let parts = parts.filter(|part| !part.is_empty());
    let parts: Vec<_> = parts.map(|part| part.trim_start_matches('0')).collect();
    parts.join(".").trim_end_matches('.').to_owned()
}
