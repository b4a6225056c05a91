//! Finds the cases that a period leaves out only because of the time that they state.

use candor_ledger::entry::Entry;
use candor_records::judge::mandate::{Judgement, Rating};

use super::CaseFilter;
use crate::governance::{GOVERNED, Judge, Summary, Tally};
use crate::sql::Tables;

impl CaseFilter {
    /// Judges the cases that were recorded in a period, but state that they occurred before it.
    pub(crate) async fn backdated(&self, tables: &Tables, judge: &Judge) -> anyhow::Result<Tally> {
        let mut tally = Tally::default();
        let is_set =
            |value: &Option<String>| value.as_ref().is_some_and(|text| !text.trim().is_empty());
        if !is_set(&self.since) || is_set(&self.case) || is_set(&self.person) {
            return Ok(tally);
        }

        let (selected, params) = self.query()?;
        let sql = format!(
            "SELECT decision FROM ledger
             WHERE kind IN ('decision', 'inference') AND time >= CAST($since AS TIMESTAMPTZ)
               AND ($model = '' OR model = $model) AND ($version = '' OR model_version = $version)
               AND ($category = '' OR category = $category)
             GROUP BY decision
             HAVING MIN(time) <= CAST($until AS TIMESTAMPTZ) AND MIN(occurred) < CAST($since AS TIMESTAMPTZ)
             EXCEPT (\n{selected}\n)"
        );

        let add = |_: &str, _: &[&Entry], judgement: Judgement| {
            tally.add(Summary::from_judgement(&judgement));
        };
        judge.each_case(tables, (&sql, params), add).await?;
        Ok(tally)
    }
}

/// Describes the result of [`CaseFilter::backdated`], if it has any case.
pub(crate) fn warning(tally: &Tally) -> Option<String> {
    let cases: u64 = Rating::ALL
        .map(|rating| tally.count(GOVERNED, rating))
        .iter()
        .sum();
    let violations = tally.count(GOVERNED, Rating::No);
    (cases > 0).then(|| {
        format!(
            "cases that were recorded in the period, but are left out because they state an earlier \
             time: {cases}, of which {violations} with a violation; an earlier start includes them"
        )
    })
}
