//! A forecast of the contents that the retention rules would erase now, and soon.

use candor_ledger::time::Micros;
use candor_runtime::now;
use datafusion::arrow::array::RecordBatch;
use tokio::task::block_in_place;

use super::examined::ExaminedSegments;
use super::{DAY_MICROS, Rules, erased_sql};
use crate::sql::{Tables, number};

/// The number of days that a forecast looks ahead.
const LOOKAHEAD_DAYS: u64 = 90;

/// Contents that have been due for this many days are overdue.
const OVERDUE_DAYS: u64 = 7;

/// The number of records that a forecast lists.
const LISTED_MAX: usize = 1_000;

#[derive(Default)]
pub(crate) struct Forecast {
    pub(crate) warnings: Vec<String>,
    /// The counts of each rule that decides about at least one record.
    by_rule: Vec<(String, DueCounts)>,
    pub(crate) total: DueCounts,
    /// The number of records with contents that no rule matches.
    pub(crate) unmatched: i64,
    /// The records that are due first.
    pub(crate) records: Vec<RecordBatch>,
}

/// Numbers of records with contents.
#[derive(Clone, Copy, Default)]
pub(crate) struct DueCounts {
    /// Due, and not under a hold.
    pub(crate) due: u64,
    /// Due for more than a week, and not under a hold.
    pub(crate) overdue: u64,
    /// Due, but under a hold.
    pub(crate) held: u64,
    /// Not due yet.
    pub(crate) soon: u64,
}

/// Counts the records with unerased contents that no rule matches.
async fn count_unmatched(rules: &Rules, tables: &Tables) -> anyhow::Result<i64> {
    if rules.rule.iter().any(|rule| rule.condition.is_none()) {
        return Ok(0);
    }

    let snapshot = &tables.snapshot;
    let scope = block_in_place(|| ExaminedSegments::load(snapshot))?.unerased(snapshot);
    let sql = format!(
        "SELECT COUNT(*) AS records FROM ({}) AS r LEFT JOIN ({}) AS e ON e.content = r.content
         WHERE e.content IS NULL AND r.rule IS NULL",
        rules.periods_sql(&scope.records, "TRUE")?,
        erased_sql(&scope.erasures)
    );
    let result = tables.query_composed(&sql, Vec::new(), None).await?;
    Ok(number(&result, "records")?.unwrap_or(0))
}

impl Forecast {
    pub(crate) async fn compute(rules: &Rules, tables: &Tables) -> anyhow::Result<Self> {
        let mut forecast = Self {
            warnings: rules.check(tables).await?,
            ..Self::default()
        };
        if rules.rule.is_empty() {
            return Ok(forecast);
        }

        let now = now();
        let by = Micros(now.0 + LOOKAHEAD_DAYS * DAY_MICROS);
        let overdue_by = Micros(now.0.saturating_sub(OVERDUE_DAYS * DAY_MICROS));
        let columns = format!(
            "r.rule, r.until <= CAST('{now}' AS TIMESTAMPTZ) AS is_due,
             r.until <= CAST('{overdue_by}' AS TIMESTAMPTZ) AS is_overdue, h.subject IS NOT NULL AS is_held"
        );
        let sql = format!(
            "SELECT rule, COUNT(CASE WHEN is_due AND NOT is_held THEN 1 END) AS due,
               COUNT(CASE WHEN is_overdue AND NOT is_held THEN 1 END) AS overdue,
               COUNT(CASE WHEN is_due AND is_held THEN 1 END) AS held,
               COUNT(CASE WHEN NOT is_due THEN 1 END) AS soon
             FROM ({}) AS due GROUP BY rule",
            block_in_place(|| rules.due_sql(&tables.snapshot, by, &columns))?
        );

        let add = |[rule, due, overdue, held, soon]: [Option<&str>; 5]| {
            let number = |text: Option<&str>| text.unwrap_or("0").parse();
            let counts = DueCounts {
                due: number(due)?,
                overdue: number(overdue)?,
                held: number(held)?,
                soon: number(soon)?,
            };
            forecast.add(rule.unwrap_or_default(), counts);
            Ok(())
        };
        tables.each_row(&sql, Vec::new(), add).await?;

        forecast.unmatched = count_unmatched(rules, tables).await?;
        if !forecast.by_rule.is_empty() {
            forecast.records = rules.due(tables, by, Some(LISTED_MAX)).await?;
        }
        Ok(forecast)
    }

    pub(crate) fn rule_counts(&self, name: &str) -> DueCounts {
        self.by_rule
            .iter()
            .find(|(rule, _)| rule == name)
            .map(|(_, counts)| *counts)
            .unwrap_or_default()
    }

    fn add(&mut self, rule: &str, counts: DueCounts) {
        self.by_rule.push((rule.to_owned(), counts));
        self.total.due += counts.due;
        self.total.overdue += counts.overdue;
        self.total.held += counts.held;
        self.total.soon += counts.soon;
    }
}
