//! Selection rates, error rates and the four-fifths ratio.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{bail, ensure};
use candor_client::Client;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use clap::Args;
use datafusion::arrow::array::RecordBatch;

use super::index::{Index, Months, Numbered, SharedIndex};
use super::parity::{ByGroup, GROUP_MIN, Parity, Results};
use super::{Filter, PRUNED, Selection, counts, groups, numbers, texts};
use crate::sql::Tables;

/// The true results that count as positive by default, besides the positive predictions.
const TRUE_WORDS: [&str; 3] = ["1", "true", "yes"];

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
    pub(crate) progress: Arc<groups::Progress>,
}

/// A case's latest decision by one model version.
struct Decision {
    seq: Seq,
    id: Arc<str>,
    /// The number of its model version and month.
    slice: usize,
    /// `None` if it has no prediction.
    is_selected: Option<bool>,
    truth: Option<bool>,
    group: Option<usize>,
}

/// A model version, in one month or in all.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Slice {
    pub(crate) model: String,
    pub(crate) version: String,
    pub(crate) month: Option<String>,
}

/// A confusion matrix, with the decisions whose true result is unknown.
#[derive(Clone, Copy, Default)]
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
pub(crate) struct Row {
    pub(crate) slice: Slice,
    pub(crate) group: Option<String>,
    pub(crate) counts: Counts,
    /// Only in the row for all decisions.
    pub(crate) parity: Option<Parity>,
}

/// The counts of each group. The group `None` has the decisions whose group is not known.
type Groups<'g> = BTreeMap<Option<&'g str>, Counts>;

impl Analysis {
    pub(crate) async fn run(
        &self,
        tables: &Tables,
        index: &SharedIndex,
        client: &Client,
    ) -> anyhow::Result<Vec<Row>> {
        let (filter, file) = (self.selection.filter(tables).await?, self.file()?);
        let index = index.updated(tables).await?;
        let (mut decisions, slices) = self.decisions(&filter, &index)?;
        let unrecorded = unrecorded(file.as_ref(), &index);
        drop(index);
        let names = self
            .assign_groups(&mut decisions, file.as_ref(), tables, client)
            .await?;
        let sums = sums(&decisions, &slices, &names);
        let mut rows = Vec::new();
        for (slice, groups) in &sums {
            let mut parity = Parity::of(&results(groups), &unplaced(slice, &sums, &unrecorded));
            if filter.is_pruned(slice.month.as_deref()) {
                parity.is_met = Err(PRUNED);
            }
            rows.extend(rows_of(slice, groups, parity));
        }
        Ok(rows)
    }

    /// Returns the groups by decision ID, if they come from a file.
    fn file(&self) -> anyhow::Result<Option<HashMap<String, String>>> {
        let id_column = self.id_column.as_deref().unwrap_or("decision");
        let file = self.groups.as_ref().zip(self.attribute.as_ref());
        file.map(|(path, attribute)| groups::from_file(path, id_column, attribute))
            .transpose()
    }

    /// Returns the decisions, newest first, and their slices.
    fn decisions(
        &self,
        filter: &Filter<'_>,
        index: &Index,
    ) -> anyhow::Result<(Vec<Decision>, Numbered<Slice>)> {
        let mut truths = vec![None; index.cases.len()];
        for truth in index.truths.iter().filter(|one| one.seq.0 < filter.end) {
            if let Some(latest) = truths.get_mut(truth.case) {
                *latest = Some(truth.label);
            }
        }
        let truth_of = |case: usize| truths.get(case).copied().flatten();
        let mut seen = HashSet::with_capacity(index.decisions.len());
        let latest = index.decisions.iter().rev().filter(|one| {
            filter.accepts(one.seq, &index.models.get(one.model).0, one.occurred)
                && seen.insert((one.case, one.model))
        });
        let latest: Vec<_> = latest.collect();
        ensure!(
            latest.iter().any(|one| one.prediction.is_some()),
            "no decisions with a prediction match the model and the period"
        );
        let positive = words(&self.positive);
        let mut positive_truth = words(&self.positive_truth);
        if positive_truth.is_empty() {
            positive_truth.extend(positive.iter().cloned().chain(TRUE_WORDS.map(String::from)));
        }
        let predictions = latest.iter().filter_map(|one| one.prediction);
        let positive = matching("prediction", &positive, predictions, index)?;
        let known = latest.iter().filter_map(|one| truth_of(one.case));
        let positive_truth = matching("true result", &positive_truth, known, index)?;

        let (mut months, mut slices, mut numbers) =
            (Months::default(), Numbered::default(), BTreeMap::new());
        let decisions = latest.into_iter().map(|one| {
            let month = months.number(one.occurred);
            let slice = *numbers.entry((one.model, month)).or_insert_with(|| {
                let (model, version) = index.models.get(one.model).clone();
                let month = Some(months.names.get(month).clone());
                slices.number(Slice {
                    model,
                    version,
                    month,
                })
            });
            Decision {
                seq: one.seq,
                id: Arc::clone(index.cases.get(one.case)),
                slice,
                is_selected: one.prediction.map(|label| positive.contains(&label)),
                truth: truth_of(one.case).map(|truth| positive_truth.contains(&truth)),
                group: None,
            }
        });
        Ok((decisions.collect(), slices))
    }

