//! Wall clocks that step on all nodes at once.

use std::time::Duration;

use candor_proto::cluster_v1::AcceptClockRequest;

use crate::faults::ClockOffset;
use crate::nodes::{TestNode, authorized, set, set_error, set_request, start_cluster};

const YEAR: Duration = Duration::from_hours(365 * 24);

async fn wait_for_readyz(nodes: &[TestNode], words: &str) {
    for node in nodes {
        let matches = async {
            while !node.page("/readyz").await.contains(words) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let result = tokio::time::timeout(Duration::from_mins(1), matches).await;
        assert!(result.is_ok(), "{words}: {}", node.page("/readyz").await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_of_all_clocks_reaches_the_ledger_only_when_an_operator_accepts_it() {
    let dir = tempfile::tempdir().unwrap();
    let offset = ClockOffset::default();
    let mut nodes = start_cluster(dir.path(), &offset).await;
    wait_for_readyz(&nodes, "200 OK").await;
    offset.step(YEAR);
    wait_for_readyz(&nodes, "the clock stepped by +315").await;
    assert_eq!(set_error(&nodes[0], 1).await.0, "CLOCK_UNSURE");
    offset.step(Duration::ZERO);
    wait_for_readyz(&nodes, "200 OK").await;

    offset.step(YEAR);
    wait_for_readyz(&nodes, "the clock stepped").await;
    for node in &nodes {
        let accepted = node
            .cluster()
            .accept_clock(authorized(AcceptClockRequest {}))
            .await;
        assert!(accepted.unwrap().into_inner().step_ms.is_some());
    }

    wait_for_readyz(&nodes, "200 OK").await;
    let mut request = set_request(2);
    let in_a_year = uuid::Timestamp::now(uuid::NoContext).to_unix().0 + YEAR.as_secs();
    let id = uuid::Builder::from_unix_timestamp_millis(in_a_year * 1_000, &[0; 10]);
    request.item.as_mut().unwrap().request_id = id.into_uuid().to_string();
    set(&nodes[0], &request).await;
    offset.step(Duration::ZERO);
    wait_for_readyz(&nodes, "ledger time is ahead of the clock").await;
    for node in &mut nodes {
        node.stop().await;
    }
}
