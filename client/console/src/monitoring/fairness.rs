//! Selection rates, error rates and the four-fifths ratio.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{bail, ensure};
use candor_client::Client;
use candor_ledger::escape::escaped;
use candor_records::value::label::Label;
use clap::Args;
use serde::{Deserialize, Serialize};

use super::census::{Census, Grouping};
use super::groups::READS_MAX;
use super::names::Interner;
use super::parity::{ByGroup, GROUP_MIN, NoVerdict, Parity, Results};
use super::{RecordFilter, Selection, groups};
use crate::sql::Tables;

mod rates;

pub(crate) use rates::{Basis, Rates, to_table};

/// The true results that count as positive by default, besides the positive predictions. Each
/// has its opposite.
const TRUE_WORDS: [(&str, &str); 2] = [("true", "false"), ("yes", "no")];

/// The number of labels that an error suggests.
const EXAMPLES_MAX: usize = 20;

/// The definition of an analysis.
#[derive(Args)]
pub(crate) struct Analysis {
    /// The predictions that count as positive, separated by commas.
    #[arg(long, value_name = "VALUES", value_delimiter = ',', required = true)]
    pub(crate) positive: Vec<String>,
    /// The values of an outcome's `truth` that count as positive. Default: those of `--positive`,
    /// and `1`, `true` and `yes`.
    #[arg(long, value_name = "VALUES", value_delimiter = ',')]
    pub(crate) positive_truth: Vec<String>,
    /// The field that assigns each decision to a group, such as `sex` or `features.age_band`. If it
    /// is erasable, every read is recorded in the ledger.
    #[arg(long, value_name = "FIELD")]
    pub(crate) attribute: Option<String>,
    /// Take the attribute from the column of that name in this CSV, JSON lines or xlsx file.
    #[arg(long, value_name = "FILE", requires = "attribute")]
    pub(crate) groups: Option<PathBuf>,
    /// The column of `--groups` that has the decision ID. Default: `decision`.
    #[arg(long, value_name = "COLUMN", requires = "groups")]
    pub(crate) id_column: Option<String>,
    #[command(flatten)]
    pub(crate) selection: Selection,
    #[arg(skip)]
    pub(crate) progress: Arc<groups::ReadProgress>,
}

/// The numbers of the predictions and of the true results that count as positive.
struct Positives {
    predictions: BTreeSet<u32>,
    truths: BTreeSet<u32>,
    /// By model, the keys of its own results that are only implied to be positive. On levels from 1
    /// to 5, the true result 1 is a level, and does not mean "true".
    own_labels: BTreeSet<(u32, String)>,
}

/// A model version, in one month or in all.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
pub(crate) struct Slice {
    pub(crate) model: String,
    pub(crate) version: String,
    pub(crate) month: Option<String>,
}

/// A confusion matrix, with the decisions whose true result is unknown.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(crate) struct Counts {
    /// The decisions with a prediction.
    pub(crate) decisions: u32,
    unpredicted: u32,
    selected: u32,
    positives: u32,
    negatives: u32,
    false_positives: u32,
    false_negatives: u32,
    /// Whether the rates must not be shown.
    is_withheld: bool,
}

/// The figures of one group, or of all decisions, in a slice.
#[derive(Deserialize, Serialize)]
pub(crate) struct FairnessRow {
    pub(crate) slice: Slice,
    pub(crate) group: Option<String>,
    pub(crate) counts: Counts,
    /// Only in the row for all decisions.
    pub(crate) parity: Option<Parity>,
}

/// The counts of each group. The group `None` has the decisions whose group is not known.
type CountsByGroup<'g> = BTreeMap<Option<&'g str>, Counts>;

/// There is nothing to analyse.
#[derive(Debug)]
struct NoDecisions;

impl std::fmt::Display for NoDecisions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("no decisions with a prediction match the model and the period")
    }
}

