//! Counts each case once for every model version that decided it, one segment at a time.

use std::collections::{BTreeMap, HashMap, HashSet};

use candor_ledger::digest::sha256_parts;
use candor_ledger::ids::Seq;
use candor_records::record::schema::RecordKind;
use candor_records::record::view::is_trial_environment;
use tokio::task::{block_in_place, yield_now};

use super::RecordFilter;
use super::groups::READS_MAX;
use super::names::Interner;
use crate::governance::ResultChange;
use crate::replica::segment::Segment;
use crate::sql::Tables;
use crate::sql::field::field;

const COLUMNS: [&str; 9] = [
    "content",
    "decision",
    "environment",
    "kind",
    "model",
    "model_version",
    "occurred",
    "prediction",
    "time",
];

/// A truncated digest that replaces texts as a map key, to save memory.
type Hash = [u8; 12];

/// Where the groups come from.
#[derive(Clone, Copy)]
pub(super) enum Grouping<'g> {
    None,
    /// The groups by decision ID.
    File(&'g HashMap<String, String>),
    Field(&'g str),
}

/// Decisions that an analysis need not tell apart. Each value is interned in [`Census::names`].
#[derive(Clone, Copy, Eq, Hash, PartialEq)]
pub(super) struct DecisionClass {
    pub(super) model: u32,
    pub(super) version: u32,
    pub(super) month: u32,
    pub(super) group: Option<u32>,
    pub(super) prediction: Option<u32>,
    /// The result that stands after the reviews.
    pub(super) result: Option<u32>,
    /// The month and the prediction of the case's first decision.
    pub(super) first: (u32, Option<u32>),
    pub(super) truth: Option<u32>,
}

/// The number of decisions in each class.
#[derive(Default)]
pub(super) struct Census<'g> {
    pub(super) names: Interner,
    pub(super) classes: HashMap<DecisionClass, u32>,
    /// The number of decisions whose group can only be in their contents. They count as without one.
    pub(super) unread: usize,
    /// The newest of those, if they are few enough to be read.
    pub(super) to_read: Vec<(Seq, DecisionClass)>,
    /// The cases of the file of groups that have no decision and no true result, with their group.
    pub(super) unrecorded: HashMap<&'g str, &'g str>,
    truths: HashMap<Hash, u32>,
    /// By the review's entry, the decision whose result it set, and that result.
    reviews: BTreeMap<u64, (u64, Option<u32>)>,
    /// By the decision's entry, the result that the last of those left standing.
    results: HashMap<u64, Option<u32>>,
    /// The cases and model versions that have been seen, each with the number of its class.
    seen: HashMap<Hash, u32>,
    numbers: HashMap<DecisionClass, u32>,
    numbered: Vec<DecisionClass>,
    /// The cases that go into `to_read`, once their classes are final.
    unread_cases: Vec<(Seq, Hash)>,
    erased: HashSet<Hash>,
}

impl<'g> Census<'g> {
    /// Counts the decisions that `filter` accepts.
    pub(super) async fn take(
        tables: &Tables,
        filter: &RecordFilter,
        grouping: Grouping<'g>,
    ) -> anyhow::Result<Self> {
        let mut census = Self::default();
        match grouping {
            Grouping::None => {}
            Grouping::File(groups) => {
                let groups = groups
                    .iter()
                    .map(|(id, group)| (id.as_str(), group.as_str()));
                census.unrecorded = groups.collect();
            }
            Grouping::Field(_) => {
                let add = |[content]: [Option<&str>; 1]| {
                    census.erased.extend(content.map(|digest| hash(&[digest])));
                    Ok(())
                };
                let sql = "SELECT content FROM entries WHERE op = 'value.erase'";
                tables.each_row(sql, Vec::new(), add).await?;
            }
        }

        tables.replay_results(|change| census.apply(change)).await?;
        census.results = std::mem::take(&mut census.reviews).into_values().collect();
        census
            .unrecorded
            .retain(|id, _| !census.truths.contains_key(&hash(&[id])));

        // Newest first, so that only the latest decision of a case is counted.
        for part in tables.snapshot.parts().rev() {
            let is_needed = filter.may_accept(part) || !census.unrecorded.is_empty();
            if is_needed && part.outline.may_have_kind(&["decision"]) {
                block_in_place(|| census.count_segment(part, filter, grouping))?;
                yield_now().await;
            }
        }

        Ok(census.finish())
    }

    /// Counts the cases by class, and frees the memory that only finding their classes needs.
    fn finish(self) -> Self {
        let mut classes = HashMap::new();
        for class in self.seen.keys().filter_map(|case| self.class_of(case)) {
            *classes.entry(class).or_default() += 1;
        }
        let unread = self.unread_cases.iter();
        let to_read = unread
            .filter_map(|(seq, case)| Some((*seq, self.class_of(case)?)))
            .collect();

        Self {
            names: self.names,
            classes,
            unread: self.unread,
            to_read,
            unrecorded: self.unrecorded,
            ..Self::default()
        }
    }

    fn class_of(&self, case: &Hash) -> Option<DecisionClass> {
        let number = usize::try_from(*self.seen.get(case)?).ok()?;
        self.numbered.get(number).copied()
    }

