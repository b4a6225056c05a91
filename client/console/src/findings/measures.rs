//! Turns drift, fairness and the numbering of records into findings.

use std::path::Path;

use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::findings::Kind;
use candor_records::mandate::Rating;
use tokio::task::block_in_place;

use super::store::Facts;
use crate::monitoring::saved::{AnalysisResult, SavedAnalysis};
use crate::monitoring::{Selection, drift};
use crate::numbering::Numbering;
use crate::replica::Snapshot;

const NAME_CHARS_MAX: usize = 200;

/// The result of one test for drift, fairness or missing records.
pub(super) struct TestResult {
    pub(super) facts: Facts,
    /// `None` if the result is not evidenced. That neither raises a finding nor clears one.
    pub(super) passed: Option<bool>,
}

/// A test of a model version for drift or fairness, as a report states it.
pub(crate) struct Measurement {
    pub(crate) kind: Kind,
    pub(crate) model: String,
    pub(crate) version: String,
    /// `None` for the whole period of a saved analysis.
    pub(crate) month: Option<String>,
    /// `None` if the result is not evidenced.
    pub(crate) passed: Option<bool>,
    pub(crate) text: String,
    /// The ID of its finding, if it failed.
    pub(crate) finding: String,
}

/// Measures drift, and adds the stored results of the saved analyses of fairness. Those cover whole
/// months. It reads no contents.
pub(crate) fn collect_measurements(
    snapshot: &Snapshot,
    folder: &Path,
    selection: &Selection,
) -> anyhow::Result<Vec<Measurement>> {
    let mut tests = drift(snapshot, selection)?;
    for saved in SavedAnalysis::read_all(folder)? {
        let results = saved
            .stored(snapshot)
            .map(|stored| fairness(&saved, &stored));
        for test in results.unwrap_or_default() {
            let model = test.facts.model.as_deref().unwrap_or_default();
            if selection.covers(model, test.facts.month.as_deref())? {
                tests.push(test);
            }
        }
    }

    let measurements = tests
        .into_iter()
        .map(|TestResult { facts, passed }| Measurement {
            text: format!(
                "{}: {}",
                facts.model_version().unwrap_or_default(),
                facts.summary
            ),
            kind: facts.kind,
            model: facts.model.unwrap_or_default(),
            version: facts.version.unwrap_or_default(),
            month: facts.month,
            passed,
            finding: facts.id,
        });
    Ok(measurements.collect())
}

/// Returns the ID of the finding that a row has if it drifted.
pub(crate) fn drift_id(row: &drift::DriftRow) -> String {
    drift_facts(row).id
}

/// Tests each field of the selected model versions for drift, by month.
pub(super) fn drift(snapshot: &Snapshot, selection: &Selection) -> anyhow::Result<Vec<TestResult>> {
    let rows = drift::compare(snapshot, selection)?;
    let results = rows.iter().map(|row| TestResult {
        facts: drift_facts(row),
        passed: match row.drifted {
            Rating::Yes => Some(false),
            Rating::No => Some(true),
            _ => None,
        },
    });
    Ok(results.collect())
}

fn drift_facts(row: &drift::DriftRow) -> Facts {
    let drift::DriftSeries {
        model,
        version,
        category,
        field,
        month,
        approval,
    } = &row.series;

    let field = field.as_deref().unwrap_or_default();
    let name = quote(field);
    let psi = row.psi.unwrap_or_default();
    let summary = match (row.drifted, row.reason) {
        (Rating::Yes, _) => format!(
            "In {month}, {name} moved away from the evaluation data (PSI {psi:.2}, threshold {}).",
            drift::THRESHOLD
        ),
        (_, None) => {
            format!("In {month}, {name} stayed close to the evaluation data (PSI {psi:.2}).")
        }
        (_, Some(reason)) if field.is_empty() => {
            format!("In {month}, drift is not evidenced: {reason}.")
        }
        (_, Some(reason)) => format!("In {month}, drift of {name} is not evidenced: {reason}."),
    };

    let names = [model, version, field, month, &approval.to_string()];
    let scope = category
        .as_ref()
        .map(|category| format!(" of the category `{category}`"))
        .unwrap_or_default();
    let records = row.records;
    Facts {
        details: vec![format!("the comparison covers {records} records{scope}")],
        model: Some(model.clone()),
        version: Some(version.clone()),
        month: Some(month.clone()),
        ..Facts::new(Kind::Drift, &names, summary)
    }
}