impl Analysis {
    pub(crate) async fn run(&self, tables: &Tables, client: &Client) -> anyhow::Result<Rates> {
        let filter = self.selection.filter(&tables.snapshot)?;
        let file = self.read_groups_file()?;
        let grouping = match (&file, &self.attribute) {
            (Some(groups), _) => Grouping::File(groups),
            (None, Some(attribute)) => Grouping::Field(attribute),
            (None, None) => Grouping::None,
        };

        let mut census = Census::take(tables, &filter, grouping).await?;
        let positives = self.positives(&census)?;
        self.read_groups_from_contents(&mut census, client).await?;

        let mut rates = Rates {
            rows: compare(&census, &positives, &filter, Basis::Latest),
            further: Vec::new(),
        };
        for basis in [Basis::Final, Basis::First] {
            let name = |number| census.names.get(number);
            let key = |(_, result): (_, Option<u32>)| result.map(|label| label_key(name(label)));
            let differing: BTreeSet<_> = census
                .classes
                .keys()
                .filter(|class| key(basis.of(class)) != key(Basis::Latest.of(class)))
                .map(|class| (name(class.model), name(class.version)))
                .collect();

            let mut rows = compare(&census, &positives, &filter, basis);
            rows.retain(|row| differing.contains(&(&row.slice.model, &row.slice.version)));
            if !rows.is_empty() {
                rates.further.push((basis, rows));
            }
        }
        Ok(rates)
    }

    /// Returns the groups by decision ID, if they come from a file.
    fn read_groups_file(&self) -> anyhow::Result<Option<HashMap<String, String>>> {
        let id_column = self.id_column.as_deref().unwrap_or("decision");
        self.groups
            .as_ref()
            .zip(self.attribute.as_ref())
            .map(|(path, attribute)| groups::from_file(path, id_column, attribute))
            .transpose()
    }

    /// Like [`Self::run`], for a saved analysis, whose model or period may have no decisions yet.
    pub(crate) async fn run_or_none(
        &self,
        tables: &Tables,
        client: &Client,
    ) -> anyhow::Result<Rates> {
        match self.run(tables, client).await {
            Err(error) if error.is::<NoDecisions>() => Ok(Rates::default()),
            rates => rates,
        }
    }

    /// Finds the recorded predictions and true results that count as positive.
    fn positives(&self, census: &Census<'_>) -> anyhow::Result<Positives> {
        let predictions = || census.classes.keys().filter_map(|class| class.prediction);
        ensure!(predictions().next().is_some(), NoDecisions);

        let results = census
            .classes
            .keys()
            .flat_map(|class| [class.prediction, class.result, class.first.1])
            .flatten();

        let positive = normalize_labels(&self.positive);
        let mut positive_truth = normalize_labels(&self.positive_truth);
        let mut own_labels = BTreeSet::new();
        if positive_truth.is_empty() {
            positive_truth.clone_from(&positive);
            for (word, opposite) in TRUE_WORDS {
                // With `--positive 0`, the true result 1 is negative.
                if !positive.contains(&label_key(opposite)) {
                    positive_truth.insert(label_key(word));
                }
            }

            for class in census.classes.keys() {
                for result in [class.prediction, class.result].into_iter().flatten() {
                    let key = label_key(census.names.get(result));
                    if positive_truth.contains(&key) && !positive.contains(&key) {
                        own_labels.insert((class.model, key));
                    }
                }
            }
        }

        // The first outcomes may all be `false`, which is no sign of a typing error.
        let negative: BTreeSet<_> = TRUE_WORDS
            .iter()
            .filter(|(word, _)| positive_truth.contains(&label_key(word)))
            .map(|(_, opposite)| label_key(opposite))
            .filter(|key| !positive_truth.contains(key))
            .collect();
        let truths: BTreeSet<_> = census
            .classes
            .keys()
            .filter_map(|class| class.truth)
            .collect();
        let truths = truths
            .into_iter()
            .filter(|truth| !negative.contains(&label_key(census.names.get(*truth))));
        Ok(Positives {
            predictions: positive_labels("prediction", &positive, results, &census.names)?,
            truths: positive_labels("true result", &positive_truth, truths, &census.names)?,
            own_labels,
        })
    }

    /// Sets the groups that are only in the decisions' contents.
    async fn read_groups_from_contents(
        &self,
        census: &mut Census<'_>,
        client: &Client,
    ) -> anyhow::Result<()> {
        let Some(attribute) = &self.attribute else {
            return Ok(());
        };

        ensure!(
            census.unread <= READS_MAX,
            "this would read the contents of {} decisions, more than the limit of {READS_MAX}: \
             select a model or a shorter period, or take the groups from a file",
            census.unread
        );

        let unread = std::mem::take(&mut census.to_read);
        let seqs = unread.iter().map(|(seq, _)| *seq).collect();
        let groups = groups::from_contents(client, seqs, attribute, &self.progress).await?;
        for (seq, class) in unread {
            if let Some(group) = groups.get(&seq) {
                census.regroup(class, group);
            }
        }

        ensure!(
            census.classes.keys().any(|class| class.group.is_some()),
            "no decision has a value of `{}`: check its name, and that it was not erased",
            escaped(attribute)
        );
        Ok(())
    }
}

