//! What a report says about all of its cases together. The page is rendered from these figures, so
//! the cases need not be in memory at once. `page/counting.rs` counts them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use candor_records::judge::mandate::{Question, Rating};
use serde::{Deserialize, Serialize};

use crate::strays::Count;

/// The values that a [`Ranking`] names.
const TOP_LEN: usize = 3;

/// The cases that a [`NamedCases`] names. As many still fit on half a page.
const NAMED_MAX: usize = 100;

/// The different values that a [`Ranking`] carries from one part of a case file to the next.
const DISTINCT_MAX: usize = 10_000;

/// A model's name and version.
pub(crate) type ModelKey = (String, Option<String>);

/// Sums over cases. Unless a field says otherwise, it leaves out those that were retracted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Figures {
    /// The events in the scope, retracted or not. The index must have exactly as many.
    pub(crate) selected_events: usize,
    /// All events of the period that the cases have.
    pub(crate) events: Count,
    /// With the retracted ones.
    pub(crate) all_cases: usize,
    pub(crate) cases: usize,
    /// The cases in which no model answered.
    pub(crate) unanswered: usize,
    /// The other cases without anything to judge.
    pub(crate) unjudged: usize,
    pub(crate) governed: Counts,
    pub(crate) questions: BTreeMap<String, QuestionFigures>,
    pub(crate) violations: Violations,
    pub(crate) retractions: Retractions,
    pub(crate) decisions: Decisions,
    /// From layout 5 on.
    #[serde(default, skip_serializing_if = "Trials::is_empty")]
    pub(crate) trials: Trials,
    /// From layout 5 on.
    #[serde(default, skip_serializing_if = "Outcomes::is_empty")]
    pub(crate) outcomes: Outcomes,
    /// From layout 5 on, by the position of the approval. Uses without approved terms are under 0.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) mandates: BTreeMap<u64, MandateUse>,
    /// From layout 5 on, the legal holds that were lifted, by who did it.
    #[serde(default, skip_serializing_if = "Ranking::is_empty")]
    pub(crate) lifted_holds: Ranking,
    /// The same, by their case.
    #[serde(default, skip_serializing_if = "Ranking::is_empty")]
    pub(crate) released_cases: Ranking,
    /// Every spelling of a model, also in retracted cases.
    pub(crate) models: BTreeSet<ModelKey>,
    /// The cases by the name that the page shows, in its order.
    pub(crate) cases_by_model: Vec<(ModelKey, usize)>,
    pub(crate) deciders: BTreeSet<String>,
    /// The records by how they were captured.
    pub(crate) captured: Counts,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct QuestionFigures {
    pub(crate) answers: Counts,
    /// Why the records do not settle it.
    pub(crate) open_reasons: Ranking,
    pub(crate) violations: Violations,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Violations {
    pub(crate) all: usize,
    pub(crate) resolved: usize,
    pub(crate) accepted: usize,
    pub(crate) open: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Retractions {
    pub(crate) records: usize,
    pub(crate) cases: usize,
    /// The cases of which nothing is left to judge.
    pub(crate) whole_cases: usize,
    pub(crate) with_violation: usize,
    /// The cases with a retracted record that was not imported.
    pub(crate) not_imported: usize,
    /// The cases that keep the report from a "yes".
    pub(crate) relied_on: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Decisions {
    pub(crate) cases: usize,
    /// The first and the last wall time, in microseconds.
    pub(crate) dates: Option<(u64, u64)>,
    pub(crate) categories: Ranking,
    pub(crate) purposes: Ranking,
    pub(crate) predictions: Ranking,
    pub(crate) results: Ranking,
    /// From layout 6 on, more of the results than their ranking names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) charted_results: Vec<(String, usize)>,
    pub(crate) reviewed: usize,
    pub(crate) overridden: usize,
    /// The cases whose reviews only the decision's own record states.
    pub(crate) reviewed_as_stated: usize,
    pub(crate) awaiting_review: usize,
    /// The cases that did not end with the model's result.
    pub(crate) changed: usize,
    pub(crate) set_aside: usize,
    pub(crate) with_truth: usize,
    pub(crate) right: usize,
    /// Whether any true result is a value that the model gave.
    pub(crate) has_comparable_truth: bool,
}

/// The decisions and calls that are labelled `shadow` or `staging`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Trials {
    pub(crate) without_effect: usize,
    /// The cases that have no other use.
    pub(crate) cases: usize,
    /// The versions without an approval, among the uses without effect.
    pub(crate) unapproved: Ranking,
    /// In layout 5, the decisions that an outcome carried out, which count like any other.
    pub(crate) carried_out: usize,
    /// From layout 6 on, the cases of trials alone that broke their mandate.
    #[serde(default, skip_serializing_if = "NamedCases::is_empty")]
    pub(crate) violations: NamedCases,
    /// From layout 6 on, the cases with an outcome that agrees only with a trial.
    #[serde(default, skip_serializing_if = "NamedCases::is_empty")]
    pub(crate) matched: NamedCases,
}

/// What followed the decisions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Outcomes {
    /// The outcomes' actions, by the result that stands. Further results share the name "".
    pub(crate) by_result: BTreeMap<String, Ranking>,
    /// The first action in each case whose result a reviewer set aside.
    pub(crate) set_aside: Ranking,
    /// The cases whose result a reviewer replaced, and which no outcome carried out.
    pub(crate) unconfirmed_overrides: usize,
    /// From layout 6 on, the same by name.
    #[serde(default, skip_serializing_if = "NamedCases::is_empty")]
    pub(crate) unconfirmed_cases: NamedCases,
    pub(crate) harms: Ranking,
    pub(crate) harmed_cases: Ranking,
}

/// Cases that need a look.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NamedCases {
    /// Those of the first [`NAMED_MAX`].
    pub(crate) names: Vec<String>,
    pub(crate) total: usize,
}

