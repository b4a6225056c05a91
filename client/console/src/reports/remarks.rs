//! The console's own sentences for a report's first two pages.

use std::collections::BTreeSet;

use candor_ledger::entry::Model;
use candor_records::findings::Kind;
use candor_records::names;
use candor_report::{ModelName, Remark, Scope, Topic};

use super::Sources;
use crate::findings::{Facts, collect_measurements, early_erasures, only_open, open_gaps};
use crate::governance::Judge;
use crate::monitoring::Selection;
use crate::retention::early;
use crate::retention::minimums::Minimums;
use crate::sql::Tables;

/// Returns the results on fairness and drift for the model versions that a period's cases use.
pub(super) fn tests(
    sources: &Sources<'_>,
    scope: &Scope,
    used: &BTreeSet<ModelName>,
) -> anyhow::Result<Vec<Remark>> {
    if !scope.is_period() {
        return Ok(Vec::new());
    }

    let selection = Selection {
        model: scope.model.clone().unwrap_or_default(),
        since: scope.since.clone().unwrap_or_default(),
        until: scope.until.clone().unwrap_or_default(),
    };
    let results = collect_measurements(sources.snapshot, sources.folder, &selection)?;

    let remarks = results.into_iter().filter_map(|result| {
        let model = Model {
            name: result.model,
            version: result.version,
        };
        let is_selected = scope
            .version
            .as_ref()
            .is_none_or(|version| *version == model.version);
        if !is_selected
            || !is_in_period(result.month.as_deref(), scope)
            || !used.iter().any(|name| name.covers(&model))
        {
            return None;
        }

        let topic = match result.kind {
            Kind::Fairness => Topic::Fairness,
            _ => Topic::Drift,
        };
        let month = result
            .month
            .map(|month| format!(", {month}"))
            .unwrap_or_default();
        let title = format!(
            "{}, version {}{month}",
            names::display(&model.name),
            names::display(&model.version)
        );
        let mut remark = Remark::new(topic, title, result.text, result.passed);
        remark.finding = result.finding;
        Some(remark)
    });
    Ok(remarks.collect())
}

/// Returns whether the scope's own dates touch a month. Measurements go by months of UTC, so a period
/// of another time zone reaches a few hours into one that it is not about.
fn is_in_period(month: Option<&str>, scope: &Scope) -> bool {
    let Some(month) = month else {
        return true;
    };
    let since = scope
        .since
        .as_deref()
        .and_then(|text| text.get(..month.len()));
    let until = scope
        .until
        .as_deref()
        .and_then(|text| text.get(..month.len()));
    since.is_none_or(|first| first <= month) && until.is_none_or(|last| month <= last)
}

/// Names a period's open findings that its cases do not show themselves.
pub(super) async fn open_findings(
    sources: &Sources<'_>,
    tables: &Tables,
    judge: &Judge,
) -> anyhow::Result<Vec<Remark>> {
    let mut remarks = gaps(tables, judge).await?;
    remarks.extend(erasures(sources, tables, judge).await?);
    Ok(remarks)
}

/// Names the open findings on missing records, of the sources that recorded a period's cases.
async fn gaps(tables: &Tables, judge: &Judge) -> anyhow::Result<Vec<Remark>> {
    let mut open = open_gaps(&tables.snapshot, &judge.models.approvals)?;
    let mut remarks = Vec::new();
    if open.is_empty() {
        return Ok(remarks);
    }

    let add = |[source]: [Option<&str>; 1]| {
        if let Some(facts) = source.and_then(|source| open.remove(source)) {
            remarks.push(on_open_finding(&facts));
        }
        Ok(())
    };
    tables
        .each_row(
            "SELECT DISTINCT source FROM entries ORDER BY 1",
            Vec::new(),
            add,
        )
        .await?;
    Ok(remarks)
}

/// Names the open findings on erasures within a minimum period that concern a period's cases.
async fn erasures(
    sources: &Sources<'_>,
    tables: &Tables,
    judge: &Judge,
) -> anyhow::Result<Vec<Remark>> {
    let snapshot = sources.snapshot;
    let minimums = Minimums::at(sources.client, snapshot, sources.folder).await?;
    let found = early::find(&minimums, snapshot, sources.engine).await?;
    let findings = found
        .iter()
        .map(|(rule, erasures)| (rule.clone(), early_erasures(rule, erasures)))
        .collect();

    let mut remarks = Vec::new();
    for (rule, facts) in only_open(findings, snapshot, &judge.models.approvals)? {
        if early::count_in(tables, &minimums, &rule).await? > 0 {
            remarks.push(on_open_finding(&facts));
        }
    }
    Ok(remarks)
}

fn on_open_finding(facts: &Facts) -> Remark {
    let text = format!("{} The finding {} is still open.", facts.summary, facts.id);
    Remark::new(Topic::Omission, String::new(), text, None)
}

/// Names each time that the ledger was restored or recovered, and what that may have lost.
/// A period that began afterwards has lost nothing, unless this ledger is a copy for practice.
pub(super) fn recoveries(sources: &Sources<'_>, scope: &Scope) -> Vec<Remark> {
    let start = scope
        .period()
        .map(|period| *period.start())
        .unwrap_or_default();
    let recoveries = sources.snapshot.recoveries.iter();
    recoveries
        .filter(|recovery| recovery.is_drill || start <= recovery.time)
        .map(|recovery| format!("Note that {recovery}."))
        .map(|text| Remark::new(Topic::Omission, String::new(), text, None))
        .collect()
}