/// Compares the groups in each slice.
fn compare(
    census: &Census<'_>,
    positives: &Positives,
    filter: &RecordFilter,
    basis: Basis,
) -> Vec<FairnessRow> {
    let sums = count_by_slice(census, positives, basis);
    let unrecorded = count_unrecorded(census);
    let mut rows = Vec::new();
    for (slice, groups) in &sums {
        let mut parity = Parity::compare(
            &results_by_group(groups),
            &unplaced(slice, &sums, &unrecorded),
        );
        let month = slice.month.as_deref();
        if filter.is_pruned(month) {
            parity.is_met = Err(NoVerdict::Pruned);
        } else if parity.is_met != Ok(false) && filter.expired.has_uses(&slice.model, month) {
            // A failure stays. "Inconclusive" does not, because it would clear a finding.
            parity.is_met = Err(NoVerdict::Expired);
        }
        rows.extend(slice_rows(slice, groups, parity));
    }
    rows
}

/// Returns the text by which labels are matched: by value, and in any letter case.
fn label_key(text: &str) -> String {
    Label::new(text).key().to_lowercase()
}

fn normalize_labels(values: &[String]) -> BTreeSet<String> {
    values
        .iter()
        .map(|value| label_key(value))
        .filter(|word| !word.is_empty())
        .collect()
}

/// Returns the labels that are positive. Fails if there are labels and none is, because every rate
/// would be wrong after a typing error.
fn positive_labels(
    what: &str,
    positive: &BTreeSet<String>,
    labels: impl Iterator<Item = u32>,
    names: &Interner,
) -> anyhow::Result<BTreeSet<u32>> {
    let mut distinct = BTreeSet::new();
    distinct.extend(labels);
    let text = |label: &u32| names.get(*label);
    let is_positive = |label: &u32| positive.contains(&label_key(text(label)));
    let matches: BTreeSet<_> = distinct.iter().copied().filter(is_positive).collect();

    if matches.is_empty() && !distinct.is_empty() {
        let values: BTreeSet<_> = distinct.iter().map(text).collect();
        let examples = values
            .iter()
            .take(EXAMPLES_MAX)
            .map(|value| escaped(value).to_string())
            .collect::<Vec<_>>()
            .join(", ");
        bail!("no {what} counts as positive: choose from {examples}");
    }
    Ok(matches)
}

/// Counts the decisions that a file of groups has and the ledger lacks.
fn count_unrecorded<'f>(census: &Census<'f>) -> ByGroup<'f> {
    let mut groups = ByGroup::new();
    for group in census.unrecorded.values() {
        groups.entry(Some(group.trim())).or_default().unknown += 1;
    }
    groups
}

/// Counts the decisions by month, and in all months.
fn count_by_slice<'n>(
    census: &'n Census<'_>,
    positives: &Positives,
    basis: Basis,
) -> BTreeMap<Slice, CountsByGroup<'n>> {
    let names = &census.names;
    let mut sums = BTreeMap::<Slice, CountsByGroup<'n>>::new();
    for (class, decisions) in census.classes.iter().filter(|(_, count)| **count > 0) {
        let (month, result) = basis.of(class);
        // A result that a reviewer set aside was not granted.
        let is_selected = result
            .map(|label| positives.predictions.contains(&label))
            .or(class.prediction.map(|_| false));
        let truth = class.truth.map(|label| {
            let own = (class.model, label_key(names.get(label)));
            positives.truths.contains(&label) && !positives.own_labels.contains(&own)
        });
        let counts = Counts::new(*decisions, is_selected, truth);
        let group = class.group.map(|label| names.get(label));

        let all_months = Slice {
            model: names.get(class.model).to_owned(),
            version: names.get(class.version).to_owned(),
            month: None,
        };
        let slice = Slice {
            month: Some(names.get(month).to_owned()),
            ..all_months.clone()
        };
        for slice in [all_months, slice] {
            let groups = sums.entry(slice).or_default();
            groups.entry(group).or_default().merge(counts);
        }
    }
    sums
}

