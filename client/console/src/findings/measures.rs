//! Turns drift, fairness and the numbering of records into findings.

use std::collections::BTreeMap;
use std::path::Path;

use candor_client::Client;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::judge::findings::{FindingState, Kind, Step};
use candor_records::judge::mandate::{Approvals, Rating};
use tokio::task::block_in_place;

use super::failed_tests::FailedTests;
use super::steps;
use super::store::Facts;
use crate::monitoring::fairness::{Basis, Rates};
use crate::monitoring::saved::{AnalysisResult, SavedAnalysis};
use crate::monitoring::{Parity, Selection, drift};
use crate::numbering::Numbering;
use crate::replica::Snapshot;

const NAME_CHARS_MAX: usize = 200;

/// The result of one test for drift, fairness or missing records.
pub(super) struct TestResult {
    pub(super) facts: Facts,
    pub(super) outcome: TestOutcome,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TestOutcome {
    Passed,
    /// Raises a finding.
    Failed,
    /// Chance could explain the result. That clears a finding, which needs evidence.
    Inconclusive,
    /// Data is missing. That neither raises a finding nor clears one.
    NotEvidenced,
}

/// A test of a model version for drift or fairness, as a report states it.
pub(crate) struct Measurement {
    pub(crate) kind: Kind,
    pub(crate) model: String,
    pub(crate) version: String,
    /// `None` for a whole period.
    pub(crate) month: Option<String>,
    /// `None` if the result is inconclusive or not evidenced.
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
    let recorded = FailedTests::read(snapshot)?;
    for saved in SavedAnalysis::in_force(&snapshot.settings, folder)? {
        let results = saved
            .stored(snapshot)
            .map(|stored| current_fairness(&saved, &stored, &recorded));
        for test in results.unwrap_or_default() {
            let model = test.facts.model.as_deref().unwrap_or_default();
            if selection.covers(model, test.facts.month.as_deref())? {
                tests.push(test);
            }
        }
    }

