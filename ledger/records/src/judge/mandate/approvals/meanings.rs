//! Finds the meaning that an approver gave to an outcome.

use std::collections::BTreeMap;

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::Role;

use super::Approvals;
use super::duties::{Author, Standing, deciders};
use crate::judge::mandate::judgement::Answer;
use crate::judge::mandate::vocabulary::{Meaning, Vocabulary};
use crate::record::view::Record;
use crate::value::label::Label;

/// The meanings by model, by the key of the action, and by the entry that states them.
pub(super) type Meanings = BTreeMap<String, BTreeMap<String, BTreeMap<Seq, Meaning>>>;

impl Approvals {
    pub(super) fn add_meanings(&mut self, model: &str, entry: &Entry) {
        let Some((vocabulary, record)) = Vocabulary::of(entry).zip(Record::of(entry)) else {
            return;
        };

        let actions = self.meanings.entry(model.to_owned()).or_default();
        for meaning in vocabulary.into_meanings(entry, Author::of(record).is_ingested) {
            let key = Label::new(&meaning.action).key().into_owned();
            actions.entry(key).or_default().insert(entry.seq, meaning);
        }
    }

    /// Returns the meanings that a model's further outcomes will have.
    pub fn vocabulary(&self, model: &str, approvers: &[String]) -> Vec<&Meaning> {
        let actions = self
            .meanings
            .get(model)
            .into_iter()
            .flat_map(BTreeMap::values);
        actions
            .filter_map(|stated| {
                stated
                    .values()
                    .rfind(|meaning| self.may_state(meaning, approvers, &[]))
            })
            .collect()
    }

    /// Returns the meaning that an action had when the outcome `at` was recorded, or else the first
    /// that it was given afterwards. So no second statement changes a past case.
    pub(in crate::judge::mandate) fn meaning(
        &self,
        model_use: Record<'_>,
        action: &Label<'_>,
        at: Seq,
        approvers: &[String],
    ) -> Option<&Meaning> {
        let deciders = deciders(model_use);
        let key = action.key();
        let mut stated: Vec<_> = model_use
            .model_spellings(self.revision)
            .into_iter()
            .filter_map(|(name, _)| self.meanings.get(name)?.get(&*key))
            .flat_map(BTreeMap::values)
            .filter(|meaning| self.may_state(meaning, approvers, &deciders))
            .collect();
        stated.sort_by_key(|meaning| meaning.seq);

        let earlier = stated.iter().rfind(|meaning| meaning.seq < at);
        earlier.or(stated.first()).copied()
    }

    fn may_state(&self, meaning: &Meaning, approvers: &[String], deciders: &[&str]) -> bool {
        let author = Author {
            actor: &meaning.actor,
            seq: meaning.seq,
            is_ingested: meaning.is_ingested,
        };
        // If nobody is named as an approver, "Authorised?" is open in any case.
        let objection = self.approver_objection(author.actor, author.seq, approvers);
        objection.is_none_or(|(answer, _)| answer != Answer::No)
            && self.standing(author, Role::Approve, deciders) == Standing::Independent
    }
}
