//! Gives a review or an outcome under a chat's ID the minimum period and the hold of that chat.
//!
//! Rules match one case at a time. A review under `chat-17` is a case of its own that names no model,
//! so a rule for the chat's model would keep the chat and miss its review.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use candor_client::{CaseLink, Client};
use candor_ledger::entry::Subject;
use candor_records::names;
use candor_runtime::now;
use datafusion::arrow::array::{ArrayRef, RecordBatch, StringViewArray};
use tokio::task::block_in_place;

use super::{Rules, periods};
use crate::replica::filter::{Filter, KeyColumn};
use crate::sql::{Tables, seq_condition};

const TABLE: &str = "retention_linked";

/// Returns those of the `cases` whose ID also stands for a case that a minimum or a hold protects.
pub(super) async fn protected(
    rules: &Rules,
    tables: &Tables,
    client: &Client,
    cases: BTreeSet<Subject>,
) -> anyhow::Result<BTreeSet<Subject>> {
    let mut by_id = BTreeMap::new();
    for case in cases {
        if let Subject::Decision(id) = &case {
            by_id.insert(names::display(id).into_owned(), case);
        }
    }
    if by_id.is_empty() {
        return Ok(BTreeSet::new());
    }

    let mut dependents = BTreeMap::<String, Vec<&Subject>>::new();
    for (id, set) in client.case_sets(by_id.keys().cloned().collect()).await? {
        for member in set
            .members()
            .iter()
            .filter(|member| member.link != CaseLink::Own)
        {
            let linked = member.subject().to_string();
            dependents.entry(linked).or_default().extend(by_id.get(&id));
        }
    }
    if dependents.is_empty() {
        return Ok(BTreeSet::new());
    }

    let subjects = dependents.keys().map(String::as_str);
    let filter = Filter::from_values(subjects.clone());
    let column: ArrayRef = Arc::new(StringViewArray::from_iter_values(subjects));
    tables.replace(TABLE, RecordBatch::try_from_iter([("subject", column)])?)?;

    let snapshot = &tables.snapshot;
    let parts = block_in_place(|| snapshot.parts_with(KeyColumn::Subject, &filter, u64::MAX))?;
    let scope = seq_condition(parts.iter().map(|part| part.seqs.clone()));
    let records = format!(
        "{scope} AND kind IN ('decision', 'inference') AND subject IN (SELECT subject FROM {TABLE})"
    );
    let sql = format!(
        "SELECT DISTINCT subject FROM ({}) AS r
         WHERE GREATEST(minimum_end, dropped_end) > CAST($by AS TIMESTAMPTZ)",
        periods::sql(&rules.rule, &rules.earlier, &records, &scope)?
    );

    let mut protected = BTreeSet::new();
    for hold in client.holds().await? {
        let cases = dependents.get(&hold.entry.subject.to_string());
        protected.extend(cases.into_iter().flatten().copied().cloned());
    }

    let add = |[linked]: [Option<&str>; 1]| {
        let cases = dependents.get(linked.unwrap_or_default());
        protected.extend(cases.into_iter().flatten().copied().cloned());
        Ok(())
    };
    let params = vec![("by".to_owned(), now().to_string())];
    tables.each_row(&sql, params, add).await?;
    Ok(protected)
}