    fn set_class(&mut self, case: Hash, class: DecisionClass) {
        let next = u32::try_from(self.numbered.len()).unwrap_or(u32::MAX);
        let number = *self.numbers.entry(class).or_insert(next);
        if number == next {
            self.numbered.push(class);
        }
        self.seen.insert(case, number);
    }

    fn apply(&mut self, change: ResultChange) {
        match change {
            ResultChange::Truth(id, Some(truth)) => {
                self.truths.insert(hash(&[&id]), self.names.number(&truth));
            }
            ResultChange::Truth(id, None) => {
                self.truths.remove(&hash(&[&id]));
            }
            ResultChange::Review(seq, review) => {
                self.reviews.remove(&seq);
                if let Some(review) = review.filter(|review| review.sets_result)
                    && let Some(decision) = review.decision_seq
                {
                    let result = review.result.map(|text| self.names.number(&text));
                    self.reviews.insert(seq, (decision, result));
                }
            }
            ResultChange::Required(..) | ResultChange::Unapproved(..) | ResultChange::Word(..) => {}
        }
    }

    /// Classifies a segment's decisions. One that a later one has replaced only sets `first`.
    fn count_segment(
        &mut self,
        part: &Segment,
        filter: &RecordFilter,
        grouping: Grouping<'_>,
    ) -> anyhow::Result<()> {
        let line_column = matches!(grouping, Grouping::Field(_)).then_some("line");
        let rows = part.read(&[&COLUMNS, line_column.as_slice()].concat())?;
        let contents = rows.texts("content");
        let ids = rows.texts("decision");
        let environments = rows.texts("environment");
        let kinds = rows.texts("kind");
        let models = rows.texts("model");
        let versions = rows.texts("model_version");
        let predictions = rows.texts("prediction");
        let occurred = rows.occurred();
        let lines = line_column.map(|name| rows.texts(name));

        for (row, seq) in rows.seqs().iter().enumerate().rev() {
            let (Some(RecordKind::Decision), Some(id), Some(occurred)) = (
                kinds.get(row).and_then(RecordKind::parse),
                ids.get(row),
                occurred(row),
            ) else {
                continue;
            };

            self.unrecorded.remove(id);
            let model = models.get(row).unwrap_or_default();
            let version = versions.get(row).unwrap_or_default();
            let is_trial = environments.get(row).is_some_and(is_trial_environment);
            if !filter.accepts(model, occurred) || is_trial {
                continue;
            }

            let case = hash(&[id, model, version]);
            let month = self.names.month(occurred);
            let prediction = predictions.get(row).filter(|text| !text.trim().is_empty());
            let prediction = prediction.map(|text| self.names.number(text));
            let first = (month, prediction);
            if let Some(latest) = self.class_of(&case) {
                // A failed attempt has no prediction, and decided nothing.
                if prediction.is_some() {
                    self.set_class(case, DecisionClass { first, ..latest });
                }
                continue;
            }

            let mut class = DecisionClass {
                model: self.names.number(model),
                version: self.names.number(version),
                month,
                group: None,
                prediction,
                result: self.results.get(seq).copied().unwrap_or(prediction),
                first,
                truth: self.truths.get(&hash(&[id])).copied(),
            };
            match grouping {
                Grouping::None => {}
                Grouping::File(groups) => {
                    class.group = groups.get(id).and_then(|name| self.intern_group(name));
                }
                Grouping::Field(name) => {
                    match lines.and_then(|lines| field(lines.get(row)?, name)) {
                        Some(group) => class.group = self.intern_group(&group),
                        None => self.add_unread(Seq(*seq), case, contents.get(row)),
                    }
                }
            }

            self.set_class(case, class);
        }
        Ok(())
    }

    /// Notes a decision whose group can only be in its contents, unless it has none left.
    fn add_unread(&mut self, seq: Seq, case: Hash, content: Option<&str>) {
        if content.is_some_and(|content| !self.erased.contains(&hash(&[content]))) {
            self.unread += 1;
            if self.unread <= READS_MAX {
                self.unread_cases.push((seq, case));
            }
        }
    }

    /// Returns the number of a group's name. A blank name is no group.
    fn intern_group(&mut self, name: &str) -> Option<u32> {
        let name = name.trim();
        if name.is_empty() {
            return None;
        }
        Some(self.names.label(name))
    }

    /// Moves one decision of a class to the group that its contents name.
    pub(super) fn regroup(&mut self, class: DecisionClass, group: &str) {
        let group = self.intern_group(group);
        *self
            .classes
            .entry(DecisionClass { group, ..class })
            .or_default() += 1;
        self.classes.entry(class).and_modify(|count| *count -= 1);
    }
}

fn hash(texts: &[&str]) -> Hash {
    // 0xff separates the texts unambiguously, because it never occurs in UTF-8.
    let parts = texts.iter().flat_map(|text| [text.as_bytes(), &[0xff]]);
    let digest = sha256_parts(&parts.collect::<Vec<_>>());
    *digest.first_chunk().expect("invariant: a digest is longer")
}
