//! Judges the cases that a query selects.

use std::collections::HashSet;

use candor_ledger::entry::Entry;
use candor_records::judge::mandate::{Finding, Judgement};
use datafusion::arrow::array::RecordBatch;

use super::Tables;
use crate::governance::{Judge, findings_table};

impl Judge {
    /// Judges the cases whose IDs the query `cases` selects, one at a time. Cases without findings
    /// are skipped.
    pub(crate) async fn each_case(
        &self,
        tables: &Tables,
        (cases, params): (&str, Vec<(String, String)>),
        visit: impl FnMut(&str, &[&Entry], Judgement) + Send,
    ) -> anyhow::Result<()> {
        let mut ids = HashSet::new();
        let add = |[id]: [Option<&str>; 1]| {
            ids.extend(id.map(str::to_owned));
            Ok(())
        };
        tables.each_row(cases, params, add).await?;
        self.judge_in_order(&tables.snapshot, ids, visit).await
    }

    /// Lists the findings that `accept` selects, newest first.
    pub(crate) async fn findings(
        &self,
        tables: &Tables,
        cases: (&str, Vec<(String, String)>),
        accept: impl Fn(&Finding) -> bool + Sync,
    ) -> anyhow::Result<RecordBatch> {
        let mut rows = Vec::new();
        let collect = |id: &str, _: &[&Entry], judgement: Judgement| {
            let findings = judgement.findings.into_iter().filter(&accept);
            rows.extend(findings.map(|finding| (id.to_owned(), finding)));
        };
        self.each_case(tables, cases, collect).await?;
        rows.sort_by_key(|(_, finding)| std::cmp::Reverse(finding.entry));
        findings_table(&rows)
    }
}
