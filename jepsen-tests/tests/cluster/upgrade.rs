//! A rolling upgrade to the same program. `candor-jepsen upgrade` tests one from another release.
#![allow(clippy::unwrap_used, reason = "test")]

use std::time::Duration;

use candor_jepsen::faults::upgrade::{Plan, RAFT_SETTINGS, run};
use candor_jepsen::harness::Setup;

use super::common::PROGRAM;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn clients_keep_working_during_a_rolling_upgrade() {
    let setup = Setup::new(PROGRAM).raft(RAFT_SETTINGS);
    let mut cluster = setup.bootstrap().await.unwrap();
    let plan = Plan {
        to: PROGRAM.into(),
        workers: 3,
        quiet: Duration::from_millis(500),
    };
    let report = run(&mut cluster, &plan).await.unwrap();
    println!("{report:?}");
    assert_eq!(report.steps.len(), 9);
    assert!(report.responses > 0);
}
