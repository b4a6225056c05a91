//! Secondary indexes, by which nodes look up entries. No rule reads them.

use candor_verify::entry::{Body, Entry, Model, RecordAdd, Subject, tenant};
use candor_verify::internal::name_problem;
use candor_verify::words;

words! {
    /// A secondary index.
    pub enum Index {
        /// The actor that recorded the entry.
        Actor = "actor",
        /// The decision that the entry is about, or that used its result.
        Decision = "decision",
        /// The kind of the record.
        Kind = "kind",
        /// A model's name, or name and version as in a subject.
        Model = "model",
        /// The person concerned, by a pseudonym.
        Person = "person",
        /// The trace that the entry belongs to. This index also holds the names of [`id_name`],
        /// [`key_name`] and [`observed_model_name`], and the changes of the tenant's register. These
        /// contain a space, and so are never a trace ID.
        Trace = "trace",
    }
}

/// The fields that identify one call, by which [`id_name`] finds its record.
pub const ID_FIELDS: [&str; 5] = [
    "request_id",
    "span_id",
    "provider_request_id",
    "response_id",
    "call_id",
];

/// Returns the names under which an entry is indexed. Only records and writes have any.
pub fn names(entry: &Entry) -> Vec<(Index, String)> {
    match &entry.body {
        Body::RecordAdd(body) => record_names(entry, body),
        Body::Write(body) => {
            let person = body.told.person.map(|person| person.to_string());
            let names = [
                (Index::Decision, body.told.decision.clone()),
                (Index::Person, person),
                (Index::Trace, body.told.trace_id.clone()),
            ];
            names
                .into_iter()
                .filter_map(|(by, name)| Some((by, name?)))
                .collect()
        }
        _ => Vec::new(),
    }
}

fn record_names(entry: &Entry, body: &RecordAdd) -> Vec<(Index, String)> {
    let field = |key| {
        let name = body.record.get(key)?.as_str()?;
        name_problem(name).is_none().then(|| name.to_owned())
    };

    let mut names = vec![
        (Index::Actor, entry.actor.clone()),
        (Index::Kind, body.kind.clone()),
    ];
    let mut model = field("model").map(|name| (name, field("model_version")));
    match &entry.subject {
        Subject::Decision(id) => names.push((Index::Decision, id.clone())),
        Subject::Model(Model { name, version }) => {
            model = Some((name.clone(), Some(version.clone())));
        }
        _ => {}
    }

    let persons = tenant::persons_of(&body.record);
    names.extend(persons.map(|person| (Index::Person, person.to_owned())));
    // Not for a write, whose media type names a key too: the stored states of released ledgers
    // must stay as they are.
    names.extend(tenant::key_id(entry).map(|id| (Index::Trace, key_name(id))));
    names.extend(field("trace_id").map(|trace| (Index::Trace, trace)));
    let ids = ID_FIELDS.into_iter().filter_map(field);
    names.extend(ids.map(|id| (Index::Trace, id_name(&id))));

    // Not in `Index::Model`: clients would reject these entries as results of a search
    // for a model.
    names.extend(field("observed_model").map(|name| (Index::Trace, observed_model_name(&name))));

    if let Some((name, version)) = model {
        if let Some(version) = version {
            let name = name.clone();
            names.push((Index::Model, Model { name, version }.to_string()));
        }
        names.push((Index::Model, model_name(&name)));
    }
    names
}

/// Returns a model's name as stored in [`Index::Model`], without a version.
pub fn model_name(name: &str) -> String {
    candor_verify::internal::escape(name)
}

/// Returns the name in [`Index::Trace`] of the records that have `id` in one of [`ID_FIELDS`].
pub fn id_name(id: &str) -> String {
    format!("id {id}")
}

/// Returns the name in [`Index::Trace`] of the records whose `candor_key` is `id`.
pub fn key_name(id: &str) -> String {
    format!("key {id}")
}

/// Returns the name in [`Index::Trace`] of the records with this `observed_model`.
pub fn observed_model_name(name: &str) -> String {
    format!("observed {name}")
}

impl Index {
    /// Parses an index's name.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|by| by.as_str() == word)
    }
}
