//! The recent cases of a model version, from which a mandate is drafted and on which it is tried.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::{Entry, Model};
use candor_ledger::escape::escaped;
use candor_records::judge::mandate::{Histogram, Limit, Preview, Tail};
use candor_records::record::names;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::{Record, value_text};
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::sql::Tables;
use crate::web::page::recent::Recent;

/// The newest uses that a reference is derived from.
const USES_MAX: usize = 5_000;

/// The fields of a reference, and the values that each needs. With fewer, chance alone would often
/// look like drift.
const MEASURED: [(&str, usize); 3] = [
    (field::PREDICTION.name(), 100),
    (field::CONFIDENCE.name(), 500),
    (field::TOKENS_OUTPUT.name(), 500),
];

/// The share of normal confidences that count as unusually low.
const UNUSUAL_SHARE: f64 = 0.01;

/// A field with more values, such as a score, has none to choose from.
const CHOICES_MAX: usize = 40;

/// The values that the form offers, by the name of their input.
#[derive(Default)]
pub(super) struct KnownValues(BTreeMap<&'static str, BTreeSet<String>>);

impl KnownValues {
    pub(super) fn of(cases: &[Vec<Entry>]) -> Self {
        let mut known = Self::default();
        for record in cases.iter().flatten().filter_map(Record::of) {
            if record.is_model_use() {
                known.add("decide", record.acting());
            } else if record.is_a(RecordKind::Outcome) {
                let action = record.get(field::OUTCOME_ACTION.raw()).map(value_text);
                if let Some(action) = action {
                    known.add("outcomes", &action);
                }
            } else if record.is_a(RecordKind::Review) {
                known.add("review", &record.entry.actor);
            }
            if let Some(result) = record.get(field::PREDICTION) {
                known.add("results", result.as_str());
            }

            if !record.has(field::CANDOR_SCHEMA) {
                let requested = record.get(field::REQUESTED_TOOLS).unwrap_or_default();
                for tool in requested
                    .iter()
                    .filter_map(|name| name.as_str())
                    .chain(record.get(field::TOOL))
                {
                    known.add("tools", &names::display(tool));
                }
            }
        }
        known.0.retain(|_, values| values.len() <= CHOICES_MAX);
        known
    }

    pub(super) fn add(&mut self, input: &'static str, value: &str) {
        // A value with hidden characters could pass for another one.
        if escaped(value).to_string() == value {
            self.0.entry(input).or_default().insert(value.to_owned());
        }
    }

    pub(super) fn get(&self, input: &str) -> impl Iterator<Item = &str> {
        self.0.get(input).into_iter().flatten().map(String::as_str)
    }
}

/// Returns a query for a column of the version's newest uses that meet a condition, and its parameters.
fn newest_uses(
    tables: &Tables,
    (column, condition): (&str, &str),
    model: &Model,
) -> anyhow::Result<(String, Vec<(String, String)>)> {
    let may_be_use = |[kind, name, version]: [&str; 3]| {
        ["decision", "inference"].contains(&kind)
            && name.starts_with(&model.name)
            && [name, version].contains(&model.version.as_str())
    };
    let within = Recent::with(&tables.snapshot, may_be_use)?.condition;
    let sql = format!(
        "SELECT {column} FROM entries
         WHERE {within} AND model IN ($name, $name || '-' || $version) AND COALESCE(model_version, model) = $version
           AND kind IN ('decision', 'inference') AND NOT retracted(seq) AND NOT is_copy(seq) AND {condition}
         ORDER BY seq DESC LIMIT {USES_MAX}"
    );
    let params = vec![
        ("name".to_owned(), model.name.clone()),
        ("version".to_owned(), model.version.clone()),
    ];
    Ok((sql, params))
}

/// Returns the entries of each of the newest cases.
pub(super) async fn cases(tables: &Tables, model: &Model) -> anyhow::Result<Vec<Vec<Entry>>> {
    let mut ids = BTreeSet::new();
    let add = |[id]: [Option<&str>; 1]| {
        if ids.len() < Preview::CASES_MAX {
            ids.extend(id.map(str::to_owned));
        }
        Ok(())
    };
    // Before its first approval, a version may have only trials to try a mandate on.
    let (sql, params) = newest_uses(tables, ("decision", "TRUE"), model)?;
    tables.each_row(&sql, params, add).await?;

    let snapshot = &tables.snapshot;
    let mut cases = Vec::from_iter(block_in_place(|| {
        snapshot.cases(Vec::from_iter(ids), u64::MAX)
    })?);
    cases.sort_unstable();
    snapshot
        .read_cases(&cases)
        .map(|case| Ok(case?.1))
        .collect()
}

/// Derives a mandate's reference from the version's newest uses.
pub(super) async fn reference(tables: &Tables, model: &Model) -> anyhow::Result<Value> {
    let mut columns = BTreeMap::<_, Vec<String>>::new();
    let add = |entry: Entry| {
        for (name, _) in MEASURED {
            let value = Record::of(&entry).and_then(|record| record.field(name));
            columns
                .entry(name)
                .or_default()
                .extend(value.map(|value| value_text(value).into_owned()));
        }
    };
    let real_uses = ("line", "NOT is_left_out(environment)");
    let (sql, params) = newest_uses(tables, real_uses, model)?;
    tables.each_entry(&sql, params, add).await?;

    let mut bins = Vec::new();
    let mut limits = Vec::new();
    for (name, needed) in MEASURED {
        let Some(values) = columns.get(name).filter(|values| values.len() >= needed) else {
            continue;
        };

        bins.push(
            Histogram::of(name, values)
                .map_err(anyhow::Error::msg)?
                .to_json(),
        );
        if name == field::CONFIDENCE.name() {
            let limit = Limit::of(name, values, Tail::Low, UNUSUAL_SHARE);
            limits.push(limit.map_err(anyhow::Error::msg)?.to_json());
        }
    }
    ensure!(
        !bins.is_empty(),
        "A reference needs 100 recorded decisions or 500 calls of this version, not counting \
         trials. Approve it without one now, and add it to a later mandate."
    );

    let digest = sha256_parts(&[json!(columns).to_string().as_bytes()]);
    Ok(json!({ "data": format!("sha256:{}", hex::encode(digest)), "bins": bins, "limits": limits }))
}
