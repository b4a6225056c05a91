//! Which calls make the leader seal before its interval has passed.

use std::time::Duration;

use candor_proto::audit_v1::Acknowledgement;
use candor_proto::cache_v1::{SetRequest, SetResponse, get_result};

use crate::faults::ClockOffset;
use crate::nodes::{get_retried, leader_of, set, set_request, start_cluster};

fn is_sealed(response: SetResponse) -> bool {
    let recorded = response.result.unwrap().recorded.unwrap();
    recorded.acknowledgement() == Acknowledgement::Sealed
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_sealed_early_only_if_its_writer_or_a_hit_waits() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;
    for node in &mut nodes {
        node.seal_on_demand().await;
    }

    assert!(is_sealed(set(&nodes[0], &set_request(0)).await));
    let leader = &nodes[leader_of(&nodes).await];
    let sealed = leader.status().await.sealed_size;

    let committed = SetRequest {
        wait_for: Acknowledgement::Committed.into(),
        ..set_request(1)
    };
    assert!(!is_sealed(set(leader, &committed).await));
    // Gives an unwanted seal time to appear. A slow machine cannot make this fail.
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(leader.status().await.sealed_size, sealed);

    let response = get_retried(leader, &committed.item.unwrap().fingerprint).await;
    let outcome = response.result.unwrap().outcome.unwrap();
    assert!(
        matches!(outcome, get_result::Outcome::Hit(_)),
        "{outcome:?}"
    );
    for node in &mut nodes {
        node.stop().await;
    }
}