/// Returns whether a finding is one that a saved analysis can raise.
pub(crate) fn is_analysis_finding(
    saved: &SavedAnalysis,
    stored: &AnalysisResult,
    id: &str,
) -> bool {
    fairness(saved, stored)
        .iter()
        .any(|test| test.facts.id == id)
}

/// Lists the verdict on each model version, by month and for the whole period.
pub(super) fn fairness(saved: &SavedAnalysis, stored: &AnalysisResult) -> Vec<TestResult> {
    let verdicts = stored
        .rows
        .iter()
        .filter_map(|row| Some((row, row.parity?)));
    let results = verdicts.map(|(row, parity)| {
        let slice = &row.slice;
        let attribute = quote(&saved.attribute);
        let month = slice.month.as_deref().unwrap_or_default();
        let when = match (month, stored.since.as_str()) {
            ("", "") => "Over all time".to_owned(),
            ("", since) => format!("Since {since}"),
            (month, _) => format!("In {month}"),
        };

        // Round down, so that a ratio that fails never shows as 0.80.
        let ratio = (parity.ratio.unwrap_or_default() * 100.0 + 1e-9).floor() / 100.0;
        let summary = match parity.is_met {
            Ok(is_met) => format!(
                "{when}, the groups by {attribute} {} the four-fifths rule (selection ratio {ratio:.2}).",
                if is_met { "met" } else { "failed" }
            ),
            Err(reason) => format!("{when}, fairness by {attribute} is not evidenced: {}.", reason.text()),
        };

        let names = [&saved.name, &slice.model, &slice.version, month];
        let facts = Facts {
            details: vec![format!("the saved analysis `{}` counted {} decisions", saved.name, row.counts.decisions)],
            model: Some(slice.model.clone()),
            version: Some(slice.version.clone()),
            month: slice.month.clone(),
            ..Facts::new(Kind::Fairness, &names, summary)
        };
        TestResult { facts, passed: parity.is_met.ok() }
    });
    results.collect()
}

/// Drops a failure over a whole period if one of its months has failed, since that says the same.
pub(super) fn without_repetition(mut tests: Vec<TestResult>) -> Vec<TestResult> {
    let version = |test: &TestResult| (test.facts.model.clone(), test.facts.version.clone());
    let failed_months = tests
        .iter()
        .filter(|test| test.facts.month.is_some() && test.passed == Some(false));
    let failed: Vec<_> = failed_months.map(version).collect();

    tests.retain(|test| {
        test.facts.month.is_some() || test.passed != Some(false) || !failed.contains(&version(test))
    });
    tests
}

/// Tests each gateway and buffered SDK for missing records.
pub(super) fn gaps(snapshot: &Snapshot) -> anyhow::Result<Vec<TestResult>> {
    let sources = block_in_place(|| Numbering::by_source(snapshot))?;
    let results = sources.into_iter().map(|(source, sums)| {
        let missing = sums.numbered - sums.recorded;
        let unknown = sums.without_outcome;
        let summary = format!(
            "A gateway or buffered SDK numbered records that the ledger lacks: {missing} missing, \
             and {unknown} without a known outcome."
        );
        let facts = Facts {
            // A source is often named after a machine, and that after a person.
            details: vec![format!("the source is `{source}`")],
            basis: format!("g{missing}-{unknown}"),
            ..Facts::new(Kind::Gap, &[&source], summary)
        };

        // A gap may have been pruned, or filled by another actor.
        let is_proved = snapshot.first == Seq(0) && sums.other_actors == 0;
        let passed = if missing + unknown > 0 {
            Some(false)
        } else {
            is_proved.then_some(true)
        };
        TestResult { facts, passed }
    });
    Ok(results.collect())
}

/// Quotes a name so that it cannot end its own quotation.
pub(super) fn quote(name: &str) -> String {
    let name: String = name.chars().take(NAME_CHARS_MAX).collect();
    format!("`{}`", escaped(&name.replace('`', "'")))
}
