//! Membership changes: a node joins, votes and cosigns; a removed node is refused; and a node that
//! lost its data cannot return under its old ID.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::path::PathBuf;
use std::time::Duration;

use candor_client::operator::messages::GetStatusResponse;
use candor_client::{Client, EndpointPenalty, SetOptions, WaitFor};
use candor_jepsen::harness::{Cluster, WAIT_TIMEOUT, directories};
use candor_jepsen::workload::TTL;
use candor_ledger::entry::{Body, MemberChange};
use candor_ledger::policy::Policy;
use candor_ledger::verify::Outcome;

use super::common::{fields, follower, get, new_cluster, patient_client, set, set_all};
use super::range::{replay, source};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_votes_and_cosigns_and_a_removed_one_no_longer_counts() {
    let mut cluster = new_cluster().await;
    let client = patient_client(&cluster, 1);
    set_all(&client, 0..5).await;

    let joined = cluster.create_node().unwrap();
    cluster.start(joined).await.unwrap();
    cluster.add(joined).await.unwrap();
    set(&client, 10).await;
    cluster.settle().await.unwrap();
    cluster.compare_ledgers().unwrap();

    // With one of the first three down, a majority of four needs the new node.
    let leader = cluster.leader().await.unwrap();
    let mut first = (1..=3).filter(|node| *node != leader);
    let down = first.next().unwrap();
    let leaving = first.next().unwrap();
    let policy = cluster.operator(leader).unwrap().policy().await.unwrap();
    assert!(policy.contains("group nodes 3 node-1 node-2 node-3 node-4"));
    cluster.kill(down).unwrap();
    set(&client, 11).await;

    let of_four = with_policy(&cluster, &policy);
    let without_one: Vec<u64> = (1..=4).filter(|node| *node != down).collect();
    assert_eq!(vouched(&of_four).await, without_one);
    cluster.start(down).await.unwrap();

    // Remove one node. The ledger records it, and the majority is out of three again.
    let operator = cluster.operator(cluster.leader().await.unwrap()).unwrap();
    let removed = operator.remove_node(leaving).await.unwrap();
    let left: Vec<u64> = (1..=4).filter(|node| *node != leaving).collect();
    assert_eq!(removed.voters, left);

    // A client that pinned the first three would trust only two of the members, so it needs the new
    // policy.
    let policy = operator.policy().await.unwrap();
    assert!(policy.contains("group nodes 2 ") && !policy.contains(&format!("node-{leaving} ")));
    let of_three = with_policy(&cluster, &policy);
    for number in 20..25 {
        set(&of_three, number).await;
        assert!(!vouched(&of_three).await.contains(&leaving));
    }

    let again = cluster.add(leaving).await.unwrap_err().to_string();
    assert!(again.contains("MEMBERSHIP_REFUSED"), "{again}");
    // Requests that the removed node forwards are refused.
    let service = cluster.principal("service-a").unwrap();
    let through = Client::builder()
        .tenant(&service.tenant)
        .token(&service.token)
        .policy(&policy)
        .endpoint(format!("http://{}", cluster.client_address(leaving)))
        .timeout(Duration::from_secs(5))
        .build()
        .unwrap();
    let refused = through.set_attested(&fields(30), "x", TTL).await;
    let refused = refused.unwrap_err().to_string();
    assert!(
        refused.contains("was removed from this cluster"),
        "{refused}"
    );
    knows_no_leader(&cluster, leaving).await;

    cluster.stop(leaving).await.unwrap();
    cluster.settle().await.unwrap();
    let ledgers: Vec<PathBuf> = left
        .iter()
        .map(|node| cluster.folder(*node).join("ledger"))
        .collect();
    directories::compare(&ledgers).unwrap();
    let changes: Vec<_> = cluster
        .entries(joined)
        .unwrap()
        .into_iter()
        .filter_map(|entry| match entry.body {
            Body::Member(change) => Some(change),
            _ => None,
        })
        .collect();
    assert!(
        matches!(&changes[..], [MemberChange::Join(new), MemberChange::Leave(old)]
            if new.node.0 == joined && old.0 == leaving),
        "{changes:?}"
    );
    cluster.stop_all().await.unwrap();
}

