//! Under which names entries are found again: what nodes look entries up by, and no rule reads.

use candor_verify::entry::{Body, Entry, Model, RecordAdd, Subject};
use candor_verify::fingerprint::name_problem;
use candor_verify::words;

words! {
    /// What a name is of.
    pub enum Index {
        /// Who recorded it.
        Actor = "actor",
        /// The decision that it is about or served.
        Decision = "decision",
        /// The kind of the record.
        Kind = "kind",
        /// A model's name, or name and version as in a subject.
        Model = "model",
        /// The person concerned, by a pseudonym.
        Person = "person",
        /// The trace that it belongs to.
        Trace = "trace",
    }
}

/// The names of an entry; none for operations that nobody looks for.
pub fn names(entry: &Entry) -> Vec<(Index, String)> {
    match &entry.body {
        Body::RecordAdd(body) => names_of_record(entry, body),
        Body::Write(body) => {
            let person = body.told.person.map(|person| person.to_string());
            let told = [
                (Index::Decision, body.told.decision.clone()),
                (Index::Person, person),
                (Index::Trace, body.told.trace_id.clone()),
            ];
            let told = told.into_iter();
            told.filter_map(|(by, name)| Some((by, name?))).collect()
        }
        _ => Vec::new(),
    }
}

fn names_of_record(entry: &Entry, body: &RecordAdd) -> Vec<(Index, String)> {
    let said = |key| {
        let name = body.record.get(key)?.as_str()?;
        name_problem(name).is_none().then(|| name.to_owned())
    };
    let mut names = vec![
        (Index::Actor, entry.actor.clone()),
        (Index::Kind, body.kind.clone()),
    ];
    let mut model = said("model").map(|name| (name, said("model_version")));
    match &entry.subject {
        Subject::Decision(id) => names.push((Index::Decision, id.clone())),
        Subject::Model(Model { name, version }) => {
            model = Some((name.clone(), Some(version.clone())));
        }
        _ => {}
    }
    names.extend(said("person").map(|person| (Index::Person, person)));
    names.extend(said("trace_id").map(|trace| (Index::Trace, trace)));
    if let Some((name, version)) = model {
        names.extend(version.map(|version| {
            let name = name.clone();
            (Index::Model, Model { name, version }.to_string())
        }));
        names.push((Index::Model, model_name(&name)));
    }
    names
}

/// A model's name as it stands in [`Index::Model`], whatever its version.
pub fn model_name(name: &str) -> String {
    candor_verify::entry::escape(name)
}

impl Index {
    /// Reads the word.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|by| by.as_str() == word)
    }
}