    /// Sets the group of each decision that has one, and returns the groups' names.
    async fn assign_groups(
        &self,
        all: &mut [Decision],
        file: Option<&HashMap<String, String>>,
        tables: &Tables,
        client: &Client,
    ) -> anyhow::Result<Numbered<String>> {
        let mut names = Numbered::default();
        let Some(attribute) = &self.attribute else {
            return Ok(names);
        };
        let mut number = |name: &str| {
            let name = Some(name.trim()).filter(|name| !name.is_empty());
            name.map(|name| names.number(name.to_owned()))
        };
        if let Some(groups) = file {
            for decision in &mut *all {
                decision.group = groups.get(&*decision.id).and_then(|name| number(name));
            }
        } else {
            let (mut groups, readable) = permanent_groups(tables, all, attribute).await?;
            let unread = all
                .iter()
                .map(|one| one.seq)
                .filter(|seq| readable.contains(seq));
            let read = groups::from_contents(client, unread.collect(), attribute, &self.progress);
            groups.extend(read.await?);
            for decision in &mut *all {
                decision.group = groups.remove(&decision.seq).and_then(|name| number(&name));
            }
        }
        ensure!(
            all.iter().any(|decision| decision.group.is_some()),
            "no decision has a value of `{}`: check its name, and that it was not erased",
            escaped(attribute)
        );
        Ok(names)
    }
}

/// Returns the attribute of the decisions that have it as a permanent field, and the others that
/// have contents that are not erased.
async fn permanent_groups(
    tables: &Tables,
    newest_first: &[Decision],
    attribute: &str,
) -> anyhow::Result<(HashMap<Seq, String>, HashSet<Seq>)> {
    let [first, last] =
        [newest_first.last(), newest_first.first()].map(|one| one.map_or(0, |one| one.seq.0));
    let sql = format!(
        "SELECT d.seq, field(d.line, $attribute), d.content IS NOT NULL AND e.content IS NULL
         FROM (SELECT DISTINCT content FROM entries WHERE op = 'value.erase') AS e
         RIGHT JOIN decisions AS d ON e.content = d.content
         WHERE d.seq BETWEEN {first} AND {last}"
    );
    let (mut groups, mut readable) = (HashMap::new(), HashSet::new());
    let add = |[seq, group, has_contents]: [Option<&str>; 3]| {
        let seq = Seq(seq.unwrap_or_default().parse()?);
        if let Some(group) = group {
            groups.insert(seq, group.to_owned());
        } else if has_contents == Some("true") {
            readable.insert(seq);
        }
        Ok(())
    };
    let params = vec![("attribute".to_owned(), attribute.to_owned())];
    tables.each_row(&sql, params, add).await?;
    Ok((groups, readable))
}

fn words(values: &[String]) -> BTreeSet<String> {
    let words = values.iter().map(|value| value.trim().to_lowercase());
    words.filter(|word| !word.is_empty()).collect()
}

/// Returns the labels that are positive. Fails if there are labels and none is, because every rate
/// would be wrong after a typing error.
fn matching(
    what: &str,
    positive: &BTreeSet<String>,
    labels: impl Iterator<Item = usize>,
    index: &Index,
) -> anyhow::Result<BTreeSet<usize>> {
    let mut distinct = BTreeSet::new();
    distinct.extend(labels);
    let text = |label: &usize| &**index.labels.get(*label);
    let is_positive = |label: &usize| positive.contains(&text(label).to_lowercase());
    let found: BTreeSet<_> = distinct.iter().copied().filter(is_positive).collect();
    if found.is_empty() && !distinct.is_empty() {
        let values: BTreeSet<_> = distinct.iter().map(text).collect();
        let examples = values.iter().take(20).map(|one| escaped(one).to_string());
        let examples = examples.collect::<Vec<_>>().join(", ");
        bail!("no {what} counts as positive: choose from {examples}");
    }
    Ok(found)
}

/// Counts the decisions that a file of groups has and the ledger lacks.
fn unrecorded<'f>(file: Option<&'f HashMap<String, String>>, index: &Index) -> ByGroup<'f> {
    let mut groups = ByGroup::new();
    for (id, group) in file.into_iter().flatten() {
        if !index.cases.contains(&id.as_str().into()) {
            groups.entry(Some(group.trim())).or_default().unknown += 1;
        }
    }
    groups
}