/// Reduces each group's counts to those that the four-fifths rule needs.
fn results_by_group<'g>(groups: &CountsByGroup<'g>) -> ByGroup<'g> {
    let results = |counts: &Counts| Results {
        selected: counts.selected,
        rejected: counts.decisions - counts.selected,
        unknown: counts.unpredicted,
    };
    groups
        .iter()
        .map(|(group, counts)| (*group, results(counts)))
        .collect()
}

/// Returns the decisions that may belong to a slice without being in it: those that the ledger
/// lacks, and those of its model that name no version.
fn unplaced<'g>(
    slice: &Slice,
    sums: &BTreeMap<Slice, CountsByGroup<'g>>,
    unrecorded: &ByGroup<'g>,
) -> ByGroup<'g> {
    let unversioned = Slice {
        version: String::new(),
        ..slice.clone()
    };
    let mut unplaced = unrecorded.clone();
    if unversioned != *slice
        && let Some(groups) = sums.get(&unversioned)
    {
        for (group, results) in results_by_group(groups) {
            unplaced.entry(group).or_default().unknown += results.all();
        }
    }
    unplaced
}

/// Returns the row for all decisions of a slice, then one for each group that is large enough.
fn slice_rows(slice: &Slice, groups: &CountsByGroup<'_>, parity: Parity) -> Vec<FairnessRow> {
    let row = |group: Option<&str>, counts, parity| FairnessRow {
        slice: slice.clone(),
        group: group.map(str::to_owned),
        counts,
        parity,
    };

    let mut total = Counts::default();
    let mut rows = Vec::new();
    let mut not_shown = 0;
    let mut has_hidden = false;
    for (group, counts) in groups {
        total.merge(*counts);
        if group.is_some() && counts.decisions >= GROUP_MIN {
            rows.push(row(*group, *counts, None));
        } else {
            not_shown += counts.decisions;
            has_hidden |= group.is_some() && counts.decisions > 0;
        }
    }

    // Subtracting the shown groups from these rates would leave those of the hidden ones.
    total.is_withheld = has_hidden && not_shown < GROUP_MIN;
    rows.insert(0, row(None, total, Some(parity)));
    rows
}

impl Counts {
    /// Counts decisions that have the same result.
    fn new(decisions: u32, is_selected: Option<bool>, truth: Option<bool>) -> Self {
        let Some(is_selected) = is_selected else {
            return Self {
                unpredicted: decisions,
                ..Self::default()
            };
        };

        let count_if = |condition: bool| if condition { decisions } else { 0 };
        Self {
            decisions,
            unpredicted: 0,
            selected: count_if(is_selected),
            positives: count_if(truth == Some(true)),
            negatives: count_if(truth == Some(false)),
            false_positives: count_if(is_selected && truth == Some(false)),
            false_negatives: count_if(!is_selected && truth == Some(true)),
            is_withheld: false,
        }
    }

    fn merge(&mut self, other: Self) {
        self.decisions += other.decisions;
        self.unpredicted += other.unpredicted;
        self.selected += other.selected;
        self.positives += other.positives;
        self.negatives += other.negatives;
        self.false_positives += other.false_positives;
        self.false_negatives += other.false_negatives;
    }

    /// Returns the number of decisions whose true result is known.
    pub(crate) fn outcomes(self) -> u32 {
        self.positives + self.negatives
    }

    pub(crate) fn selection_rate(self) -> Option<f64> {
        self.rate(self.selected, self.decisions)
    }

    pub(crate) fn accuracy(self) -> Option<f64> {
        let errors = self.false_positives + self.false_negatives;
        self.rate(self.outcomes() - errors, self.outcomes())
    }

    pub(crate) fn false_positive_rate(self) -> Option<f64> {
        self.rate(self.false_positives, self.negatives)
    }

    pub(crate) fn false_negative_rate(self) -> Option<f64> {
        self.rate(self.false_negatives, self.positives)
    }

    /// Returns `None` if the rates are withheld, or if `whole` is too small to be shown.
    fn rate(self, part: u32, whole: u32) -> Option<f64> {
        (whole >= GROUP_MIN && !self.is_withheld).then(|| f64::from(part) / f64::from(whole))
    }
}