/// The node considers itself a voter until a peer tells it otherwise, and would campaign forever.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_removed_while_down_reports_it_and_does_not_campaign() {
    let mut cluster = new_cluster().await;
    let gone = follower(&cluster).await;
    cluster.stop(gone).await.unwrap();
    let leader = cluster.operator(cluster.leader().await.unwrap()).unwrap();
    leader.remove_node(gone).await.unwrap();
    cluster.start(gone).await.unwrap();
    let logs_removal = async {
        while !cluster.log_text(gone).contains("was removed") {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, logs_removal)
        .await
        .unwrap();

    let lines = || cluster.log_text(gone).lines().count();
    let before = lines();
    // Longer than any election timeout.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let log = cluster.log_text(gone);
    assert!(lines() < before + 5, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_and_auditors_who_know_only_the_first_members_follow_to_the_last() {
    let mut cluster = new_cluster().await;
    let initial = Policy::parse(cluster.policy()).unwrap();
    let replaced: Vec<(u64, u64)> = (1..=3)
        .map(|old| (old, cluster.create_node().unwrap()))
        .collect();
    let remembered = cluster.root().join("checkpoint.note");
    let remembering = |cluster: &Cluster| {
        let builder = cluster.client_builder("service-a", 1).unwrap();
        let builder = builder.checkpoint_file(&remembered).timeout(WAIT_TIMEOUT);
        builder.build().unwrap()
    };
    let client = remembering(&cluster);
    set(&client, 0).await;
    client.flush().unwrap();

    let early = cluster.root().join("early.note");
    std::fs::copy(&remembered, &early).unwrap();
    let (stop, mut stopped) = tokio::sync::oneshot::channel::<()>();
    let load = tokio::spawn(async move {
        let mut number = 1;
        while stopped.try_recv().is_err() {
            set(&client, number).await;
            number += 1;
        }
        (client, number)
    });
    for (old, new) in &replaced {
        cluster.start(*new).await.unwrap();
        cluster.add(*new).await.unwrap();
        cluster.remove(*old, *new).await.unwrap();
        cluster.stop(*old).await.unwrap();
    }

    stop.send(()).unwrap();
    let (client, number) = load.await.unwrap();
    set(&client, number).await;
    let last: Vec<u64> = replaced.iter().map(|(_, new)| *new).collect();

    // The client updates only as far as needed, and two of its members may still be enough.
    let followed = client.current_policy();
    assert!(nodes(&followed).iter().any(|node| last.contains(node)));
    assert_eq!(client.policy(), &initial);

    // A member that was just removed may still respond, but cannot prove who succeeded it.
    let removed = |endpoint: &str| {
        let mut old = replaced.iter().map(|(old, _)| cluster.client_address(*old));
        old.any(|address| endpoint.ends_with(address))
    };
    let blamed = client.endpoint_penalties();
    let only_removed = |item: &EndpointPenalty| item.endpoint.as_deref().is_some_and(removed);
    assert!(blamed.iter().all(only_removed), "{blamed:?}");
    drop(client);

    // A restarted client needs no update, and a client without saved state starts from the first
    // members.
    assert_eq!(remembering(&cluster).current_policy(), followed);
    get(&patient_client(&cluster, 1), number).await;
    let leader = cluster.operator(cluster.leader().await.unwrap()).unwrap();
    let present = leader.policy_from(&initial).await.unwrap().unwrap();
    assert_eq!(nodes(&present), last);

    // With the current policy, a saved checkpoint from the first members is still accepted.
    let builder = cluster.client_builder("service-a", 1).unwrap();
    let builder = builder.policy(present.to_text()).checkpoint_file(&early);
    get(&builder.timeout(WAIT_TIMEOUT).build().unwrap(), number).await;
    let (outcome, _) = replay(&source(&cluster, last[0], "operator"), &initial).await;
    assert_eq!(outcome, Outcome::Proved);

    // With the keys rotated among the members, no trusted key has signed the change.
    let mut others = initial.members().unwrap();
    let first = others[0].key;
    others[0].key = others[1].key;
    others[1].key = others[2].key;
    others[2].key = first;
    let stranger = initial.with_members(&others).unwrap();
    assert_eq!(leader.policy_from(&stranger).await.unwrap(), None);
}

fn nodes(policy: &Policy) -> Vec<u64> {
    let members = policy.members().unwrap();
    members.iter().map(|member| member.node.0).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seal_that_waits_for_members_who_are_gone_comes_when_they_are_removed() {
    let mut cluster = new_cluster().await;
    // Add two learners: cosigning then needs three of five members, but Raft only two of three
    // voters.
    let mut gone = Vec::new();
    for _ in 0..2 {
        let guest = cluster.create_node().unwrap();
        cluster.start(guest).await.unwrap();
        cluster.add_learner(guest).await.unwrap();
        gone.push(guest);
    }

    let leader = cluster.leader().await.unwrap();
    let down = (1..=3).find(|node| *node != leader).unwrap();
    for node in gone.iter().copied().chain([down]) {
        cluster.kill(node).unwrap();
    }

    let committed = SetOptions {
        wait_for: Some(WaitFor::Committed),
        ..SetOptions::default()
    };
    let client = patient_client(&cluster, 1);
    let set = client.set(&fields(0), "an output", TTL, committed).await;
    let seq = set.unwrap().recorded.seq().0;

    // Wait long enough for the leader to have tried all of them.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let sealed = async || cluster.status(leader).await.unwrap().sealed_size;
    assert!(
        sealed().await <= seq,
        "two of five members sealed a checkpoint"
    );

    let operator = cluster.operator(leader).unwrap();
    for guest in gone {
        operator.remove_node(guest).await.unwrap();
    }
    let until = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while sealed().await <= seq {
        let in_time = tokio::time::Instant::now() < until;
        assert!(in_time, "two of three members did not seal");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn a_wiped_cloned_or_rolled_back_node_is_refused_under_its_old_id() {
    let mut cluster = new_cluster().await;
    let client = patient_client(&cluster, 1);
    set(&client, 0).await;
    let victim = follower(&cluster).await;
    let folder = cluster.folder(victim);
    let copy = |name: &str| cluster.root().join(name);
    let old = copy("old");
    let honest = copy("honest");
    let wiped = copy("wiped");
    cluster.stop(victim).await.unwrap();
    directories::copy(&folder, &old).unwrap();
    cluster.start(victim).await.unwrap();
    set_all(&client, 1..5).await;
    cluster.settle().await.unwrap();

    // A member that has not met the original since that start would accept the copy.
    wait_until_it_has_met_both_peers(&cluster, victim).await;

    // Run a copy from before the last start beside the original. The original stays a member.
    let clone = cluster.create_node().unwrap();
    let config = cluster.root().join(format!("node-{clone}.toml"));
    let text = std::fs::read_to_string(&config).unwrap();
    let text = text.replace(&format!("id = {clone}\n"), &format!("id = {victim}\n"));
    std::fs::write(&config, text).unwrap();
    directories::replace(&cluster.folder(clone), &old).unwrap();
    cluster.start(clone).await.unwrap();
    refused(&cluster, "its folder is a copy").await;
    set(&client, 10).await;
    assert_no_part(&cluster, clone).await;
    assert_eq!(cluster.status(victim).await.unwrap().trouble, [""; 0]);
    cluster.kill(clone).unwrap();

    // A rolled-back directory is refused and counts for no quorum. The current one is accepted.
    cluster.stop(victim).await.unwrap();
    directories::copy(&folder, &honest).unwrap();
    directories::replace(&folder, &old).unwrap();
    cluster.start(victim).await.unwrap();
    set(&client, 11).await;
    assert_no_part(&cluster, victim).await;

    let mut others = (1..=3).filter(|node| *node != victim);
    let one = others.next().unwrap();
    let other = others.next().unwrap();
    cluster.kill(one).unwrap();
    let minority = cluster
        .client_builder("service-a", other)
        .unwrap()
        .timeout(Duration::from_secs(6))
        .build()
        .unwrap();
    let lost = minority.set_attested(&fields(12), "x", TTL).await;
    assert!(
        lost.is_err(),
        "two nodes, one of them rolled back, must not form a majority"
    );
    cluster.start(one).await.unwrap();
    cluster.kill(victim).unwrap();
    directories::replace(&folder, &honest).unwrap();
    cluster.start(victim).await.unwrap();
    set(&client, 13).await;

    // A wiped node is a different node, even with the genesis body stored again.
    cluster.kill(victim).unwrap();
    std::fs::create_dir(&wiped).unwrap();
    directories::copy(&folder.join("keys"), &wiped.join("keys")).unwrap();
    directories::replace(&folder, &wiped).unwrap();
    cluster.start(victim).await.unwrap();
    let leader = cluster.operator(cluster.leader().await.unwrap()).unwrap();
    let genesis = leader.identity().await.unwrap().genesis.to_vec();
    let itself = cluster.operator(victim).unwrap();
    itself.prepare_genesis(genesis).await.unwrap();
    refused(&cluster, "its data directory was wiped or replaced").await;
    set(&client, 14).await;
    assert_no_part(&cluster, victim).await;

    cluster.kill(victim).unwrap();
    directories::replace(&folder, &honest).unwrap();
    cluster.start(victim).await.unwrap();
    set(&client, 15).await;
}

/// Asserts that the node knows no leader and that its ledger lags.
async fn assert_no_part(cluster: &Cluster, node: u64) {
    knows_no_leader(cluster, node).await;
    let leader = cluster.leader().await.unwrap();
    let ahead = cluster.status(leader).await.unwrap();
    let status = cluster.status(node).await.unwrap();
    assert!(status.ledger_size < ahead.ledger_size);
}

/// Waits until the node knows no leader and raises an alarm.
async fn knows_no_leader(cluster: &Cluster, node: u64) {
    let poll = async {
        loop {
            let status = cluster.status(node).await.unwrap();
            if status.leader_id.is_none() && !status.trouble.is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let result = tokio::time::timeout(WAIT_TIMEOUT, poll).await;
    result.unwrap_or_else(|_| panic!("node {node} still believes in a leader"));
}

/// Waits until some member logs this reason for refusing a peer.
async fn refused(cluster: &Cluster, reason: &str) {
    let poll = async {
        while !(1..=3).any(|node| cluster.log_text(node).contains(reason)) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let result = tokio::time::timeout(WAIT_TIMEOUT, poll).await;
    result.unwrap_or_else(|_| panic!("no node logged `{reason}`"));
}

fn with_policy(cluster: &Cluster, policy: &str) -> Client {
    let builder = cluster.client_builder("service-a", 1).unwrap();
    builder
        .policy(policy)
        .timeout(WAIT_TIMEOUT)
        .build()
        .unwrap()
}

async fn vouched(client: &Client) -> Vec<u64> {
    let newest = client.checkpoint(None).await.unwrap();
    newest.vouched().iter().map(|node| node.0).collect()
}

async fn wait_until_it_has_met_both_peers(cluster: &Cluster, node: u64) {
    let peers_met = |status: &GetStatusResponse| {
        status
            .members
            .iter()
            .filter(|member| member.clock_offset_ms.is_some())
            .count()
    };
    let has_met_both = async {
        while peers_met(&cluster.status(node).await.unwrap()) < 2 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, has_met_both)
        .await
        .unwrap();
}
