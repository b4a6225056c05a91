//! The turns and the cost of each conversation in a list of cases.

use std::collections::HashMap;

use datafusion::arrow::array::StringArray;
use tokio::task::block_in_place;

use crate::replica::filter::{Filter, KeyColumn};
use crate::reports::table::{Cell, Table};
use crate::sql::seq_condition;
use crate::web::page::unit::money;
use crate::web::page::view::View;

/// Adds both columns, unless none of the rows has a model call. `ids` has the case of each row.
pub(in crate::web) async fn add_usage_columns(
    table: &mut Table,
    view: &View,
    ids: &StringArray,
) -> anyhow::Result<()> {
    let filter = Filter::from_values(ids.iter().flatten());
    let mut parts = block_in_place(|| {
        view.snapshot
            .parts_with(KeyColumn::Decision, &filter, u64::MAX)
    })?;
    parts.retain(|part| part.outline.may_have_kind(&["inference"]));
    if ids.iter().flatten().next().is_none() || parts.is_empty() {
        return Ok(());
    }

    let numbered = ids.iter().flatten().enumerate();
    let params: Vec<_> = numbered
        .map(|(number, id)| (format!("case{number}"), id.to_owned()))
        .collect();
    let placeholders: Vec<_> = params.iter().map(|(name, _)| format!("${name}")).collect();
    let sql = format!(
        "SELECT decision, COUNT(*) FILTER (WHERE COALESCE(status, '') NOT IN ('error', 'timeout')), SUM(cost)
         FROM calls WHERE decision IN ({}) AND {} GROUP BY decision",
        placeholders.join(", "),
        seq_condition(parts.iter().map(|part| part.seqs.clone()))
    );

    let mut turns = HashMap::new();
    let mut costs = HashMap::new();
    let add = |[id, count, cost]: [Option<&str>; 3]| {
        let id = id.unwrap_or_default();
        turns.insert(id.to_owned(), count.unwrap_or_default().to_owned());
        if let Some(cost) = cost {
            costs.insert(id.to_owned(), money(cost.parse()?, &view.currency));
        }
        Ok(())
    };
    view.tables.each_row(&sql, params, add).await?;
    if turns.is_empty() {
        return Ok(());
    }

    for (name, mut values) in [("turns", turns), ("cost", costs)] {
        let cells = ids
            .iter()
            .map(|id| Cell::number(id.and_then(|id| values.remove(id)).unwrap_or_default()));
        // They follow the model, before the time of recording.
        table.insert_column(table.heading.len() - 1, name, cells);
    }
    Ok(())
}
