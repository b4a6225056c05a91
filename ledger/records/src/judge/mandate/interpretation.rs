//! Tells what an outcome or a tool means: by its mandate's map, or else by its model's vocabulary.

use std::collections::BTreeMap;

use candor_ledger::entry::Model;
use candor_ledger::ids::Seq;

use super::Mandate;
use super::approvals::Approvals;
use super::judgement::Need;
use super::uses::ModelUse;
use super::vocabulary::{Meaning, word_of_act};
use crate::record::rules::Rule;
use crate::record::schema::{RecordKind, field};
use crate::record::trials::outcome_action;
use crate::record::view::Record;
use crate::value::label::Label;

/// All that says what one outcome means.
#[derive(Clone, Copy, Default)]
pub(super) struct Interpretation<'a> {
    /// The decision or call that the outcome follows.
    model_use: Option<Record<'a>>,
    mandate: Option<&'a Mandate>,
    /// Only for a word that the mandate leaves to the vocabulary.
    pub(super) meaning: Option<&'a Meaning>,
}

/// Interprets each outcome of a case by the decision before it, or by the call if there is none.
#[derive(Clone)]
pub(super) struct Interpreter<'a> {
    uses: BTreeMap<Seq, (Record<'a>, Option<&'a Mandate>)>,
    approvals: &'a Approvals,
    /// The verifier's list. Without it, no vocabulary is read.
    approvers: Option<&'a [String]>,
}

impl<'a> Interpreter<'a> {
    /// Reads only the mandates' own maps.
    pub(super) fn new(uses: &[ModelUse<'a>], approvals: &'a Approvals) -> Self {
        let is_decision = |model_use: &ModelUse<'_>| model_use.record.is_a(RecordKind::Decision);
        let has_decision = uses.iter().any(is_decision);
        let mut by_entry = BTreeMap::new();
        for model_use in uses {
            if model_use.is_answered && is_decision(model_use) == has_decision {
                let terms = model_use.terms().map(|(_, terms)| terms);
                by_entry.insert(model_use.record.entry.seq, (model_use.record, terms));
            }
        }
        Self {
            uses: by_entry,
            approvals,
            approvers: None,
        }
    }

    pub(super) fn with_vocabulary(self, approvers: &'a [String]) -> Self {
        Self {
            approvers: Some(approvers),
            ..self
        }
    }

    pub(super) fn interpret(&self, outcome: Record<'_>) -> Interpretation<'a> {
        let mut found = self.uses.range(..outcome.entry.seq).next_back();
        if self.approvers.is_some() && self.approvals.revision().has(Rule::ActsAreAccountedFor) {
            // An agent calls its tools before it decides.
            found = found.or(self.uses.first_key_value());
        }
        let Some((_, &(model_use, mandate))) = found else {
            return Interpretation::default();
        };
        match self.approvers {
            Some(approvers) => {
                Interpretation::new(outcome, (model_use, mandate), self.approvals, approvers)
            }
            None => Interpretation {
                model_use: Some(model_use),
                mandate,
                meaning: None,
            },
        }
    }
}

impl<'a> Interpretation<'a> {
    pub(super) fn new(
        outcome: Record<'_>,
        (model_use, mandate): (Record<'a>, Option<&'a Mandate>),
        approvals: &'a Approvals,
        approvers: &[String],
    ) -> Self {
        let mut interpretation = Self {
            model_use: Some(model_use),
            mandate,
            meaning: None,
        };
        let word = if approvals.revision().has(Rule::ActsAreAccountedFor) {
            word_of_act(outcome).filter(|word| mandate.is_none_or(|terms| !terms.names_word(word)))
        } else if interpretation.has_map() {
            None
        } else {
            outcome_action(outcome)
        };
        if let Some(word) = word {
            let at = outcome.entry.seq;
            interpretation.meaning = approvals.meaning(model_use, &word, at, approvers);
        }
        interpretation
    }

    /// Returns who can explain an unknown word. A vocabulary is recorded under a model's version.
    pub(super) fn need_of(self, word: &Label<'_>) -> Need {
        let named = self.model_use.and_then(Record::model);
        let model = named.and_then(|named| {
            Some(Model {
                name: named.name.to_owned(),
                version: named.version?.to_owned(),
            })
        });
        match model {
            Some(model) => Need::Meaning {
                model,
                word: word.to_string(),
            },
            None => Need::Review,
        }
    }

    /// Returns the result of the decision that the outcome follows, if that came after a record.
    pub(super) fn decided_after(self, record: Record<'_>) -> Option<Label<'a>> {
        let decision = self
            .model_use
            .filter(|decision| decision.entry.seq > record.entry.seq)?;
        decision.get(field::PREDICTION)
    }

    /// Returns whether the mandate says itself what outcomes mean.
    pub(super) fn has_map(self) -> bool {
        self.mandate
            .is_some_and(|mandate| mandate.outcomes.is_some())
    }

    /// Returns whether somebody has said what the outcome means, so that no English word is read.
    pub(super) fn is_known(self) -> bool {
        self.has_map() || self.meaning.is_some()
    }

    /// Returns whether the outcome has a result's own label, or is said to carry that result out.
    pub(super) fn carries_out(self, action: &Label<'_>, result: &Label<'_>) -> bool {
        action == result
            || action.as_str().eq_ignore_ascii_case(result.as_str())
            || self
                .mandate
                .is_some_and(|mandate| mandate.maps(action, result))
            || self
                .stated_results()
                .any(|name| Label::new(name) == *result)
    }

    /// Returns the results that the outcome could carry out.
    pub(super) fn named_results(self) -> impl Iterator<Item = String> {
        let named = self.mandate.into_iter().flat_map(Mandate::named_results);
        named.chain(self.stated_results().cloned())
    }

    /// Returns the results that the vocabulary lists for the outcome.
    pub(super) fn stated_results(self) -> impl Iterator<Item = &'a String> {
        self.meaning
            .into_iter()
            .flat_map(|meaning| &meaning.results)
    }
}
