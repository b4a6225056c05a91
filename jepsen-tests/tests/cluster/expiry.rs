//! Expiry on three nodes: with one that was away, a restart, a new node, and a name used again.
#![allow(clippy::unwrap_used, reason = "test")]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use candor_client::RangeItem;
use candor_client::internal::RangeReaderExt as _;
use candor_jepsen::expiry::{
    ACTORS, Access, EXPIRING, Expirer, REUSED, RIGHTS, SHARED_OUTPUT, TENANT,
};
use candor_jepsen::harness::{Cluster, Setup};
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{ExpiryRecord, Removal, Stub, Totals, leaf_of};
use candor_ledger::time::Micros;
use candor_proto::audit_v1::audit_service_client::AuditServiceClient;
use candor_proto::audit_v1::{ListRangeRequest, range_item};
use tonic::Request;
use tonic::transport::Channel;
use walkdir::WalkDir;

use super::common::{PROGRAM, follower};

#[tokio::test(flavor = "multi_thread")]
async fn expired_entries_leave_every_node_and_their_names_can_be_used_again() {
    let [author, officer] = ACTORS;
    let setup = Setup::new(PROGRAM)
        .principal(TENANT, author, &RIGHTS)
        .principal(TENANT, officer, &RIGHTS);
    let mut cluster = setup.bootstrap().await.unwrap();
    let mut expirer = Expirer::start(access(&cluster)).await.unwrap();
    let expiring = expirer.write().await.unwrap();
    assert_eq!(expirer.find(REUSED).await.unwrap(), 1);

    let own = ExpiryRecord::Confirmation(1);
    let refusal = expirer.refusal_of(&own).await.unwrap();
    assert!(refusal.contains("another actor must confirm"), "{refusal}");
    let undeclared = ExpiryRecord::Removal(Removal {
        declaration: *expiring.first().unwrap(),
        floor_ms: 0,
        totals: Totals::default(),
    });
    let refusal = expirer.refusal_of(&undeclared).await.unwrap();
    assert!(refusal.contains("it cites no declaration"), "{refusal}");

    // This node stores the entries, and gets no further line of them.
    cluster.settle().await.unwrap();
    let away = follower(&cluster).await;
    cluster.stop(away).await.unwrap();
    let before = cluster.lines(away).unwrap();
    for dir in ["ledger", "state", "values"] {
        assert_ne!(file_with(&cluster, away, dir, EXPIRING), None, "{dir}");
    }

    // The tenant loses the entries at once, whatever the files still hold.
    expirer.expire().await.unwrap();
    assert_eq!(expirer.find(REUSED).await.unwrap(), 0);
    assert_eq!(expirer.find("kept-0").await.unwrap(), 1);
    assert_hidden(&cluster, &expiring).await;

    for node in cluster.running() {
        expirer.wait_until_finished(node).await.unwrap();
    }
    cluster.start(away).await.unwrap();
    expirer.wait_until_finished(away).await.unwrap();

    let leader = cluster.leader().await.unwrap();
    cluster.kill(leader).unwrap();
    cluster.start(leader).await.unwrap();
    let joining = cluster.create_node().unwrap();
    cluster.start(joining).await.unwrap();
    cluster.add(joining).await.unwrap();
    expirer.access = access(&cluster);

    for node in cluster.nodes() {
        expirer.wait_until_finished(node).await.unwrap();
        assert_eq!(file_with(&cluster, node, "", EXPIRING), None);
        assert_replaced(&cluster.lines(node).unwrap(), &before, &expiring);
        if node != joining {
            assert_ne!(file_with(&cluster, node, "values", SHARED_OUTPUT), None);
        }
    }
    assert_hidden(&cluster, &expiring).await;
    assert_stub_only_on_request(&cluster, *expiring.first().unwrap()).await;

    // The workload requires that the case begins anew. All nodes must decide that alike.
    expirer.write().await.unwrap();
    assert_eq!(expirer.find(REUSED).await.unwrap(), 1);
    cluster.settle().await.unwrap();
    cluster.stop_all().await.unwrap();
}

