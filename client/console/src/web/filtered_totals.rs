//! The totals of a filtered view. The stored ones know no environments.

use candor_records::schema::{RecordKind, ServedFrom, Status};

use crate::replica::outline::Span;
use crate::sql::Tables;
use crate::totals::Total;

/// Sums the records within a span, in groups that each lie in one multiple of `grain`.
pub(super) async fn each(
    tables: &Tables,
    span: Span,
    grain: u64,
    mut visit: impl FnMut(Total) + Send,
) -> anyhow::Result<()> {
    let columns = "CAST(LEAST(occurred, time) AS BIGINT) AS moment, kind, model, model_version,
        status, served_from, ROUND(latency_ms, 1) AS latency, cost, cost_saved";
    let first = span.first;
    let last = span.last;
    let sql = format!(
        "SELECT MIN(moment), kind, concat_ws(' ', as_typed(model), as_typed(model_version)), status, served_from, latency,
           COUNT(*), COUNT(COALESCE(cost, cost_saved)), SUM(cost), SUM(cost_saved)
         FROM (SELECT {columns} FROM decisions UNION ALL SELECT {columns} FROM calls) AS records
         WHERE moment BETWEEN {first} AND {last}
         GROUP BY moment / {grain}, kind, model, model_version, status, served_from, latency"
    );

    let add = |row: [Option<&str>; 10]| parse_total(row).map(&mut visit);
    tables.each_row(&sql, Vec::new(), add).await
}

fn parse_total(row: [Option<&str>; 10]) -> anyhow::Result<Total> {
    let [time, kind, model, status, origin, rest @ ..] = row;
    let [latency, count, priced, cost, saved] = rest;
    let count: u32 = count.unwrap_or_default().parse()?;
    let count_if = |holds: bool| if holds { count } else { 0 };
    let amount = |text: Option<&str>| text.and_then(|text| text.parse::<f64>().ok());

    let total = Total {
        model: model.unwrap_or_default().to_owned(),
        occurred: Some(Span::at(time.unwrap_or_default().parse()?)),
        ..Total::default()
    };
    let origin = origin.and_then(ServedFrom::parse);
    let latency = amount(latency).filter(|latency| latency.is_finite());

    Ok(match kind.and_then(RecordKind::parse) {
        Some(RecordKind::Decision) => Total {
            decisions: count,
            ..total
        },
        _ => Total {
            calls: count,
            with_status: count_if(status.is_some()),
            failed: count_if(status.is_some_and(|status| status != Status::Ok)),
            exact: count_if(origin == Some(ServedFrom::Exact)),
            semantic: count_if(origin == Some(ServedFrom::Semantic)),
            unpriced: count - priced.unwrap_or_default().parse::<u32>()?,
            cost: amount(cost),
            saved: amount(saved),
            latencies: Vec::from_iter(latency.map(|latency| (latency.to_bits(), count))),
            ..total
        },
    })
}
