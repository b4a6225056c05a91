//! The names under which entries are indexed.

use core::fmt;

use crate::entry::subject::escape;
use crate::entry::{Body, Entry, Model, Subject, reserved, tenant};
use crate::format::canonical::Object;
use crate::format::escape::escaped;
use crate::format::fingerprint::{Fingerprint, FingerprintFields, name_problem};
use crate::format::text::parse_hex;

/// The tag of a pseudonym that was made with a tenant key.
const KEYED_TAG: &str = "hmac-sha3-256:";

/// The tenant of the records in which nodes log access to the cluster.
const TRAIL_TENANT: &str = "_cluster";

/// Stands for all keyed pseudonyms. It lacks [`KEYED_TAG`], so no entry has it.
const ANY: &str = "*";

/// The kind of a [`Name`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum By {
    /// A [`By::Person`] that is given by its hash, so that a file does not spell it out. It is for
    /// a name that was stored in place of a pseudonym.
    ClearPerson,
    /// A decision's id.
    Decision,
    /// A fingerprint, as 64 hex digits.
    Fingerprint,
    /// A pseudonym that was made with a tenant key.
    KeyedPerson,
    /// A [`By::Model`] of an entry whose subject is that model. These are only listed in full.
    Lifecycle,
    /// A model's name, or name and version as in a subject.
    Model,
    /// A keyed pseudonym in an entry that names a registered key. These are only counted.
    NamedKey,
    /// Any other pseudonym.
    Person,
    /// A trace id.
    Trace,
}

impl By {
    /// All kinds.
    pub const ALL: &[Self] = &[
        Self::ClearPerson,
        Self::Decision,
        Self::Fingerprint,
        Self::KeyedPerson,
        Self::Lifecycle,
        Self::Model,
        Self::NamedKey,
        Self::Person,
        Self::Trace,
    ];

    /// Returns the word that is hashed and written in files.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ClearPerson => "clear-person",
            Self::Decision => "decision",
            Self::Fingerprint => "fingerprint",
            Self::KeyedPerson => "keyed-person",
            Self::Lifecycle => "lifecycle",
            Self::Model => "model",
            Self::NamedKey => "named-key",
            Self::Person => "person",
            Self::Trace => "trace",
        }
    }
}

/// A name under which entries are indexed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    by: By,
    text: String,
}

impl Name {
    /// Names a decision by its id.
    pub fn decision(id: &str) -> Self {
        Self::new(By::Decision, id)
    }

    /// Names a cached result.
    pub fn fingerprint(fingerprint: &Fingerprint) -> Self {
        Self::new(By::Fingerprint, fingerprint.to_hex())
    }

    /// Names one version of a model, or all of them.
    pub fn model(name: &str, version: Option<&str>) -> Self {
        let text = match version {
            Some(version) => format!("{}/{}", escape(name), escape(version)),
            None => escape(name),
        };
        Self::new(By::Model, text)
    }

    /// Like [`Name::model`], for the entries about the model itself. Only rules 4 have this name.
    pub fn lifecycle(name: &str, version: Option<&str>) -> Self {
        Self::new(By::Lifecycle, Self::model(name, version).text)
    }

    /// Names a person by a pseudonym, exactly as entries state it.
    pub fn person(pseudonym: &str) -> Self {
        if pseudonym.starts_with(KEYED_TAG) {
            Self::new(By::KeyedPerson, pseudonym)
        } else {
            Self::new(By::Person, pseudonym)
        }
    }

    /// Stands for every keyed pseudonym of a tenant, and can only be proved absent. That proof
    /// shows that an unkeyed pseudonym is the only one that a person can have.
    pub fn any_keyed_person() -> Self {
        Self::new(By::KeyedPerson, ANY)
    }

    /// Names a trace by its id.
    pub fn trace(id: &str) -> Self {
        Self::new(By::Trace, id)
    }

    /// Parses a name's two parts. Returns `None` if no entry could have this name, because its
    /// absence would be trivial and misleading.
    pub fn parse(by: &str, text: &str) -> Option<Self> {
        let by = *By::ALL.iter().find(|known| known.as_str() == by)?;
        let name = Self::new(by, text);
        name.is_possible().then_some(name)
    }

