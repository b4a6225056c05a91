//! Requests to a lagging node for data that another node has already returned.

use candor_ledger::entry::Params;
use candor_ledger::rules::RULES_V2;
use candor_proto::audit_v1::{
    GetConsistencyRequest, GetEntryRequest, ListLifecycleRequest, ListRangeRequest,
};
use candor_proto::cache_v1::Told;
use candor_proto::record_v1::FindRequest;
use candor_proto::record_v1::record_service_client::RecordServiceClient;
use tonic::{Response, Status};

use crate::faults::ClockOffset;
use crate::nodes::{
    TestNode, authorized, error_code, get_retried, leader_of, put, retried, set, set_request,
    settle, start_cluster_with_rules, until, wait_until_up,
};

const DECISION: &str = "loan-1";

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lags_gives_the_leaders_later_pages_and_proofs() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster_with_rules(
        RULES_V2,
        dir.path(),
        &ClockOffset::default(),
        Params::DEFAULT,
    )
    .await;
    put(&nodes[0], 0).await;

    // Otherwise a busy machine could trigger an election, in which the stalled node cannot take
    // part.
    let leader = leader_of(&nodes).await;
    for follower in [leader + 1, leader + 2] {
        nodes[follower % 3].lengthen_election_timeout().await;
    }

    settle(&nodes, 30).await;
    let leader = leader_of(&nodes).await;
    let behind = &nodes[(leader + 1) % 3];
    let leader = &nodes[leader];
    behind.syncs.stall();

    // It still receives one batch of commands, and may apply it.
    put(leader, 3).await;
    let older = write(leader, 1).await;
    let newer = write(leader, 2).await;

    let (first, token) = find(behind, "").await.unwrap();
    let (second, _) = find(behind, &token).await.unwrap();
    assert_eq!([first, second], [[newer], [older]]);

    let mut request = ListLifecycleRequest {
        subject: set_request(1).item.unwrap().fingerprint,
        page_size: 1,
        ..ListLifecycleRequest::default()
    };
    get_retried(leader, &request.subject).await;
    let first = behind
        .audit()
        .list_lifecycle(authorized(request.clone()))
        .await;
    request.page_token = first.unwrap().into_inner().next_page_token;

    let second = behind.audit().list_lifecycle(authorized(request)).await;
    let second = second.unwrap().into_inner();
    assert_eq!(second.entries[0].index, older);

    let size = second.checkpoint.unwrap().size;
    let link = GetConsistencyRequest {
        old_size: 1,
        new_size: size,
    };
    let link = behind.audit().get_consistency(authorized(link)).await;
    assert!(!link.unwrap().into_inner().path.is_empty());

    let range = ListRangeRequest {
        start: older,
        end: older + 1,
        size,
        page_size: 0,
    };
    let range = behind.audit().list_range(authorized(range)).await;
    assert_eq!(range.unwrap().into_inner().items.len(), 1);
    assert!(behind.status().await.ledger_size <= older, "it still lags");

    behind.syncs.reset();
    for node in &mut nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lags_and_has_no_leader_gives_no_page_with_gaps() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster_with_rules(
        RULES_V2,
        dir.path(),
        &ClockOffset::default(),
        Params::DEFAULT,
    )
    .await;
    let oldest = write(&nodes[0], 0).await;
    write(&nodes[0], 1).await;

    let old_token = first_token(&nodes[0]).await;
    settle(&nodes, 30).await;
    let mut behind = nodes.remove((leader_of(&nodes).await + 1) % 3);
    behind.stop().await;
    write(&nodes[0], 2).await;
    let newest = write(&nodes[0], 3).await;
    let new_token = first_token(&nodes[0]).await;
    for node in &mut nodes {
        node.stop().await;
    }

    behind.start();
    wait_until_up(&behind).await;
    until(&behind, |status| status.leader_id.is_none()).await;

    // Simulate a first page that was requested before the new entries were sealed.
    let unsealed = format!("{}.{newest}", old_token.split_once('.').unwrap().0);
    for token in [unsealed, new_token] {
        let refused = find(&behind, &token).await.unwrap_err();
        assert_eq!(error_code(&refused), "NO_LEADER");
    }

    let entry = GetEntryRequest {
        seq: newest,
        known_size: 0,
    };
    let refused = behind
        .audit()
        .get_entry(authorized(entry))
        .await
        .unwrap_err();
    assert_eq!(error_code(&refused), "NO_LEADER");
    assert_eq!(find(&behind, &old_token).await.unwrap().0, [oldest]);
    behind.stop().await;
}

/// Writes a result that belongs to the decision, and returns the number of its entry.
async fn write(node: &TestNode, number: usize) -> u64 {
    let mut request = set_request(number);
    request.item.as_mut().unwrap().told = Some(Told {
        decision: DECISION.to_owned(),
        ..Told::default()
    });
    let result = set(node, &request).await.result.unwrap();
    result.recorded.unwrap().seq
}

async fn first_token(node: &TestNode) -> String {
    retried(async || find(node, "").await.map(|(_, token)| Response::new(token))).await
}

/// Returns a page with one of the decision's entries, and the next page's token.
async fn find(node: &TestNode, token: &str) -> Result<(Vec<u64>, String), Status> {
    let request = authorized(FindRequest {
        decision: DECISION.to_owned(),
        page_size: 1,
        page_token: token.to_owned(),
        ..FindRequest::default()
    });
    let page = RecordServiceClient::new(node.channel()).find(request).await;
    let page = page?.into_inner();
    let seqs = page.entries.iter().map(|proof| proof.index).collect();
    Ok((seqs, page.next_page_token))
}
