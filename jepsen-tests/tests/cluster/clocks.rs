//! Skews the wall clocks of real processes with `libfaketime`.
#![allow(clippy::unwrap_used, reason = "test")]

use std::time::{SystemTime, UNIX_EPOCH};

use candor_jepsen::harness::injectors::Clocks;
use candor_jepsen::harness::{Setup, Testbed, WAIT_TIMEOUT};
use candor_jepsen::workload::{TTL, fields};

/// No entry is timestamped by a clock that disagrees with the majority, and the ledger keeps
/// advancing.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_clock_jumps_steps_down_and_timestamps_no_entry() {
    let folder = tempfile::tempdir().unwrap();
    let clocks = Clocks::make(folder.path()).unwrap();
    let testbed = Testbed {
        clocks: Some(clocks.clone()),
        ..Testbed::default()
    };
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor-jepsen")).hosts(testbed);
    let cluster = setup.bootstrap().await.unwrap();
    let client = cluster.client_builder("service-a", 1).unwrap();
    let client = client.timeout(WAIT_TIMEOUT).build().unwrap();
    for (number, hours) in (0_i64..).zip([1, -1]) {
        let leader = cluster.leader().await.unwrap();
        clocks.set(leader, hours * 3_600_000).unwrap();
        let another = async {
            while cluster.leader().await.unwrap() == leader {
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            }
        };
        let handed = tokio::time::timeout(WAIT_TIMEOUT, another).await;
        handed.expect("the node still leads although its clock is off by an hour");

        let name = number.to_string();
        let set = client.set_attested(&fields(&name), "an output", TTL).await;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let dated = u128::from(set.unwrap().recorded.entry.time.0);
        let apart = dated.abs_diff(now.as_micros());
        assert!(apart < 600_000_000, "timestamped {apart} us from now");
        clocks.set(leader, 0).unwrap();
    }
}
