//! Selection rates, error rates and the four-fifths ratio.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::ensure;
use candor_client::Client;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use clap::Args;
use datafusion::arrow::array::RecordBatch;

use super::{SELECTED, Selection, counts, groups, numbers, texts};
use crate::sql::Tables;

/// Smaller groups are hidden, as are rates over fewer decisions. They would be unreliable, and
/// could identify people.
pub(crate) const GROUP_MIN: u32 = 20;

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
}

/// A case's latest decision by one model version.
struct Decision {
    seq: Seq,
    id: String,
    slice: Slice,
    prediction: String,
    truth: Option<String>,
    group: Option<String>,
    has_contents: bool,
}

/// A model version, in one month or in all.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slice {
    pub(crate) model: String,
    pub(crate) version: String,
    pub(crate) month: Option<String>,
}

/// A confusion matrix, with the decisions whose true result is unknown.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) decisions: u32,
    selected: u32,
    positives: u32,
    negatives: u32,
    false_positives: u32,
    false_negatives: u32,
}

/// The figures of one group, or of all decisions, in a slice.
pub(crate) struct Row {
    pub(crate) slice: Slice,
    pub(crate) group: Option<String>,
    pub(crate) counts: Counts,
    /// Only in the row for all decisions.
    pub(crate) parity: Option<Parity>,
}

/// A comparison of the groups' selection rates.
#[derive(Clone, Copy)]
pub(crate) struct Parity {
    /// The lowest rate over the highest.
    pub(crate) ratio: Option<f64>,
    /// The decisions in hidden groups or in none.
    pub(crate) not_compared: u32,
}

impl Analysis {
    pub(crate) async fn run(&self, tables: &Tables, client: &Client) -> anyhow::Result<Vec<Row>> {
        let mut decisions = self.decisions(tables).await?;
        ensure!(
            !decisions.is_empty(),
            "no decisions with a prediction match the model and the period"
        );
        let positive = words(&self.positive);
        let mut positive_truth = words(&self.positive_truth);
        if positive_truth.is_empty() {
            positive_truth.extend(positive.iter().cloned().chain(TRUE_WORDS.map(String::from)));
        }
        let predictions = decisions.iter().map(|one| one.prediction.as_str());
        check_match("prediction", &positive, predictions)?;
        let truths = decisions.iter().filter_map(|one| one.truth.as_deref());
        check_match("true result", &positive_truth, truths)?;
        self.assign_groups(&mut decisions, client).await?;

        let mut slices: BTreeMap<Slice, BTreeMap<Option<String>, Counts>> = BTreeMap::new();
        for decision in decisions {
            let is_selected = positive.contains(&decision.prediction.to_lowercase());
            let truth = decision.truth.map(|truth| truth.to_lowercase());
            let truth = truth.map(|truth| positive_truth.contains(&truth));
            let all_months = Slice {
                month: None,
                ..decision.slice.clone()
            };
            for slice in [all_months, decision.slice] {
                let groups = slices.entry(slice).or_default();
                for group in [None].into_iter().chain(decision.group.clone().map(Some)) {
                    groups.entry(group).or_default().add(is_selected, truth);
                }
            }
        }
        let rows = slices.into_iter();
        Ok(rows
            .flat_map(|(slice, groups)| rows_of(&slice, groups))
            .collect())
    }

    /// Returns the decisions, newest first.
    async fn decisions(&self, tables: &Tables) -> anyhow::Result<Vec<Decision>> {
        let sql = format!(
            "SELECT d.seq, d.decision, d.model, d.model_version, d.month, d.prediction, o.truth, d.attribute,
               d.content IS NOT NULL AND e.content IS NULL
             FROM (
               SELECT seq, decision, model, model_version, prediction, content,
                 to_char(LEAST(occurred, time), '%Y-%m') AS month, field(line, $attribute) AS attribute,
                 ROW_NUMBER() OVER (PARTITION BY decision, model, model_version ORDER BY seq DESC) AS place
               FROM decisions WHERE prediction IS NOT NULL AND {SELECTED}
             ) AS d
             LEFT JOIN (
               SELECT decision, truth, ROW_NUMBER() OVER (PARTITION BY decision ORDER BY seq DESC) AS place
               FROM (SELECT seq, decision, field(line, 'truth') AS truth FROM outcomes) AS stated
               WHERE truth IS NOT NULL
             ) AS o ON o.decision = d.decision AND o.place = 1
             LEFT JOIN (SELECT DISTINCT content FROM entries WHERE op = 'value.erase') AS e ON e.content = d.content
             WHERE d.place = 1 ORDER BY d.seq DESC"
        );
        let mut params = self.selection.params()?;
        let attribute = self.attribute.clone().unwrap_or_default();
        params.push(("attribute".to_owned(), attribute));
        let mut decisions = Vec::new();
        let add = |row: [Option<&str>; 9]| {
            let [
                seq,
                id,
                model,
                version,
                month,
                prediction,
                truth,
                group,
                has_contents,
            ] = row.map(|text| text.map(str::to_owned));
            decisions.push(Decision {
                seq: Seq(seq.unwrap_or_default().parse()?),
                id: id.unwrap_or_default(),
                slice: Slice {
                    model: model.unwrap_or_default(),
                    version: version.unwrap_or_default(),
                    month,
                },
                prediction: prediction.unwrap_or_default(),
                truth,
                group,
                has_contents: has_contents.as_deref() == Some("true"),
            });
            Ok(())
        };
        tables.each_row(&sql, params, add).await?;
        Ok(decisions)
    }

