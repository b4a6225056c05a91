//! An outcome or a tool call that ran, and what it carries out.

use std::fmt;

use super::ruling::Ruling;
use crate::judge::mandate::interpretation::{Interpretation, Interpreter};
use crate::judge::mandate::interventions::{CARRIED_OUT, HALTED, words};
use crate::judge::mandate::judgement::Question::WithinBounds;
use crate::judge::mandate::judgement::{Answer, Finding, Need};
use crate::judge::mandate::outcomes::{GRANTING, agrees};
use crate::judge::mandate::tools::is_output_schema;
use crate::judge::mandate::vocabulary::{Meaning, word_of_act};
use crate::record::schema::{RecordKind, Status, field};
use crate::record::trials::{has_erasable_action, is_observation, outcome_action};
use crate::record::view::{Record, Revision};
use crate::value::label::Label;

pub(super) struct Act<'e> {
    pub(super) record: Record<'e>,
    /// The outcome's action or the tool's name, unless that is missing or erasable.
    pub(super) word: Option<Label<'e>>,
    interpretation: Interpretation<'e>,
}

/// What an act carries out.
pub(super) enum Effect {
    ReviewersResult,
    /// The model's result, which the reviewer has stopped or set aside.
    SetAside,
    ThirdResult,
    Nothing,
    /// Nobody has said what its word means.
    Unknown(Need),
    /// It has no word that could be given a meaning.
    Unreadable,
}

fn is_act(record: Record<'_>) -> bool {
    if record.is_a(RecordKind::Tool) {
        let is_refused = record.get(field::STATUS) == Some(Status::Refused);
        return !is_refused && !is_output_schema(record, Revision::V7);
    }

    let has_action = outcome_action(record).is_some() || has_erasable_action(record);
    let only_reports = is_observation(record) || (record.has(field::TRUTH) && !has_action);
    record.is_a(RecordKind::Outcome) && !only_reports
}

impl<'e> Act<'e> {
    pub(super) fn of(record: Record<'e>, interpreter: &Interpreter<'e>) -> Option<Self> {
        is_act(record).then(|| Self {
            record,
            word: word_of_act(record),
            interpretation: interpreter.interpret(record),
        })
    }

    pub(super) fn is_tool(&self) -> bool {
        self.record.is_a(RecordKind::Tool)
    }

    /// Returns what the model's vocabulary says of its word.
    pub(super) fn meaning(&self) -> Option<&'e Meaning> {
        self.interpretation.meaning
    }

    pub(super) fn effect(&self, ruling: &Ruling<'_, '_>) -> Effect {
        let Some(word) = &self.word else {
            return Effect::Unreadable;
        };
        let interpretation = self.interpretation;
        let carries_out = |result: &Label<'_>| interpretation.carries_out(word, result);
        let mut named = interpretation.named_results();

        if ruling.result.as_ref().is_some_and(carries_out) {
            Effect::ReviewersResult
        } else if ruling.review.before.as_ref().is_some_and(carries_out) {
            Effect::SetAside
        } else if named.any(|result| carries_out(&Label::new(&result))) {
            Effect::ThirdResult
        } else if interpretation.meaning.is_some() {
            Effect::Nothing
        } else if self.obeys_in_english(word, ruling) {
            Effect::ReviewersResult
        } else {
            Effect::Unknown(interpretation.need_of(word))
        }
    }

    /// Reads an outcome for the default words, which apply under a mandate without a map.
    fn obeys_in_english(&self, action: &Label<'_>, ruling: &Ruling<'_, '_>) -> bool {
        if self.is_tool() || self.interpretation.has_map() {
            return false;
        }
        if let Some(result) = &ruling.result {
            return agrees(self.interpretation, action, result);
        }

        // `not_stopped` and `paid_despite_stop` have a halting word too.
        let does = |word: &str| CARRIED_OUT.contains(&word) || GRANTING.contains(&word);
        let words = words(action.as_str());
        let mut telling: Vec<_> = words.iter().map(String::as_str).collect();
        telling.retain(|word| HALTED.contains(word) || does(word));
        match telling.as_slice() {
            ["not", word] => does(word),
            [word] => *word != "not" && !does(word),
            _ => false,
        }
    }

    /// Returns an objection, which names the statement that gave the word its meaning.
    pub(super) fn finding(
        &self,
        answer: Answer,
        ruling: &Ruling<'_, '_>,
        reason: String,
    ) -> Finding {
        let cites = &[ruling.review.record.entry.seq];
        let mut finding = Finding::new(WithinBounds, answer, self.record, cites, reason);
        if let Some(meaning) = self.meaning() {
            finding.reason = format!("{}; {}", finding.reason, meaning.describe());
            finding.cites.push(meaning.seq);
        }
        finding
    }
}

impl fmt::Display for Act<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.word {
            Some(word) => write!(f, "the {} `{word}`", self.record.body.kind),
            None if self.is_tool() => f.write_str("a tool without a name"),
            None => f.write_str("an outcome whose `action` is erasable or missing"),
        }
    }
}
