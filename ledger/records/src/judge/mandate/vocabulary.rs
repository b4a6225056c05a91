//! What a model's outcomes and tools mean, in all of its versions.
//!
//! The `outcomes` of each approval say so, and an approver can say it at any time. That statement
//! is a `document_added` event, which is no step of a lifecycle to any release.

use std::collections::BTreeMap;

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use serde_json::{Value, json};

use super::phrases::join_list;
use super::{json_text, seconds};
use crate::record::schema::{ModelEvent, RecordFields, RecordKind, field};
use crate::record::trials::outcome_action;
use crate::record::view::Record;
use crate::value::json;
use crate::value::label::Label;

const DOCUMENT_KIND: &str = "outcomes";

/// The member that lists the outcomes which carry out no result.
const OTHERS: &str = "other_outcomes";

/// Some outcomes' actions, each with the results that it carries out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vocabulary(BTreeMap<String, Vec<String>>);

/// What one entry says that an outcome means.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Meaning {
    /// The outcome's action.
    pub action: String,
    /// The results that it carries out. There may be none.
    pub results: Vec<String>,
    /// The entry.
    pub seq: Seq,
    /// Who said so.
    pub actor: String,
    /// When the ledger recorded that.
    pub recorded: Micros,
    pub(super) is_ingested: bool,
}

/// Returns the word by which a vocabulary knows a record: an outcome's action, or a tool's name.
pub fn word_of_act(record: Record<'_>) -> Option<Label<'_>> {
    if record.is_a(RecordKind::Tool) {
        return record.get(field::TOOL).map(Label::new);
    }
    outcome_action(record)
}

impl Vocabulary {
    /// Says that an outcome carries out a result, or with `None` that it carries out none.
    pub fn add(&mut self, action: &str, result: Option<&str>) {
        let results = self.0.entry(action.to_owned()).or_default();
        results.extend(result.map(str::to_owned));
    }

    /// Returns whether it names no outcome.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns what an approval or a statement says about outcomes, if anything.
    pub fn of(entry: &Entry) -> Option<Self> {
        let record = Record::of(entry).filter(|record| record.is_a(RecordKind::Model))?;
        let is_approval = record.get(field::MODEL_EVENT) == Some(ModelEvent::DeploymentApproved);
        if !is_approval && !Self::is_statement(record) {
            return None;
        }

        let terms = json::from_canonical(record.get(field::MANDATE)?.as_object()?);
        let mut vocabulary = Self::default();
        for (result, actions) in terms.get("outcomes")?.as_object()? {
            for action in actions.as_array()? {
                vocabulary.add(&json_text(action), Some(result));
            }
        }
        if !is_approval {
            let others = terms.get(OTHERS).and_then(Value::as_array);
            for action in others.into_iter().flatten() {
                vocabulary.add(&json_text(action), None);
            }
        }
        (!vocabulary.is_empty()).then_some(vocabulary)
    }

    /// Returns whether a model's event only states a vocabulary.
    pub fn is_statement(record: Record<'_>) -> bool {
        record.get(field::MODEL_EVENT) == Some(ModelEvent::DocumentAdded)
            && record.get(field::DOCUMENT_KIND) == Some(DOCUMENT_KIND)
            && record.has(field::MANDATE)
    }

    /// Returns the record that states it. Its subject is any version of the model.
    pub fn to_fields(&self) -> RecordFields {
        let mut by_result = BTreeMap::<_, Vec<_>>::new();
        let mut others = Vec::new();
        for (action, results) in &self.0 {
            if results.is_empty() {
                others.push(action);
            }
            for result in results {
                by_result.entry(result).or_default().push(action);
            }
        }

        RecordFields::new(RecordKind::Model)
            .with(field::MODEL_EVENT, ModelEvent::DocumentAdded)
            .with(field::DOCUMENT_KIND, DOCUMENT_KIND)
            .with(
                field::MANDATE,
                json!({"outcomes": by_result, OTHERS: others}),
            )
    }

    /// Returns a sentence for each outcome. They quote recorded text, so escape them for display.
    pub fn in_words(&self) -> Vec<String> {
        let describe = |(action, results): (&String, &Vec<String>)| {
            format!(
                "The outcome \"{action}\" carries out {}.",
                name_results(results)
            )
        };
        self.0.iter().map(describe).collect()
    }

    /// Returns whether it gives a meaning to this action.
    pub fn names(&self, action: &Label<'_>) -> bool {
        self.0.keys().any(|named| Label::new(named) == *action)
    }

    pub(super) fn into_meanings(
        self,
        entry: &Entry,
        is_ingested: bool,
    ) -> impl Iterator<Item = Meaning> {
        self.0.into_iter().map(move |(action, results)| Meaning {
            action,
            results,
            seq: entry.seq,
            actor: entry.actor.clone(),
            recorded: entry.time,
            is_ingested,
        })
    }
}

impl Meaning {
    /// Says what the outcome means, who stated that, and when.
    pub(super) fn describe(&self) -> String {
        format!(
            "`{}` stated that `{}` carries out {}, {}",
            self.actor,
            self.action,
            name_results(&self.results),
            seconds(self.recorded)
        )
    }
}

fn name_results(results: &[String]) -> String {
    if results.is_empty() {
        return "no result".to_owned();
    }
    join_list(results.iter().map(|result| format!("\"{result}\"")), "and")
}
