//! The member `outcomes` of a mandate: for each result, the outcomes that carry it out.

use std::collections::BTreeMap;

use serde_json::Value;

use super::phrases::join_list;
use super::{Mandate, json_text};
use crate::record::schema::field;
use crate::value::label::Label;

const EXPECTED: &str = "`outcomes` must list, for each result, the outcomes that carry it out, \
    such as {\"declined\": [\"refusal_sent\"]}";

/// The actions of outcomes, by result.
#[derive(Clone, Debug)]
pub(super) struct OutcomeMap(BTreeMap<String, Vec<String>>);

impl OutcomeMap {
    pub(super) fn parse(json: &Value) -> Result<Self, String> {
        let mut map = BTreeMap::new();
        for (result, actions) in json.as_object().ok_or(EXPECTED)? {
            let actions = actions.as_array().ok_or(EXPECTED)?;
            map.insert(result.clone(), actions.iter().map(json_text).collect());
        }
        Ok(Self(map))
    }

    pub(super) fn in_words(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for (result, actions) in self.0.iter().filter(|(_, actions)| !actions.is_empty()) {
            let actions = join_list(actions.iter().map(|name| format!("\"{name}\"")), "or");
            sentences.push(format!("The outcome {actions} carries out \"{result}\"."));
        }
        sentences.push("An outcome with the name of a result carries it out.".to_owned());
        sentences
    }
}

impl Mandate {
    /// Returns whether the mandate lists an outcome's action under a result.
    pub(super) fn maps(&self, action: &Label<'_>, result: &Label<'_>) -> bool {
        let mut listed = self.outcomes.iter().flat_map(|map| &map.0);
        listed.any(|(name, actions)| {
            Label::new(name) == *result
                && actions.iter().any(|listed| Label::new(listed) == *action)
        })
    }

    /// Returns whether the mandate's map has a word, as a result or among the outcomes of one.
    pub(super) fn names_word(&self, word: &Label<'_>) -> bool {
        let mut listed = self.outcomes.iter().flat_map(|map| &map.0);
        listed.any(|(result, actions)| {
            let mut names = actions.iter().chain([result]);
            names.any(|name| Label::new(name) == *word)
        })
    }

    /// Returns every result that the mandate names, in its bounds or in its map.
    pub(super) fn named_results(&self) -> Vec<String> {
        let listed = self
            .bounds
            .iter()
            .filter(|bound| bound.field.as_deref() == Some(field::PREDICTION.name()))
            .flat_map(|bound| bound.one_of.iter().flatten())
            .map(json_text);
        let mapped = self.outcomes.iter().flat_map(|map| map.0.keys());
        listed.chain(mapped.cloned()).collect()
    }
}
