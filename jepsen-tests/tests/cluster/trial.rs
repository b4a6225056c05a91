//! Records a run on real nodes and runs every checker on it.
#![allow(clippy::unwrap_used, reason = "test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use candor_jepsen::check::{self, CheckResult, Run, Verdict};
use candor_jepsen::faults::trial::{self, Bounds, Plan};
use candor_jepsen::workload::seed;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn a_run_with_overlapping_faults_is_valid_until_an_acknowledged_entry_is_removed() {
    let folder = tempfile::tempdir().unwrap();
    let plan = Plan {
        nodes: 3,
        clients: 8,
        faults: Duration::from_secs(20),
        quiet: Duration::from_secs(5),
        fault_classes: BTreeSet::new(),
        bounds: Bounds::RELAXED,
        min_ok: 200,
        seed: seed(),
        program: env!("CARGO_BIN_EXE_candor-jepsen").into(),
        folder: folder.path().join("run"),
    };
    let report = trial::run(&plan).await.unwrap();
    let failed = not_true(&report.check_results);
    if !failed.is_empty() {
        let kept = folder.keep();
        panic!("{failed:#?}; the run is kept in {}", kept.display());
    }

    println!(
        "{:.1?}: {} operations, {} entries, {} leader changes, {} catch-ups by snapshot",
        report.took,
        report.run.all().len(),
        report.run.ledger().len(),
        report.leader_changes,
        report.installed
    );

    let responses = report.run.all().iter().filter_map(|op| op.response());
    let newest = responses.map(|response| response.seq).max().unwrap();
    for node in &report.run.plan.nodes {
        cut_at(&plan.folder.join(format!("chain-{node}.jsonl")), newest);
    }

    let check_results = check::check_all(&Run::read(&plan.folder).unwrap());
    let failed = not_true(&check_results);
    let lost =
        |check_result: &&CheckResult| ["ledger_order", "set_full"].contains(&check_result.checker);
    let lost: Vec<_> = failed.iter().filter(lost).collect();
    assert_eq!(lost.len(), 2, "{failed:#?}");
    assert!(lost.iter().all(|op| op.verdict == Verdict::False));
}

fn not_true(check_results: &[CheckResult]) -> Vec<CheckResult> {
    let all = check_results.iter().cloned();
    all.filter(|result| result.verdict != Verdict::True)
        .collect()
}

/// Truncates a chain before the entry `seq`.
fn cut_at(chain: &Path, seq: u64) {
    let text = fs::read_to_string(chain).unwrap();
    let lines = text.split_inclusive('\n');
    let kept: String = lines.take(usize::try_from(seq).unwrap()).collect();
    fs::write(chain, kept).unwrap();
}
