//! Summaries of a model's evaluation data, against which single results and drift are measured.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};

use super::phrases::{join_list, plain, range};
use super::{Decimal, is_between, number};
use crate::record::personal::{is_personal_name, is_personal_text};
use crate::record::privacy::is_label;
use crate::value::label::Label;

/// The number of bins for a numeric field.
const BINS: usize = 10;

/// More distinct values than this are identifiers or text, and a mandate is permanent.
const LABELS_MAX: usize = 50;

/// The share that stands in for an empty bin, whose logarithm would be infinite.
const EMPTY_SHARE: f64 = 0.0001;

/// A model's behaviour on its evaluation data.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Reference {
    /// The digest of the evaluation file.
    pub data: String,
    /// The distributions of fields.
    #[serde(default)]
    pub bins: Vec<Histogram>,
    /// The limits of usual values.
    #[serde(default)]
    pub limits: Vec<Limit>,
}

/// The distribution of a field over fixed bins.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Histogram {
    field: String,
    /// For a numeric field, the lower edges of all bins but the first.
    #[serde(default)]
    edges: Vec<Decimal>,
    /// For any other field, the value of each bin.
    #[serde(default)]
    labels: Vec<String>,
    counts: Vec<u32>,
}

/// A split conformal limit: on average, at most the share `alpha` of normal values is beyond it.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limit {
    pub(super) field: String,
    alpha: Decimal,
    min: Option<Decimal>,
    max: Option<Decimal>,
}

/// The side on which values are unusual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Tail {
    /// Small values, such as a low confidence.
    Low,
    /// Large values, such as a long output.
    High,
}

impl Reference {
    pub(super) fn in_words(&self) -> Vec<String> {
        let limits = self.limits.iter().filter_map(|limit| {
            let range = range(limit.min, limit.max)?;
            Some(format!("The {} is usually {range}.", plain(&limit.field)))
        });
        let mut sentences: Vec<_> = limits.collect();

        if !self.bins.is_empty() {
            let fields = join_list(
                self.bins.iter().map(|histogram| plain(&histogram.field)),
                "and",
            );
            sentences.push(format!(
                "Drift from the evaluation data is measured for: {fields}."
            ));
        }
        sentences
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if let Some(Histogram { field, .. }) =
            self.bins.iter().find(|histogram| !histogram.is_valid())
        {
            return Err(format!(
                "the bins of `{field}` need ascending `edges` or `labels`, and a count for each bin"
            ));
        }

        let is_open = |limit: &&Limit| limit.min.is_none() && limit.max.is_none();
        match self.limits.iter().find(is_open) {
            Some(Limit { field, .. }) => {
                Err(format!("the limit of `{field}` needs `min` or `max`"))
            }
            None => Ok(()),
        }
    }
}

impl Histogram {
    /// Bins numbers by decile, and other values by label.
    ///
    /// # Errors
    /// If there are no values, or if they do not belong in a permanent record.
    pub fn of(field: &str, values: &[String]) -> Result<Self, String> {
        if is_personal_name(field) {
            return Err("it is personal data, and a mandate is permanent".to_owned());
        }
        if values.is_empty() {
            return Err("it has no values".to_owned());
        }

        let mut histogram = Self {
            field: field.to_owned(),
            edges: Vec::new(),
            labels: Vec::new(),
            counts: Vec::new(),
        };
        if let Ok(numbers) = sorted_numbers(values) {
            histogram.edges = edges(&numbers);
        }
        if histogram.edges.is_empty() {
            histogram.labels = labels(values)?;
        }

        let mut counts = vec![0; histogram.bin_count()];
        for bin in values.iter().filter_map(|value| histogram.bin_of(value)) {
            if let Some(count) = counts.get_mut(bin) {
                *count += 1;
            }
        }
        histogram.counts = counts;
        Ok(histogram)
    }

    /// Returns the path of the field.
    pub fn field(&self) -> &str {
        &self.field
    }

    /// Returns the number of the reference's values in each bin.
    pub fn counts(&self) -> &[u32] {
        &self.counts
    }

    /// Returns a value's bin. Values that the reference never had share one more bin, `None`.
    pub fn bin_of(&self, value: &str) -> Option<usize> {
        if self.edges.is_empty() {
            // An earlier release gave each spelling of a label its own bin.
            let exact = self.labels.iter().position(|label| label == value);
            let value = Label::new(value);
            return exact.or_else(|| {
                self.labels
                    .iter()
                    .position(|label| Label::new(label) == value)
            });
        }
        let value = number(value).or_else(|| number(&Label::new(value).key()))?;
        Some(self.edges.partition_point(|edge| edge.0 <= value))
    }

