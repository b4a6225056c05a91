//! An import outlasts throttling, a lost leader and a lost lock, and adds each row once.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use candor_client::{ChangeOptions, Client, NewRecord, Search};
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_local::{Setup, WAIT_TIMEOUT};
use rustix::process::Signal;

use super::{assert_contains, cluster, run};
use crate::common::{KillOnDrop, candor, log};

const LOG: &str = "import.log";

/// Starts to import `rows.csv`.
fn start_import(root: &Path) -> KillOnDrop {
    let mut import = candor(root);
    let log = log(root, LOG);
    import.args(["record", "import", "rows.csv", "--config", "client.toml"]);
    import.args(["--map", "outcome.truth=repaid"]);
    import.stderr(log.try_clone().unwrap()).stdout(log);
    KillOnDrop(import.spawn().unwrap())
}

/// Writes a decision and an outcome for each case, and returns their subjects in order.
fn write_rows(root: &Path, cases: usize) -> Vec<String> {
    let rows: Vec<_> = (0..cases).map(|id| format!("c{id},m,yes\n")).collect();
    let text = format!("id,model,repaid\n{}", rows.concat());
    fs::write(root.join("rows.csv"), text).unwrap();
    (0..cases).map(|id| format!("decision:c{id}")).collect()
}

fn log_text(root: &Path) -> String {
    fs::read_to_string(root.join(LOG)).unwrap()
}

/// Waits until the import has succeeded, and returns its output.
fn finish(root: &Path, mut import: KillOnDrop) -> String {
    assert!(import.0.wait().unwrap().success(), "{}", log_text(root));
    log_text(root)
}

/// Returns the subjects of the records of one kind, oldest first.
async fn subjects(client: &Client, kind: &str) -> Vec<String> {
    let search = Search {
        kind: Some(kind.to_owned()),
        ..Search::default()
    };
    let mut page = client.find_records(&search).await.unwrap();
    let mut all = Vec::new();
    loop {
        all.extend(
            page.entries
                .iter()
                .map(|recorded| recorded.entry.subject.to_string()),
        );
        let Some(next) = page.next else {
            all.reverse();
            return all;
        };
        page = client.find_more(&next).await.unwrap();
    }
}

async fn wait_until(root: &Path, condition: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + 4 * WAIT_TIMEOUT;
    while !condition().await {
        assert!(Instant::now() < deadline, "{}", log_text(root));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_import_waits_and_goes_on_in_order_after_the_leader_is_killed() {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"));
    let setup = setup.sections("[limits]\nsubjects_per_hour = 700\n");
    let mut cluster = setup.bootstrap().await.unwrap();
    let root = &cluster.root().to_owned();
    let client = cluster.client("service-a").unwrap();
    let cases = write_rows(root, 1_100);
    let import = start_import(root);
    wait_until(root, async || log_text(root).contains("is throttled")).await;

    // A batch has 128 cases of two records. Each case counts once, so six batches are admitted. Two
    // more can be in flight before the cases of the sixth are counted.
    let admitted = subjects(&client, "decision").await;
    let count = admitted.len();
    assert!((768..=1_024).contains(&count), "{count}");
    assert_eq!(admitted, cases[..count]);

    // The next leader counts from zero, so it admits the rest.
    cluster.kill(cluster.leader().await.unwrap()).unwrap();
    assert_contains(&finish(root, import), &["2,200 added, 0 already present"]);
    for kind in ["decision", "outcome"] {
        assert_eq!(subjects(&client, kind).await, cases);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn an_import_that_is_suspended_beyond_its_lease_repeats_nothing_that_another_added() {
    // The import may finish before the signal arrives, or its lease end before the other starts.
    // Such a run must repeat nothing either, but does not count.
    for case_count in [640, 1_280, 2_560, 5_120] {
        if suspend_import_and_run_another(case_count).await {
            return;
        }
    }
    panic!("the second import never waited for the first and then took over");
}

/// Checks that each row is added once. Returns whether the second import waited, then added rows.
async fn suspend_import_and_run_another(case_count: usize) -> bool {
    let cluster = cluster().await;
    let root = cluster.root();
    let client = cluster.client("service-a").unwrap();
    let cases = write_rows(root, case_count);
    let import = start_import(root);
    wait_until(root, async || client.auditlog("decision:c0").await.is_ok()).await;
    import.signal(Signal::STOP);

    let other = run(root, "record import rows.csv --map outcome.truth=repaid");
    let has_taken_over =
        other.contains("waiting for another import") && !other.starts_with("0 added");
    import.signal(Signal::CONT);
    finish(root, import);
    for kind in ["decision", "outcome"] {
        assert_eq!(subjects(&client, kind).await, cases);
    }

    // The nodes refuse a request that left only after the lease had ended.
    let late = Subject::Decision("late".to_owned());
    let late = NewRecord::new(late, "decision", "candor.decision/1", r#"{"model":"m"}"#);
    let mut late = client.prepare_records(vec![late.unwrap()]);
    late.set_not_after(Micros(1));
    let outcomes = client.add_prepared(&late, ChangeOptions::default()).await;
    assert_eq!(outcomes[0].as_ref().unwrap_err().code(), "DEADLINE_PASSED");

    has_taken_over
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicates_are_found_beyond_the_first_page_of_a_case() {
    let cluster = cluster().await;
    let rows: Vec<_> = (0..520).map(|at| format!("c1,m,p{at}\n")).collect();
    let text = format!("id,model,prediction\n{}", rows.concat());
    fs::write(cluster.root().join("rows.csv"), text).unwrap();
    for counts in ["520 added, 0 already", "0 added, 520 already"] {
        assert_contains(&run(cluster.root(), "record import rows.csv"), &[counts]);
    }
}
