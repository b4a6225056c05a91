//! The values that fairness and drift need from each record, held in memory.
//!
//! Some are only in the column `line`, and parsing a million lines takes seconds. The ledger only
//! grows, so each line is parsed once.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::ops::Range;
use std::sync::Arc;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::mandate::{Approvals, Histogram};
use candor_records::view::{Record, value_text};
use tokio::sync::{Mutex, MutexGuard};

use crate::replica::rows::as_text;
use crate::sql::Tables;

/// The entries that are added at once. An interrupted update repeats at most these.
const STEP: u64 = 1 << 17;

const DAY_MICROS: u64 = 86_400 * 1_000_000;

/// The index that all analyses of one replica and tenant share.
#[derive(Default)]
pub(crate) struct SharedIndex(Mutex<Index>);

/// The index of one tenant's records.
#[derive(Default)]
pub(crate) struct Index {
    /// The entries that are included.
    entries: Range<u64>,
    pub(super) cases: Numbered<Arc<str>>,
    /// Predictions and true results.
    pub(super) labels: Numbered<Arc<str>>,
    /// The name and version of each model.
    pub(super) models: Numbered<(String, String)>,
    /// The decisions, in the ledger's order.
    pub(super) decisions: Vec<Decision>,
    /// The outcomes with a true result, in the ledger's order.
    pub(super) truths: Vec<Truth>,
    /// By approval, and by the position of the field among the bins of its reference.
    pub(super) series: BTreeMap<(Seq, usize), Series>,
    /// The time at which each model event was recorded.
    recorded: HashMap<Seq, Micros>,
}

/// Distinct values, each with a number.
pub(super) struct Numbered<T> {
    values: Vec<T>,
    numbers: HashMap<T, usize>,
}

#[derive(Clone, Copy)]
pub(super) struct Decision {
    pub(super) seq: Seq,
    pub(super) occurred: Micros,
    pub(super) case: usize,
    pub(super) model: usize,
    pub(super) prediction: Option<usize>,
    /// Whether it is in a series.
    pub(super) has_reference: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Truth {
    pub(super) seq: Seq,
    pub(super) case: usize,
    pub(super) label: usize,
}

/// The values of one field under one mandate.
pub(super) struct Series {
    pub(super) model: String,
    pub(super) version: String,
    pub(super) category: Option<String>,
    pub(super) reference: Histogram,
    pub(super) uses: Vec<Use>,
}

/// A decision or a call in a series.
pub(super) struct Use {
    pub(super) seq: Seq,
    pub(super) occurred: Micros,
    pub(super) is_call: bool,
    /// Whether it occurred before the reference was recorded.
    pub(super) is_as_stated: bool,
    pub(super) has_value: bool,
    pub(super) bin: Option<usize>,
}

/// Numbers calendar months, without formatting a date for each record.
#[derive(Default)]
pub(super) struct Months {
    by_day: BTreeMap<u64, usize>,
    pub(super) names: Numbered<String>,
}

impl SharedIndex {
    /// Returns the index with all entries of `tables`. It may also have newer ones.
    pub(crate) async fn updated(&self, tables: &Tables) -> anyhow::Result<MutexGuard<'_, Index>> {
        let mut index = self.0.lock().await;
        let Range { start, end } = tables.entries;
        if index.entries.start != start {
            // The replica was pruned.
            *index = Index {
                entries: start..start,
                ..Index::default()
            };
        }
        if index.entries.end >= end {
            return Ok(index);
        }
        // A record's mandate is an earlier entry, so later approvals change nothing.
        let approvals = crate::governance::approvals(tables).await?;
        let add = |entry: Entry| {
            index.recorded.insert(entry.seq, entry.time);
        };
        let sql = "SELECT line FROM lifecycle";
        tables.each_entry(sql, Vec::new(), add).await?;
        while index.entries.end < end {
            let until = end.min(index.entries.end + STEP);
            index.extend(tables, &approvals, until).await?;
        }
        Ok(index)
    }
}