    async fn assign_groups(&self, all: &mut [Decision], client: &Client) -> anyhow::Result<()> {
        let Some(attribute) = &self.attribute else {
            return Ok(());
        };
        if let Some(path) = &self.groups {
            let id_column = self.id_column.as_deref().unwrap_or("decision");
            let groups = groups::from_file(path, id_column, attribute)?;
            for decision in &mut *all {
                decision.group = groups.get(&decision.id).cloned();
            }
        } else {
            let unread = all
                .iter()
                .filter(|one| one.group.is_none() && one.has_contents);
            let unread = unread.map(|decision| decision.seq).collect();
            let mut groups = groups::from_contents(client, unread, attribute).await?;
            for decision in all.iter_mut().filter(|one| one.group.is_none()) {
                decision.group = groups.remove(&decision.seq);
            }
        }
        ensure!(
            all.iter().any(|decision| decision.group.is_some()),
            "no decision has a value of `{}`: check its name, and that it was not erased",
            escaped(attribute)
        );
        Ok(())
    }
}

fn words(values: &[String]) -> BTreeSet<String> {
    let words = values.iter().map(|value| value.trim().to_lowercase());
    words.filter(|word| !word.is_empty()).collect()
}

/// Fails if there are values and none is positive. Every rate would be wrong after a typing error.
fn check_match<'v>(
    what: &str,
    positive: &BTreeSet<String>,
    values: impl Iterator<Item = &'v str>,
) -> anyhow::Result<()> {
    let values: BTreeSet<_> = values.collect();
    let is_positive = |value: &&str| positive.contains(&value.to_lowercase());
    let examples = values.iter().take(20).map(|one| escaped(one).to_string());
    ensure!(
        values.is_empty() || values.iter().any(is_positive),
        "no {what} counts as positive: choose from {}",
        examples.collect::<Vec<_>>().join(", ")
    );
    Ok(())
}

/// Returns the row for all decisions of a slice, then one for each group that is large enough.
fn rows_of(slice: &Slice, mut groups: BTreeMap<Option<String>, Counts>) -> Vec<Row> {
    groups.retain(|group, counts| group.is_none() || counts.decisions >= GROUP_MIN);
    let shown = || groups.iter().filter(|(group, _)| group.is_some());
    let rates = || shown().filter_map(|(_, counts)| counts.selection_rate());
    let (lowest, highest) = (rates().fold(1.0, f64::min), rates().fold(0.0, f64::max));
    let ratio = (rates().count() > 1 && highest > 0.0).then(|| lowest / highest);
    let compared: u32 = shown().map(|(_, counts)| counts.decisions).sum();
    let row = |(group, counts): (Option<String>, Counts)| Row {
        slice: slice.clone(),
        parity: group.is_none().then(|| Parity {
            ratio,
            not_compared: counts.decisions - compared,
        }),
        group,
        counts,
    };
    groups.into_iter().map(row).collect()
}

impl Counts {
    fn add(&mut self, is_selected: bool, truth: Option<bool>) {
        self.decisions += 1;
        self.selected += u32::from(is_selected);
        self.positives += u32::from(truth == Some(true));
        self.negatives += u32::from(truth == Some(false));
        self.false_positives += u32::from(is_selected && truth == Some(false));
        self.false_negatives += u32::from(!is_selected && truth == Some(true));
    }

    /// Returns the number of decisions whose true result is known.
    pub(crate) fn outcomes(self) -> u32 {
        self.positives + self.negatives
    }

    pub(crate) fn selection_rate(self) -> Option<f64> {
        rate(self.selected, self.decisions)
    }

    pub(crate) fn accuracy(self) -> Option<f64> {
        let errors = self.false_positives + self.false_negatives;
        rate(self.outcomes() - errors, self.outcomes())
    }

    pub(crate) fn false_positive_rate(self) -> Option<f64> {
        rate(self.false_positives, self.negatives)
    }

    pub(crate) fn false_negative_rate(self) -> Option<f64> {
        rate(self.false_negatives, self.positives)
    }
}

fn rate(part: u32, whole: u32) -> Option<f64> {
    (whole >= GROUP_MIN).then(|| f64::from(part) / f64::from(whole))
}

impl Parity {
    /// Returns whether the ratio is at least four fifths.
    pub(crate) fn four_fifths(self) -> &'static str {
        match self.ratio {
            None => "not_evidenced",
            // The margin keeps 0.6 / 0.75 from rounding to less than 0.8.
            Some(ratio) if ratio >= 0.8 - 1e-12 => "yes",
            Some(_) => "no",
        }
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
    ])?)
}
