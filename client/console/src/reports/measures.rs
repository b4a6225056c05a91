//! Tests the cases of a period's report for fairness and drift.

use std::collections::BTreeSet;

use candor_ledger::entry::Model;
use candor_records::judge::findings::Kind;
use candor_records::record::names;
use candor_report::{ModelName, Remark, Scope, Topic};

use super::Sources;
use crate::findings::{Measurement, collect_measurements, measure_fairness};
use crate::monitoring::Selection;
use crate::monitoring::saved::SavedAnalysis;

/// Returns the results for the model versions that a period's cases use.
pub(super) async fn remarks(
    sources: &Sources<'_>,
    scope: &Scope,
    used: &BTreeSet<ModelName>,
) -> anyhow::Result<Vec<Remark>> {
    if !scope.is_period() {
        return Ok(Vec::new());
    }

    let mut remarks = Vec::new();
    let mut results = Vec::new();
    for saved in SavedAnalysis::in_force(&sources.snapshot.settings, sources.folder)? {
        let model = saved.model.as_deref().filter(|name| !name.is_empty());
        if model.is_some_and(|name| used.iter().all(|used| used.name != names::name(name))) {
            continue;
        }

        match test_own_cases(sources, scope, &saved).await {
            Ok(own) => results.extend(own),
            Err(error) => {
                let text = format!(
                    "Fairness by `{}` is not evidenced: {error:#}.",
                    saved.attribute
                );
                remarks.push(Remark::new(Topic::Fairness, saved.name, text, None));
            }
        }
    }

    // The last scheduled run saw other cases. Its passes say nothing of these, but its failures stay.
    let selection = Selection {
        model: scope.model.clone().unwrap_or_default(),
        since: scope.since.clone().unwrap_or_default(),
        until: scope.until.clone().unwrap_or_default(),
    };
    for stored in collect_measurements(sources.snapshot, sources.folder, &selection)? {
        let has_failed =
            |test: &Measurement| test.finding == stored.finding && test.passed == Some(false);
        if stored.kind != Kind::Fairness || (has_failed(&stored) && !results.iter().any(has_failed))
        {
            results.push(stored);
        }
    }

    let selected = results.into_iter();
    remarks.extend(selected.filter_map(|result| to_remark(result, scope, used)));
    Ok(remarks)
}

/// Runs a saved analysis on the decisions of the report's period.
async fn test_own_cases(
    sources: &Sources<'_>,
    scope: &Scope,
    saved: &SavedAnalysis,
) -> anyhow::Result<Vec<Measurement>> {
    let bound = |stated: &Option<String>, time: Option<String>| {
        stated.as_ref().and(time).unwrap_or_default()
    };
    let period = scope.period();
    let model = saved
        .model
        .iter()
        .chain(&scope.model)
        .find(|name| !name.is_empty());
    let selection = Selection {
        model: model.cloned().unwrap_or_default(),
        since: bound(
            &scope.since,
            period.as_ref().map(|period| period.start().to_string()),
        ),
        until: bound(
            &scope.until,
            period.as_ref().map(|period| period.end().to_string()),
        ),
    };

    let tenant = Some(sources.client.tenant());
    let tables = sources
        .engine
        .tables(sources.snapshot, tenant, None)
        .await?;
    let analysis = saved.analysis(selection, sources.folder);
    let rates = analysis.run_or_none(&tables, sources.client).await?;

    let mut results = measure_fairness(saved, &rates);
    if scope.category.is_some() {
        for passed in results.iter_mut().filter(|test| test.passed == Some(true)) {
            passed.passed = None;
            passed.text += " That covers all categories, so this one alone is not evidenced.";
        }
    }
    Ok(results)
}

/// Returns `None` for a result on another version or month than the report's.
fn to_remark(result: Measurement, scope: &Scope, used: &BTreeSet<ModelName>) -> Option<Remark> {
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