    /// Returns the population stability index of counts by [bin](Self::bin_of).
    pub fn psi(&self, observed: &BTreeMap<Option<usize>, u32>) -> f64 {
        let share = |count: u32, total: f64| match count {
            0 => EMPTY_SHARE,
            count => f64::from(count) / total,
        };
        let expected_total: f64 = self.counts.iter().copied().map(f64::from).sum();
        let total: f64 = observed.values().copied().map(f64::from).sum();

        let terms = (0..)
            .map(Some)
            .zip(self.counts.iter().copied())
            .chain([(None, 0)])
            .map(|(bin, expected)| {
                let actual = share(observed.get(&bin).copied().unwrap_or(0), total);
                let expected = share(expected, expected_total);
                (actual - expected) * (actual / expected).ln()
            });
        terms.sum()
    }

    /// Returns the histogram as a mandate states it.
    pub fn to_json(&self) -> Value {
        if self.edges.is_empty() {
            return json!({ "field": self.field, "labels": self.labels, "counts": self.counts });
        }
        let edges: Vec<_> = self.edges.iter().map(|edge| edge.0).collect();
        json!({ "field": self.field, "edges": edges, "counts": self.counts })
    }

    fn bin_count(&self) -> usize {
        match self.edges.len() {
            0 => self.labels.len(),
            edges => edges + 1,
        }
    }

    fn is_valid(&self) -> bool {
        self.edges.is_empty() != self.labels.is_empty()
            && self.edges.is_sorted_by(|low, high| low.0 < high.0)
            && self.counts.len() == self.bin_count()
            && self.counts.iter().any(|count| *count > 0)
    }
}

impl Limit {
    /// Takes the ⌈(n+1)(1−α)⌉-th of n values, counted towards the tail.
    ///
    /// # Errors
    /// If a value is not a number, or there are too few for this `alpha`.
    pub fn of(field: &str, values: &[String], tail: Tail, alpha: f64) -> Result<Self, String> {
        if !(alpha > 0.0 && alpha < 1.0) {
            return Err(format!(
                "invalid alpha {alpha}: expected a share such as 0.05"
            ));
        }

        let mut numbers = sorted_numbers(values)?;
        if tail == Tail::High {
            numbers.reverse();
        }
        let count = u32::try_from(numbers.len()).map_err(|error| error.to_string())?;

        // The rank from the tail is ⌊(n+1)α⌋. The margin keeps 0.29 × 100 from rounding down to 28.
        let rank = (f64::from(count) + 1.0) * alpha + 1e-9;
        let in_tail = (1..=count)
            .zip(numbers)
            .take_while(|(position, _)| f64::from(*position) <= rank);
        let Some((_, limit)) = in_tail.last() else {
            let needed = (1.0 / alpha - 1.0).ceil();
            return Err(format!(
                "alpha {alpha} needs {needed} values, but it has {count}"
            ));
        };

        Ok(Self {
            field: field.to_owned(),
            alpha: Decimal(alpha),
            min: (tail == Tail::Low).then_some(Decimal(limit)),
            max: (tail == Tail::High).then_some(Decimal(limit)),
        })
    }

    /// Returns the limit as a mandate states it.
    pub fn to_json(&self) -> Value {
        let sides = [
            ("alpha", Some(self.alpha)),
            ("min", self.min),
            ("max", self.max),
        ];
        sides
            .into_iter()
            .filter_map(|(name, number)| Some((name, Value::from(number?.0))))
            .chain([("field", self.field.as_str().into())])
            .collect()
    }

    pub(super) fn allows(&self, value: &str) -> bool {
        is_between(value, self.min, self.max)
    }
}

fn sorted_numbers(values: &[String]) -> Result<Vec<f64>, String> {
    let parse = |value: &String| number(value).ok_or_else(|| format!("`{value}` is not a number"));
    let mut numbers = values.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    numbers.sort_by(f64::total_cmp);
    Ok(numbers)
}

/// Returns the deciles, or every distinct value if there are few. No bin is empty.
fn edges(sorted: &[f64]) -> Vec<Decimal> {
    let mut starts = sorted.to_vec();
    starts.dedup();
    if starts.len() > BINS {
        let deciles = (0..BINS).filter_map(|bin| sorted.get(bin * sorted.len() / BINS));
        starts = deciles.copied().collect();
        starts.dedup();
    }
    // The first bin has no lower edge.
    starts.into_iter().skip(1).map(Decimal).collect()
}

/// Returns the distinct values, sorted. Fails if they do not belong in a permanent record.
fn labels(values: &[String]) -> Result<Vec<String>, String> {
    let mut labels = values.to_vec();
    labels.sort();
    labels.dedup();
    let mut seen = BTreeSet::new();
    labels.retain(|label| seen.insert(Label::new(label).key().into_owned()));

    let is_unsuitable = |label: &String| !is_label(label) || is_personal_text(label);
    if labels.len() > LABELS_MAX || labels.iter().any(is_unsuitable) {
        return Err(format!(
            "expected only numbers, or at most {LABELS_MAX} short labels without personal data"
        ));
    }
    Ok(labels)
}
