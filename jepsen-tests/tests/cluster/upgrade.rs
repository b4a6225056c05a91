//! Nodes that get another program one after another. Here it is the same one; `candor-jepsen upgrade` takes
//! that of another release.
#![allow(clippy::unwrap_used, reason = "test")]

use std::time::Duration;

use candor_jepsen::faults::upgrade::{Plan, run};

use super::common::{PROGRAM, founded};

#[tokio::test(flavor = "multi_thread")]
async fn clients_go_on_while_the_program_of_one_node_after_another_is_replaced() {
    let mut cluster = founded().await;
    let plan = Plan {
        to: PROGRAM.into(),
        workers: 3,
        calm: Duration::from_millis(500),
    };
    let report = run(&mut cluster, &plan).await.unwrap();
    println!("{report:?}");
    assert_eq!(report.steps.len(), 7);
    assert!(report.answers > 0);
}
