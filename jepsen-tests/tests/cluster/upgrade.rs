//! A rolling upgrade to the same program. `candor-jepsen upgrade` tests one from another release.
#![allow(clippy::unwrap_used, reason = "test")]

use std::time::Duration;

use candor_jepsen::faults::upgrade::{Plan, run};

use super::common::{PROGRAM, new_cluster};

#[tokio::test(flavor = "multi_thread")]
async fn clients_keep_working_during_a_rolling_upgrade() {
    let mut cluster = new_cluster().await;
    let plan = Plan {
        to: PROGRAM.into(),
        workers: 3,
        quiet: Duration::from_millis(500),
    };
    let report = run(&mut cluster, &plan).await.unwrap();
    println!("{report:?}");
    assert_eq!(report.steps.len(), 7);
    assert!(report.responses > 0);
}