impl Index {
    async fn extend(
        &mut self,
        tables: &Tables,
        approvals: &Approvals,
        until: u64,
    ) -> anyhow::Result<()> {
        let from = self.entries.end;
        // Remove what an interrupted call has added.
        self.decisions.retain(|one| one.seq.0 < from);
        self.truths.retain(|one| one.seq.0 < from);
        for series in self.series.values_mut() {
            series.uses.retain(|one| one.seq.0 < from);
        }
        let calls = if approvals.has_mandate() {
            ", 'inference'"
        } else {
            ""
        };
        let sql = format!(
            "SELECT line FROM entries
             WHERE seq >= {from} AND seq < {until} AND kind IN ('decision', 'outcome'{calls})"
        );
        let add = |entry: Entry| {
            if let Some(record) = Record::of(&entry) {
                let has_reference = self.add_to_series(record, approvals);
                self.add_to_case(record, has_reference);
            }
        };
        tables.each_entry(&sql, Vec::new(), add).await?;
        self.decisions.sort_by_key(|one| one.seq);
        self.truths.sort_by_key(|one| one.seq);
        self.entries.end = until;
        Ok(())
    }

    fn add_to_case(&mut self, record: Record<'_>, has_reference: bool) {
        let (seq, Subject::Decision(id)) = (record.entry.seq, &record.entry.subject) else {
            return;
        };
        let column = |name| record.field(name).and_then(as_text);
        if record.is("outcome")
            && let Some(truth) = record.field("truth")
        {
            self.truths.push(Truth {
                seq,
                case: self.cases.number(id.as_str().into()),
                label: self.labels.number(value_text(truth).into()),
            });
        } else if record.is("decision") {
            let prediction = column("prediction").filter(|text| !text.trim().is_empty());
            let [model, version] =
                ["model", "model_version"].map(|name| column(name).unwrap_or_default());
            self.decisions.push(Decision {
                seq,
                occurred: record.occurred(),
                case: self.cases.number(id.as_str().into()),
                model: self.models.number((model, version)),
                prediction: prediction.map(|text| self.labels.number(text.into())),
                has_reference,
            });
        }
    }

    /// Returns whether the record's mandate has a reference with bins.
    fn add_to_series(&mut self, record: Record<'_>, approvals: &Approvals) -> bool {
        let used = Some(record).filter(|record| !record.is("outcome"));
        let Some((approval, mandate)) = used.and_then(|record| approvals.mandate_of(record)) else {
            return false;
        };
        let (occurred, approved) = (record.occurred(), self.recorded.get(&approval));
        let references = || mandate.reference.iter().flat_map(|one| &one.bins);
        for (at, reference) in references().enumerate() {
            let series = self.series.entry((approval, at)).or_insert_with(|| Series {
                model: record.text("model").unwrap_or_default().to_owned(),
                version: record.text("model_version").unwrap_or_default().to_owned(),
                category: mandate.category.clone(),
                reference: reference.clone(),
                uses: Vec::new(),
            });
            let value = record.field(reference.field());
            series.uses.push(Use {
                seq: record.entry.seq,
                occurred,
                is_call: record.is("inference"),
                is_as_stated: approved.is_none_or(|time| time.as_seconds() > occurred.as_seconds()),
                has_value: value.is_some(),
                bin: value.and_then(|value| reference.bin_of(&value_text(value))),
            });
        }
        references().next().is_some()
    }
}

impl<T> Default for Numbered<T> {
    fn default() -> Self {
        Self {
            values: Vec::new(),
            numbers: HashMap::new(),
        }
    }
}

impl<T: Clone + Eq + Hash> Numbered<T> {
    pub(super) fn number(&mut self, value: T) -> usize {
        *self.numbers.entry(value).or_insert_with_key(|value| {
            self.values.push(value.clone());
            self.values.len() - 1
        })
    }

    pub(super) fn get(&self, number: usize) -> &T {
        self.values
            .get(number)
            .expect("invariant: `number` returned it")
    }

    pub(super) fn contains(&self, value: &T) -> bool {
        self.numbers.contains_key(value)
    }

    pub(super) fn len(&self) -> usize {
        self.values.len()
    }
}

impl Months {
    pub(super) fn number(&mut self, time: Micros) -> usize {
        let name = || time.to_string().chars().take(7).collect();
        *self
            .by_day
            .entry(time.0 / DAY_MICROS)
            .or_insert_with(|| self.names.number(name()))
    }
}
