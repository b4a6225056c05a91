//! Which calls make the leader seal before its interval has passed.

use std::time::Duration;

use candor_proto::audit_v1::{Acknowledgement, GetCheckpointRequest};
use candor_proto::cache_v1::{SetRequest, SetResponse, get_result};

use crate::faults::ClockOffset;
use crate::nodes::{
    TestNode, authorized, get_retried, leader_of, set, set_request, start_cluster, until,
};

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

/// Returns the size of the checkpoint that a node serves to a reader, or to one that only tails.
async fn checkpoint_size(node: &TestNode, is_tailing: bool) -> u64 {
    let request = GetCheckpointRequest {
        min_sealed: is_tailing.then(|| candor_proto::timestamp(0)),
        ..GetCheckpointRequest::default()
    };
    let response = node.audit().get_checkpoint(authorized(request)).await;
    response.unwrap().into_inner().checkpoint.unwrap().size
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trickle_of_writes_is_sealed_for_a_reader_on_any_node_but_not_for_one_that_tails() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;
    assert!(is_sealed(set(&nodes[0], &set_request(0)).await));

    // The first writes are sealed at the usual interval. After them, a seal that is due anyway may
    // come just in time for one reader, but not for the next as well.
    let mut number = 0;
    let mut readers_served_in_a_row = 0;
    while readers_served_in_a_row < 2 {
        number += 1;
        assert!(number < 40, "seals do not follow the readers");
        let leader = leader_of(&nodes).await;
        let follower = &nodes[(leader + 1) % nodes.len()];
        let committed = SetRequest {
            wait_for: Acknowledgement::Committed.into(),
            ..set_request(number)
        };
        let response = set(&nodes[leader], &committed).await;
        let seq = response.result.unwrap().recorded.unwrap().seq;
        until(follower, |status| status.ledger_size > seq).await;

        tokio::time::sleep(Duration::from_millis(400)).await;
        checkpoint_size(follower, true).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        let is_left_unsealed = checkpoint_size(follower, true).await <= seq && number > 5;

        if is_left_unsealed && checkpoint_size(follower, false).await > seq {
            readers_served_in_a_row += 1;
        } else {
            readers_served_in_a_row = 0;
        }
    }

    for node in &mut nodes {
        node.stop().await;
    }
}