    /// Returns whether an entry could have this name.
    pub fn is_possible(&self) -> bool {
        let text = self.text.as_str();
        let is_name = name_problem(text).is_none();
        match self.by {
            By::ClearPerson => parse_hex::<32>(text).is_some_and(|key| hex::encode(key) == text),
            By::Decision | By::Trace => is_name,
            By::Fingerprint => Fingerprint::parse(text).is_ok_and(|parsed| parsed.to_hex() == text),
            By::KeyedPerson => text == ANY || (is_name && text.starts_with(KEYED_TAG)),
            By::Lifecycle | By::NamedKey => false,
            By::Person => is_name && !text.starts_with(KEYED_TAG),
            By::Model if text.contains('/') => Model::parse(text).is_some(),
            By::Model => Model::parse(&format!("{text}/1")).is_some(),
        }
    }

    /// Returns the kind of name.
    pub fn by(&self) -> By {
        self.by
    }

    /// Returns the text that is hashed.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns whether this is [`Name::any_keyed_person`].
    pub fn is_wildcard(&self) -> bool {
        self.by == By::KeyedPerson && self.text == ANY
    }

    /// Returns whether this is a name of a person, or the wildcard.
    pub fn is_person(&self) -> bool {
        matches!(self.by, By::ClearPerson | By::KeyedPerson | By::Person)
    }

    /// Returns the second name that a keyed person has in an entry that names a registered key.
    pub fn under_named_key(&self) -> Option<Self> {
        (self.by == By::KeyedPerson).then(|| Self::new(By::NamedKey, &self.text))
    }

    pub(super) fn new(by: By, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { by, text }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = escaped(&self.text);
        match self.by {
            _ if self.is_wildcard() => f.write_str("any keyed pseudonym"),
            By::ClearPerson => f.write_str("the person's name in clear text"),
            By::KeyedPerson | By::Person => write!(f, "person `{text}`"),
            by => write!(f, "{} `{text}`", by.as_str()),
        }
    }
}

/// Returns whether a tenant's entries are indexed. Indexing itself adds entries of the log, the
/// anchor and the access trail, so leaving those out lets an idle ledger stay idle.
pub fn is_indexed(tenant: &str) -> bool {
    !["", reserved::TENANT, TRAIL_TENANT].contains(&tenant)
}

/// Returns the names of an entry, in ascending order and each once.
///
/// This function is part of the format: a change would make old runs false. The persons after a
/// record's first came with rules 4, and a run lists them only for entries under those rules.
pub fn names(entry: &Entry) -> Vec<Name> {
    let mut names = Vec::new();
    if !is_indexed(&entry.tenant) {
        return names;
    }

    match &entry.subject {
        Subject::Decision(id) => names.push(Name::decision(id)),
        Subject::Fingerprint(fingerprint) => names.push(Name::fingerprint(fingerprint)),
        Subject::Model(model) => add_model(&mut names, &model.name, Some(&model.version)),
        Subject::Ledger => {}
    }

    match &entry.body {
        Body::RecordAdd(body) => add_fields(&mut names, &body.record),
        Body::ModelSupersede(body) => add_model(&mut names, &body.to.name, Some(&body.to.version)),
        Body::Write(write) => {
            if let FingerprintFields::Exact(fields) | FingerprintFields::Semantic(fields) =
                &write.fields
            {
                add_model(&mut names, &fields.model_name, Some(&fields.model_version));
            }

            let metadata = &write.told;
            names.extend(metadata.decision.as_deref().map(Name::decision));
            names.extend(
                metadata
                    .person
                    .map(|person| Name::person(&person.to_string())),
            );
            names.extend(metadata.trace_id.as_deref().map(Name::trace));
        }
        _ => {}
    }

    names.sort_unstable();
    names.dedup();
    names
}

fn add_fields(names: &mut Vec<Name>, record: &Object) {
    let field = |key| {
        let text = record.get(key)?.as_str()?;
        name_problem(text).is_none().then_some(text)
    };

    names.extend(tenant::persons_of(record).map(Name::person));
    names.extend(field("trace_id").map(Name::trace));
    let fingerprint = field("fingerprint").and_then(|text| Fingerprint::parse(text).ok());
    names.extend(fingerprint.as_ref().map(Name::fingerprint));

    // Providers report one string, such as `gpt-4o-2024-08-06`, which people look up both as a
    // model and as a version of the model that they requested.
    let observed = field("observed_model");
    names.extend(observed.map(|observed| Name::model(observed, None)));
    if let Some(model) = field("model") {
        add_model(names, model, field("model_version"));
        names.extend(observed.map(|observed| Name::model(model, Some(observed))));
    }
}

fn add_model(names: &mut Vec<Name>, name: &str, version: Option<&str>) {
    names.push(Name::model(name, None));
    names.extend(version.map(|version| Name::model(name, Some(version))));
}