    Ok(tests.into_iter().map(Measurement::from).collect())
}

/// States the rates that a saved analysis has given for the cases of one report.
pub(crate) fn measure_fairness(saved: &SavedAnalysis, rates: &Rates) -> Vec<Measurement> {
    let tests = fairness_of(saved, rates, "In this period");
    tests.into_iter().map(Measurement::from).collect()
}

impl From<TestResult> for Measurement {
    fn from(TestResult { facts, outcome }: TestResult) -> Self {
        Self {
            text: format!(
                "{}: {}",
                facts.model_version().unwrap_or_default(),
                facts.summary
            ),
            kind: facts.kind,
            model: facts.model.unwrap_or_default(),
            version: facts.version.unwrap_or_default(),
            month: facts.month,
            passed: match outcome {
                TestOutcome::Passed => Some(true),
                TestOutcome::Failed => Some(false),
                TestOutcome::Inconclusive | TestOutcome::NotEvidenced => None,
            },
            finding: facts.id,
        }
    }
}

/// Returns the ID of the finding that a row has if it drifted.
pub(crate) fn drift_id(row: &drift::DriftRow) -> String {
    drift_facts(row).id
}

/// Tests each field of the selected model versions for drift, by month and over the period.
pub(super) fn drift(snapshot: &Snapshot, selection: &Selection) -> anyhow::Result<Vec<TestResult>> {
    let rows = drift::compare(snapshot, selection)?;
    // Without a reference, nobody has asked for the test.
    let telling = rows
        .iter()
        .filter(|row| !row.is_redundant && row.series.field.is_some());
    let results = telling.map(|row| TestResult {
        facts: drift_facts(row),
        outcome: match row.drifted {
            Rating::Yes => TestOutcome::Failed,
            Rating::No => TestOutcome::Passed,
            _ => TestOutcome::NotEvidenced,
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
    let when = if row.is_period {
        format!("From {month}")
    } else {
        format!("In {month}")
    };
    let summary = match (row.drifted, row.reason) {
        (Rating::Yes, _) => format!(
            "{when}, {name} moved away from the evaluation data (PSI {psi:.2}, threshold {}).",
            drift::THRESHOLD
        ),
        (_, None) => {
            format!("{when}, {name} stayed close to the evaluation data (PSI {psi:.2}).")
        }
        (_, Some(reason)) => format!("{when}, drift of {name} is not evidenced: {reason}."),
    };

    // All periods of a field share one finding, so that a report on any of them finds its steps.
    let month = (!row.is_period).then_some(month.as_str());
    let names = [
        model,
        version,
        field,
        month.unwrap_or_default(),
        &approval.to_string(),
    ];
    let scope = category
        .as_ref()
        .map(|category| format!(" of the category `{category}`"))
        .unwrap_or_default();
    let records = row.records;
    Facts {
        details: vec![format!("the comparison covers {records} records{scope}")],
        model: Some(model.clone()),
        version: Some(version.clone()),
        month: month.map(str::to_owned),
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

/// Like [`fairness`], without the results that must not replace a recorded failure: those that lack
/// data, and those of another analysis that has taken the same name.
pub(super) fn current_fairness(
    saved: &SavedAnalysis,
    stored: &AnalysisResult,
    recorded: &FailedTests,
) -> Vec<TestResult> {
    let mut tests = fairness(saved, stored);
    let digest = saved.digest();
    tests.retain(
        |test| match (test.outcome, recorded.analysis_of(&test.facts.id)) {
            (TestOutcome::Failed, _) | (_, None) => true,
            (TestOutcome::NotEvidenced, Some(_)) => false,
            (_, Some(failed)) => failed == digest,
        },
    );
    tests
}

/// Records the failures of an analysis that the ledger does not have yet.
pub(crate) async fn record_failed_tests(
    client: &Client,
    snapshot: &Snapshot,
    saved: &SavedAnalysis,
) -> anyhow::Result<()> {
    let stored = saved.stored(snapshot).unwrap_or_default();
    let tests = without_repetition(fairness(saved, &stored));
    let failed = tests
        .into_iter()
        .filter(|test| test.outcome == TestOutcome::Failed);
    let failed = failed.map(|test| test.facts).collect();
    FailedTests::read(snapshot)?
        .record(client, &saved.digest(), failed)
        .await
}

/// Lists the verdict on each model version, by month and for the whole period.
fn fairness(saved: &SavedAnalysis, stored: &AnalysisResult) -> Vec<TestResult> {
    let period = match stored.since.as_str() {
        "" => "Over all time".to_owned(),
        since => format!("Since {since}"),
    };
    fairness_of(saved, &stored.rates, &period)
}

/// `period` begins the sentences about all months.
fn fairness_of(saved: &SavedAnalysis, rates: &Rates, period: &str) -> Vec<TestResult> {
    let verdicts = rates.by_basis().flat_map(|(basis, rows)| {
        let rows = rows.iter();
        rows.filter_map(move |row| Some((basis, row, row.parity?)))
    });
    let results = verdicts.filter_map(|(basis, row, parity)| {
        let slice = &row.slice;
        // One month's failure is one finding, however many bases show it.
        let failures: Vec<_> = rates.failures_of(slice).collect();
        let further = match failures.split_first() {
            Some((first, further)) if *first == basis => further,
            Some((_, further)) if further.contains(&basis) => return None,
            _ => &[],
        };

        let attribute = quote(&saved.attribute);
        let month = slice.month.as_deref().unwrap_or_default();
        let when = match month {
            "" => period.to_owned(),
            month => format!("In {month}"),
        };

        let (outcome, verdict) = describe_parity(parity, &attribute, basis);
        let summary = format!("{when}, {verdict}.");

        let mut names = vec![saved.name.as_str(), &slice.model, &slice.version, month];
        match basis {
            Basis::Latest => {}
            Basis::Final => names.push("final"),
            Basis::First => names.push("first"),
        }
        let mut details = vec![format!(
            "the saved analysis `{}` counted {} decisions",
            saved.name, row.counts.decisions
        )];
        for other in further {
            details.push(format!("the groups also fail{}", other.qualifier()));
        }
        let facts = Facts {
            details,
            model: Some(slice.model.clone()),
            version: Some(slice.version.clone()),
            month: slice.month.clone(),
            ..Facts::new(Kind::Fairness, &names, summary)
        };
        Some(TestResult { facts, outcome })
    });
    results.collect()
}

fn describe_parity(parity: Parity, attribute: &str, basis: Basis) -> (TestOutcome, String) {
    let ratio = parity.describe_ratio().unwrap_or_default();
    let basis = basis.qualifier();
    let verdict =
        |verb| format!("the groups by {attribute} {verb} the four-fifths rule{basis} ({ratio})");
    match parity.is_met {
        Ok(true) => (TestOutcome::Passed, verdict("met")),
        Ok(false) => (TestOutcome::Failed, verdict("failed")),
        Err(_) if parity.is_inconclusive() => (
            TestOutcome::Inconclusive,
            format!("fairness by {attribute} is inconclusive{basis} ({ratio})"),
        ),
        Err(reason) => (
            TestOutcome::NotEvidenced,
            format!(
                "fairness by {attribute} is not evidenced{basis}: {}",
                reason.text()
            ),
        ),
    }
}

/// Drops a failure over a whole period if one of its months has failed, since that says the same.
pub(super) fn without_repetition(mut tests: Vec<TestResult>) -> Vec<TestResult> {
    let version = |test: &TestResult| (test.facts.model.clone(), test.facts.version.clone());
    let failed_months = tests
        .iter()
        .filter(|test| test.facts.month.is_some() && test.outcome == TestOutcome::Failed);
    let failed: Vec<_> = failed_months.map(version).collect();

    tests.retain(|test| {
        test.facts.month.is_some()
            || test.outcome != TestOutcome::Failed
            || !failed.contains(&version(test))
    });
    tests
}

/// Tests each gateway and buffered SDK for missing records.
pub(super) fn gaps(snapshot: &Snapshot) -> anyhow::Result<BTreeMap<String, TestResult>> {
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

        // A gap may have been pruned, filled by another actor, or hidden among expired records.
        let is_proved = snapshot.first == Seq(0) && sums.other_actors == 0 && sums.expired == 0;
        let outcome = if missing + unknown > 0 {
            TestOutcome::Failed
        } else if is_proved {
            TestOutcome::Passed
        } else {
            TestOutcome::NotEvidenced
        };
        (source, TestResult { facts, outcome })
    });
    Ok(results.collect())
}

/// Returns the findings on missing records, by source.
pub(crate) fn failed_gaps(snapshot: &Snapshot) -> anyhow::Result<BTreeMap<String, Facts>> {
    let mut failed = gaps(snapshot)?;
    failed.retain(|_, test| test.outcome == TestOutcome::Failed);
    Ok(failed
        .into_iter()
        .map(|(source, test)| (source, test.facts))
        .collect())
}

/// Returns each finding with the step that has closed it, if one has.
pub(crate) fn with_closing_steps(
    findings: Vec<Facts>,
    snapshot: &Snapshot,
    approvals: &Approvals,
) -> anyhow::Result<Vec<(Facts, Option<Step>)>> {
    if findings.is_empty() {
        return Ok(Vec::new());
    }

    let mut steps = block_in_place(|| steps::since(snapshot, 0))?;
    steps.retain(|step| step.counts(approvals, &[]));
    let with_step = |facts: Facts| {
        let own = steps.iter().filter(|step| step.finding == facts.id);
        let closing = FindingState::of(own, &facts.basis).closed_by.cloned();
        (facts, closing)
    };
    Ok(findings.into_iter().map(with_step).collect())
}

/// Quotes a name so that it cannot end its own quotation.
pub(super) fn quote(name: &str) -> String {
    let name: String = name.chars().take(NAME_CHARS_MAX).collect();
    format!("`{}`", escaped(&name.replace('`', "'")))
}
