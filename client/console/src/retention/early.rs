//! Finds the erasures that came within a minimum period, whoever made them and why.

use std::collections::BTreeMap;

use candor_ledger::internal::expiry::RETENTION_REASON;
use candor_ledger::time::Micros;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use super::minimums::{Minimum, Minimums};
use super::periods;
use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::sql::{Engine, Tables, seq_condition};

/// The derived file with the first entry that was not examined, and the sums so far.
const FILE: &str = "early-erasures";

/// The erasures that broke the minimums of one name.
#[derive(Deserialize, Serialize)]
pub(crate) struct EarlyErasures {
    /// The number of contents and keys.
    pub(crate) count: u64,
    pub(crate) first: u64,
    pub(crate) newest: u64,
}

/// Returns them by the name of their rule. It examines each erasure once.
pub(crate) async fn find(
    minimums: &Minimums,
    snapshot: &Snapshot,
    engine: &Engine,
) -> anyhow::Result<BTreeMap<String, EarlyErasures>> {
    let basis = snapshot.recoveries.len();
    let (next, mut found): (u64, BTreeMap<_, EarlyErasures>) =
        snapshot.derived.read(FILE, &basis).unwrap_or_default();
    if minimums.all.is_empty() {
        return Ok(found);
    }
    let Some(cases) = block_in_place(|| cases_with_erasures(snapshot, next))? else {
        return Ok(found);
    };

    let mut queries = BTreeMap::<_, Vec<_>>::new();
    for minimum in &minimums.all {
        let (name, _) = minimum.rule.days()?;
        queries
            .entry(name)
            .or_default()
            .push(sql(minimum, &cases, next)?);
    }

    let tables = engine
        .tables(snapshot, Some(snapshot.tenant()), None)
        .await?;
    for (name, queries) in queries {
        let add = |[seq]: [Option<&str>; 1]| {
            let seq = seq.unwrap_or_default().parse()?;
            let sum = found.entry(name.to_owned()).or_insert(EarlyErasures {
                count: 0,
                first: seq,
                newest: seq,
            });
            sum.count += 1;
            sum.first = sum.first.min(seq);
            sum.newest = sum.newest.max(seq);
            Ok(())
        };
        tables
            .each_row(&queries.join(" UNION "), Vec::new(), add)
            .await?;
    }

    snapshot
        .derived
        .write(FILE, &basis, &(snapshot.tail.seqs.end, &found));
    Ok(found)
}

/// Counts the early erasures under the minimums of one name, in the cases that `tables` have.
pub(crate) async fn count_in(
    tables: &Tables,
    minimums: &Minimums,
    name: &str,
) -> anyhow::Result<u64> {
    let mut queries = Vec::new();
    for minimum in &minimums.all {
        let (own_name, _) = minimum.rule.days()?;
        if own_name == name {
            queries.push(sql(minimum, "TRUE", 0)?);
        }
    }
    if queries.is_empty() {
        return Ok(0);
    }

    let mut count = 0;
    let add = |_: [Option<&str>; 1]| {
        count += 1;
        Ok(())
    };
    tables
        .each_row(&queries.join(" UNION "), Vec::new(), add)
        .await?;
    Ok(count)
}

/// Returns a condition that holds for all entries of the cases with an erasure from `first` on.
fn cases_with_erasures(snapshot: &Snapshot, first: u64) -> anyhow::Result<Option<String>> {
    let mut filters = Vec::new();
    for part in snapshot.parts() {
        if part.seqs.end <= first || !part.outline.may_have("op", |op| op == "value.erase") {
            continue;
        }

        let rows = part.read_with_retracted(&["op", "subject"])?;
        let operations = rows.texts("op");
        let subjects = rows.texts("subject");
        let new = rows.seqs().partition_point(|seq| *seq < first)..rows.len();
        let erasures = new.filter(|row| operations.get(*row) == Some("value.erase"));
        let names: Vec<_> = erasures.filter_map(|row| subjects.get(row)).collect();
        if !names.is_empty() {
            filters.push(Filter::from_values(names));
        }
    }
    if filters.is_empty() {
        return Ok(None);
    }

    let parts = snapshot.parts_with(KeyColumn::Subject, &Filter::union(filters), u64::MAX)?;
    Ok(Some(seq_condition(
        parts.iter().map(|part| part.seqs.clone()),
    )))
}

/// A run erases whole records, which the column `content` identifies. A request may take any content.
fn sql(minimum: &Minimum, cases: &str, first: u64) -> anyhow::Result<String> {
    let records = periods::sql(
        std::slice::from_ref(&minimum.rule),
        &[],
        &periods::with_contents(cases),
        cases,
        &super::strays::StrayPairs::default(),
    )?;
    let time = |time: Micros| format!("CAST('{time}' AS TIMESTAMPTZ)");
    let since = time(minimum.since);
    let until = minimum
        .until
        .map(|until| format!("AND e.time < {}", time(until)))
        .unwrap_or_default();
    Ok(format!(
        "SELECT DISTINCT e.seq FROM ({records}) AS r
         JOIN (SELECT * FROM ledger WHERE op = 'value.erase' AND seq >= {first}) AS e ON e.subject = r.subject
         WHERE r.seq < e.seq AND e.time < r.until AND e.time >= {since} {until}
             AND (e.content = r.content OR e.reason_code NOT LIKE '{RETENTION_REASON}%')"
    ))
}
