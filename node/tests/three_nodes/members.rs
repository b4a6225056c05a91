//! Members that are removed, down, or have an open health watch.

use std::time::Duration;

use candor_proto::AlarmCode;
use candor_proto::audit_v1::get_receipt_request::Entry as Wanted;
use candor_proto::audit_v1::{
    GetCheckpointRequest, GetReceiptRequest, ListLifecycleRequest, ListRangeRequest,
};
use candor_proto::cache_v1::SetRequest;
use candor_proto::cluster_v1::{AddNodeRequest, GetStatusResponse, RemoveNodeRequest};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::faults::ClockOffset;
use crate::nodes::{
    authorized, error_code, leader_of, put, set, set_item, set_request, start_cluster, stored,
    until, wait_for_alarm, wait_until_up,
};

/// A removed node's stale state must never be served.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_reports_its_removal_and_serves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;
    put(&nodes[0], 0).await;
    let leader = leader_of(&nodes).await;
    let gone = (leader + 1) % 3;
    let id = u64::try_from(gone).unwrap() + 1;
    let remove = async |node_id| {
        let request = authorized(RemoveNodeRequest { node_id });
        nodes[leader].cluster().remove_node(request).await
    };

    let never = remove(9).await.unwrap_err();
    assert_eq!(error_code(&never), "MEMBERSHIP_REFUSED", "{never:?}");
    assert!(never.message().contains("no node 9"), "{never:?}");
    assert!(remove(id).await.unwrap().into_inner().seq > 0);
    let again = remove(id).await.unwrap().into_inner();
    assert_eq!((again.seq, again.voters.len()), (0, 2));

    until(&nodes[gone], is_removed).await;
    // The calls behind `auditlog`, `checkpoint`, `export` and `receipt`.
    let mut audit = nodes[gone].audit();
    let subject = "ledger".to_owned();
    let lifecycle = authorized(ListLifecycleRequest {
        subject,
        ..ListLifecycleRequest::default()
    });
    let range = authorized(ListRangeRequest {
        size: 1,
        ..ListRangeRequest::default()
    });
    let receipt = authorized(GetReceiptRequest {
        entry: Some(Wanted::Seq(0)),
        ..GetReceiptRequest::default()
    });
    let checkpoint = authorized(GetCheckpointRequest::default());
    for result in [
        audit.list_lifecycle(lifecycle).await.map(drop),
        audit.get_checkpoint(checkpoint).await.map(drop),
        audit.list_range(range).await.map(drop),
        audit.get_receipt(receipt).await.map(drop),
    ] {
        let refused = result.unwrap_err();
        assert_eq!(error_code(&refused), "NO_LEADER", "{refused:?}");
        assert!(refused.message().contains("was removed"), "{refused:?}");
    }

    for path in ["/readyz", "/checkpoint"] {
        let page = nodes[gone].page(path).await;
        assert!(page.starts_with("HTTP/1.1 503"), "{path}: {page}");
        assert!(page.contains("was removed"), "{path}: {page}");
    }

    // After a restart, the node learns of its removal again, and its ID cannot be reused.
    nodes[gone].stop().await;
    nodes[gone].start();
    wait_until_up(&nodes[gone]).await;
    until(&nodes[gone], is_removed).await;
    let member = nodes[gone].identity().await.node;
    let request = authorized(AddNodeRequest { node: member });
    let refused = nodes[leader].cluster().add_node(request).await.unwrap_err();
    assert_eq!(error_code(&refused), "MEMBERSHIP_REFUSED");
    assert!(
        refused.message().contains("empty data directory"),
        "{refused:?}"
    );
    for node in &mut nodes {
        node.stop().await;
    }
}