fn access(cluster: &Cluster) -> Access {
    let uri = |node| (node, format!("http://{}", cluster.client_address(node)));
    let uris: BTreeMap<u64, String> = cluster.nodes().map(uri).collect();
    Access {
        nodes: cluster.running(),
        connect: Box::new(move |node| {
            let uri = uris.get(&node).unwrap().clone();
            Ok(Channel::from_shared(uri)?.connect_lazy())
        }),
        tokens: ACTORS.map(|actor| cluster.principal(actor).unwrap().token.clone()),
        now: Box::new(|| {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
            Micros(now.as_micros().try_into().unwrap())
        }),
    }
}

/// Asserts that the tenant gets only the leaves of these entries, and that they verify.
async fn assert_hidden(cluster: &Cluster, expired: &[Seq]) {
    let [author, _] = ACTORS;
    let leader = cluster.leader().await.unwrap();
    let client = cluster
        .client_builder(author, leader)
        .unwrap()
        .build()
        .unwrap();
    let under = client.checkpoint(None).await.unwrap();
    for seq in expired {
        let error = client.entry(*seq).await.unwrap_err().to_string();
        assert!(error.contains("has expired"), "{error}");

        let mut range = client.range(*seq, *seq, under.clone()).unwrap();
        let page = range.page().await.unwrap().unwrap();
        assert!(
            matches!(page.as_slice(), [RangeItem::Hidden(_)]),
            "{page:?}"
        );
    }
}

/// Asserts that a reader of all tenants gets a stub, unless its client is too old to ask for it.
async fn assert_stub_only_on_request(cluster: &Cluster, expired: Seq) {
    let client = cluster.client("operator").unwrap();
    let error = client.entry(expired).await.unwrap_err().to_string();
    assert!(error.contains("has expired"), "{error}");

    let under = client.checkpoint(None).await.unwrap();
    let mut request = Request::new(ListRangeRequest {
        start: expired.0,
        end: expired.0 + 1,
        size: under.size().0,
        page_size: 0,
    });
    let mut range = client.range(expired, expired, under).unwrap();
    range.page().await.unwrap();
    let leaf = range.stub(expired).unwrap().leaf;

    let token = format!("Bearer {}", cluster.principal("operator").unwrap().token);
    let headers = request.metadata_mut();
    headers.insert("authorization", token.parse().unwrap());
    request.set_timeout(Duration::from_secs(10));

    let leader = cluster.leader().await.unwrap();
    let mut released = AuditServiceClient::new((access(cluster).connect)(leader).unwrap());
    let mut page = released.list_range(request).await.unwrap().into_inner();
    let hidden = range_item::Item::LeafHash(leaf.0.to_vec().into());
    assert_eq!(page.items.pop().unwrap().item, Some(hidden));
}

/// Asserts that exactly the expired lines are stubs, and that no leaf has changed.
fn assert_replaced(lines: &[Vec<u8>], before: &[Vec<u8>], expired: &[Seq]) {
    assert!(lines.len() > before.len());
    for (line, earlier) in lines.iter().zip(before) {
        assert_eq!(leaf_of(line), leaf_of(earlier));
    }

    let numbered = (0..).map(Seq).zip(lines);
    let stubs = numbered.filter(|(_, line)| Stub::parse(line).is_some());
    assert_eq!(stubs.map(|(seq, _)| seq).collect::<Vec<_>>(), expired);
}

/// Returns a file under a node's directory that has this text, if there is one.
fn file_with(cluster: &Cluster, node: u64, dir: &str, text: &str) -> Option<PathBuf> {
    // A running node may delete a file meanwhile.
    let entries = WalkDir::new(cluster.folder(node).join(dir)).into_iter();
    let mut paths = entries.flatten().map(walkdir::DirEntry::into_path);
    paths.find(|path| {
        let bytes = std::fs::read(path).unwrap_or_default();
        memchr::memmem::find(&bytes, text.as_bytes()).is_some()
    })
}