impl NamedCases {
    pub(crate) fn add(&mut self, name: String) {
        self.total += 1;
        if self.names.len() < NAMED_MAX {
            self.names.push(name);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.total == 0
    }
}

/// The cases under one approval.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MandateUse {
    pub(crate) cases: usize,
    /// Its limits on results and tools, in words.
    pub(crate) limits: Vec<String>,
}

impl Trials {
    pub(crate) fn is_empty(&self) -> bool {
        self.without_effect == 0 && self.carried_out == 0
    }
}

impl Outcomes {
    fn is_empty(&self) -> bool {
        self.by_result.is_empty()
            && self.set_aside.is_empty()
            && self.unconfirmed_overrides == 0
            && self.harms.total == 0
    }
}

/// Numbers by a name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Counts(BTreeMap<String, usize>);

/// The most frequent of some values.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Ranking {
    pub(crate) top: Vec<(String, usize)>,
    pub(crate) distinct: usize,
    pub(crate) total: usize,
    /// Whether there were too many values to count each. Only `total` is then exact.
    pub(crate) has_overflowed: bool,
    /// By a key, the value's first spelling and its count.
    #[serde(skip)]
    counts: BTreeMap<String, (String, usize)>,
}

impl Figures {
    pub(crate) fn question(&self, question: Question) -> Option<&QuestionFigures> {
        self.questions.get(question.name())
    }

    pub(crate) fn count(&self, rating: Rating) -> usize {
        self.governed.get(rating.name())
    }
}

impl Counts {
    pub(crate) fn add(&mut self, name: &str) {
        *self.0.entry(name.to_owned()).or_default() += 1;
    }

    pub(crate) fn get(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or_default()
    }
}

impl Ranking {
    fn is_empty(&self) -> bool {
        self.total == 0
    }

    /// Counts values, each given by the key by which it compares, and as it is spelled.
    pub(crate) fn extend(&mut self, values: impl Iterator<Item = (String, String)>) {
        if self.counts.len() > DISTINCT_MAX {
            self.has_overflowed = true;
            self.counts.retain(|_, counted| self.top.contains(counted));
        }

        for (key, spelling) in values {
            let (_, count) = self.counts.entry(key).or_insert((spelling, 0));
            *count += 1;
            self.total += 1;
        }

        self.distinct = self.counts.len();
        self.top = self.most_frequent(TOP_LEN);
    }

    /// Works only while values are being counted.
    pub(crate) fn most_frequent(&self, len: usize) -> Vec<(String, usize)> {
        let mut ranked: Vec<_> = self.counts.values().collect();
        ranked.sort_by_key(|(_, count)| Reverse(*count));
        ranked.into_iter().take(len).cloned().collect()
    }

    pub(crate) fn extend_texts(&mut self, texts: impl Iterator<Item = String>) {
        self.extend(texts.map(|text| (text.clone(), text)));
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        self.counts.contains_key(key)
    }
}