fn is_removed(status: &GetStatusResponse) -> bool {
    status.trouble.concat().contains("was removed")
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_members_are_reported_and_a_lost_majority_is_not_blamed_on_clocks() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;
    put(&nodes[0], 0).await;
    let leader = leader_of(&nodes).await;
    let follower = (leader + 1) % 3;
    let dead = (leader + 2) % 3;
    nodes[dead].stop().await;
    let silent = format!("node {} is unreachable", dead + 1);
    for at in [leader, follower] {
        until(&nodes[at], |status| status.trouble.contains(&silent)).await;
    }

    let ready = nodes[follower].page("/readyz").await;
    assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");

    nodes[follower].stop().await;
    wait_for_alarm(&nodes[leader], AlarmCode::NoMajority, "a majority").await;
    let refused = nodes[leader].cache().set(authorized(set_request(1))).await;
    let refused = refused.unwrap_err();
    assert_eq!(error_code(&refused), "NO_LEADER", "{refused:?}");

    let message = refused.message();
    let first = follower.min(dead);
    let second = follower.max(dead);
    let named = format!("nodes {} and {} are unreachable", first + 1, second + 1);
    assert!(message.contains(&named), "{message}");

    let alarms = nodes[leader].status().await.trouble.concat();
    assert!(!alarms.contains("clock"), "{alarms}");
    nodes[leader].stop().await;
}

/// Otherwise a load balancer's health watch would keep the ledger open during the next start.
#[tokio::test(flavor = "multi_thread")]
async fn a_health_watch_does_not_delay_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;
    put(&nodes[0], 0).await;
    let watched = (leader_of(&nodes).await + 1) % 3;
    let mut health = HealthClient::new(nodes[watched].channel());
    let request = HealthCheckRequest::default();
    let mut watch = health.watch(request).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().is_some());

    // A watch never ends by itself. A node that only gave up waiting for it would leave it open.
    nodes[watched].stop().await;
    let closed = async { while let Ok(Some(_)) = watch.message().await {} };
    let closed = tokio::time::timeout(Duration::from_mins(1), closed).await;
    assert!(closed.is_ok(), "the node left the watch open");

    for node in &mut nodes {
        if node.is_running() {
            node.stop().await;
        }
    }
}

/// A node restarts in-process to install a snapshot. If the watched service were still alive, the
/// state would be locked and would have to be rebuilt from the whole ledger.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_installed_despite_an_open_health_watch() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;
    for node in &mut nodes {
        node.purge_early().await;
        wait_until_up(node).await;
    }

    put(&nodes[0], 0).await;
    let leader = leader_of(&nodes).await;
    let away = (leader + 1) % 3;
    let known = stored(&nodes[away]).await;
    nodes[away].stop().await;
    let mut number = 0;
    for at in [leader, (away + 1) % 3] {
        while nodes[at].status().await.purged_index <= known {
            number += 1;
            let request = SetRequest {
                item: Some(set_item(number, &[b'x'; 1 << 14])),
                ..SetRequest::default()
            };
            set(&nodes[at], &request).await;
        }
    }

    let mut health = HealthClient::new(nodes[away].channel());
    let watching = tokio::spawn(async move {
        loop {
            let watch = health.watch(HealthCheckRequest::default()).await;
            if let Ok(watch) = watch {
                let mut watch = watch.into_inner();
                while let Ok(Some(_)) = watch.message().await {}
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    nodes[away].start();
    wait_until_up(&nodes[away]).await;

    let log = nodes[away].log.clone();
    let received = "restarting to install the received snapshot";
    until(&nodes[leader], |_| log.text().contains(received)).await;
    wait_until_up(&nodes[away]).await;
    put(&nodes[leader], 0).await;
    let size = nodes[leader].status().await.ledger_size;
    until(&nodes[away], |status| status.ledger_size >= size).await;
    let log = log.text();
    let (_, after) = log.split_once(received).unwrap();
    assert!(after.contains("ledger opened"), "{log}");
    assert!(
        !after.contains("rebuilding the state from the first entry"),
        "{log}"
    );
    watching.abort();
    for node in &mut nodes {
        node.stop().await;
    }
}
