//! Wall clocks that step on all nodes at once.

use std::time::Duration;

use candor_proto::cluster_v1::AcceptClockRequest;

use crate::nodes::{TestNode, founded, refusal, set, set_request, timed};
use crate::shifted::Ahead;

const YEAR: Duration = Duration::from_hours(365 * 24);

async fn until_all_say(nodes: &[TestNode], words: &str) {
    for node in nodes {
        let says = async {
            while !node.page("/readyz").await.contains(words) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let said = tokio::time::timeout(Duration::from_mins(1), says).await;
        assert!(said.is_ok(), "{words}: {}", node.page("/readyz").await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_of_all_clocks_reaches_the_ledger_only_when_an_operator_accepts_it() {
    let (dir, ahead) = (tempfile::tempdir().unwrap(), Ahead::default());
    let mut nodes = founded(dir.path(), &ahead).await;
    until_all_say(&nodes, "200 OK").await;
    ahead.set_wrong(YEAR);
    until_all_say(&nodes, "the clock stepped by +315").await;
    assert_eq!(refusal(&nodes[0], 1).await.0, "CLOCK_UNSURE");
    ahead.set_wrong(Duration::ZERO);
    until_all_say(&nodes, "200 OK").await;

    ahead.set_wrong(YEAR);
    until_all_say(&nodes, "the clock stepped").await;
    for node in &nodes {
        let accepted = node
            .cluster()
            .accept_clock(timed(AcceptClockRequest {}))
            .await;
        assert!(accepted.unwrap().into_inner().step_ms.is_some());
    }
    until_all_say(&nodes, "200 OK").await;
    let mut request = set_request(2);
    let in_a_year = uuid::Timestamp::now(uuid::NoContext).to_unix().0 + YEAR.as_secs();
    let id = uuid::Builder::from_unix_timestamp_millis(in_a_year * 1_000, &[0; 10]);
    request.item.as_mut().unwrap().request_id = id.into_uuid().to_string();
    set(&nodes[0], &request).await;
    ahead.set_wrong(Duration::ZERO);
    until_all_say(&nodes, "ledger time is ahead of the clock").await;
    for node in &mut nodes {
        node.stop().await;
    }
}