/// Counts the decisions by month, and in all months.
fn sums<'n>(
    decisions: &[Decision],
    slices: &Numbered<Slice>,
    names: &'n Numbered<String>,
) -> BTreeMap<Slice, Groups<'n>> {
    let mut cells: BTreeMap<(usize, Option<usize>), Counts> = BTreeMap::new();
    for one in decisions {
        let cell = cells.entry((one.slice, one.group)).or_default();
        cell.add(one.is_selected, one.truth);
    }
    let mut sums: BTreeMap<Slice, Groups<'n>> = BTreeMap::new();
    for ((slice, group), counts) in cells {
        let (slice, group) = (slices.get(slice), group.map(|it| names.get(it).as_str()));
        let all_months = Slice {
            month: None,
            ..slice.clone()
        };
        for slice in [all_months, slice.clone()] {
            let groups = sums.entry(slice).or_default();
            groups.entry(group).or_default().merge(counts);
        }
    }
    sums
}

fn results<'g>(groups: &Groups<'g>) -> ByGroup<'g> {
    let results = |counts: &Counts| Results {
        selected: counts.selected,
        rejected: counts.decisions - counts.selected,
        unknown: counts.unpredicted,
    };
    let groups = groups.iter();
    groups.map(|(group, it)| (*group, results(it))).collect()
}

/// Returns the decisions that may belong to a slice without being in it: those that the ledger
/// lacks, and those of its model that name no version.
fn unplaced<'g>(
    slice: &Slice,
    sums: &BTreeMap<Slice, Groups<'g>>,
    unrecorded: &ByGroup<'g>,
) -> ByGroup<'g> {
    let unversioned = Slice {
        version: String::new(),
        ..slice.clone()
    };
    let mut unplaced = unrecorded.clone();
    if let Some(groups) = sums.get(&unversioned).filter(|_| unversioned != *slice) {
        for (group, results) in results(groups) {
            unplaced.entry(group).or_default().unknown += results.all();
        }
    }
    unplaced
}

/// Returns the row for all decisions of a slice, then one for each group that is large enough.
fn rows_of(slice: &Slice, groups: &Groups<'_>, parity: Parity) -> Vec<Row> {
    let row = |group: Option<&str>, counts, parity| Row {
        slice: slice.clone(),
        group: group.map(str::to_owned),
        counts,
        parity,
    };
    let (mut all, mut rows) = (Counts::default(), Vec::new());
    let (mut not_shown, mut has_hidden) = (0, false);
    for (group, counts) in groups {
        all.merge(*counts);
        if group.is_some() && counts.decisions >= GROUP_MIN {
            rows.push(row(*group, *counts, None));
        } else {
            not_shown += counts.decisions;
            has_hidden |= group.is_some() && counts.decisions > 0;
        }
    }
    // Subtracting the shown groups from these rates would leave those of the hidden ones.
    all.is_withheld = has_hidden && not_shown < GROUP_MIN;
    rows.insert(0, row(None, all, Some(parity)));
    rows
}

impl Counts {
    fn add(&mut self, is_selected: Option<bool>, truth: Option<bool>) {
        let Some(is_selected) = is_selected else {
            self.unpredicted += 1;
            return;
        };
        self.decisions += 1;
        self.selected += u32::from(is_selected);
        self.positives += u32::from(truth == Some(true));
        self.negatives += u32::from(truth == Some(false));
        self.false_positives += u32::from(is_selected && truth == Some(false));
        self.false_negatives += u32::from(!is_selected && truth == Some(true));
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

    fn rate(self, part: u32, whole: u32) -> Option<f64> {
        (whole >= GROUP_MIN && !self.is_withheld).then(|| f64::from(part) / f64::from(whole))
    }
}

/// Returns the rows as a table. A null `month` or `group` stands for all of them.
pub(crate) fn to_table(rows: &[Row]) -> anyhow::Result<RecordBatch> {
    Ok(RecordBatch::try_from_iter([
        ("model", texts(rows, |row| Some(&row.slice.model))),
        ("model_version", texts(rows, |row| Some(&row.slice.version))),
        ("month", texts(rows, |row| row.slice.month.as_deref())),
        ("group", texts(rows, |row| row.group.as_deref())),
        ("decisions", counts(rows, |row| Some(row.counts.decisions))),
        (
            "selection_rate",
            numbers(rows, |row| row.counts.selection_rate()),
        ),
        ("outcomes", counts(rows, |row| Some(row.counts.outcomes()))),
        ("accuracy", numbers(rows, |row| row.counts.accuracy())),
        (
            "false_positive_rate",
            numbers(rows, |row| row.counts.false_positive_rate()),
        ),
        (
            "false_negative_rate",
            numbers(rows, |row| row.counts.false_negative_rate()),
        ),
        ("ratio", numbers(rows, |row| row.parity?.ratio)),
        (
            "four_fifths",
            texts(rows, |row| Some(row.parity?.four_fifths())),
        ),
        (
            "not_compared",
            counts(rows, |row| Some(row.parity?.not_compared)),
        ),
        ("reason", texts(rows, |row| row.parity?.is_met.err())),
    ])?)
}
