//! Results that must not be served: invalidated ones, conflicting outputs and unsealed writes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use candor_client::{
    CacheMiss, ChangeOptions, Client, Error, GetOptions, Lookup, SetOptions, WaitFor,
};
use candor_jepsen::harness::Cluster;
use candor_jepsen::workload::{TTL, fields};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry, MissReason, Op, Subject};
use candor_ledger::ids::Seq;
use candor_proto::cache_v1::{self as wire, get_result::Outcome};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::super::common::{new_cluster, new_cluster_with};
use super::raw::{Raw, fingerprint, new_id};

const REPLAYS: usize = 1_000;
const IN_FLIGHT: usize = 64;

/// INV-6: an invalidated result is not served, and each miss is an entry with the reason. Replaying
/// a get's ID does not disclose the value again.
#[tokio::test(flavor = "multi_thread")]
async fn invalidated_results_are_never_served_and_every_attempt_is_recorded() {
    let cluster = new_cluster().await;
    let client = cluster.client("service-a").unwrap();
    let options = ChangeOptions::default();
    for name in ["old", "new", "wrong"] {
        client.set_attested(&fields(name), name, TTL).await.unwrap();
    }

    let short = Duration::from_millis(500);
    client
        .set_attested(&fields("short"), "short", short)
        .await
        .unwrap();

    // While the result is ACTIVE, this ID gets the value.
    let id = new_id();
    let first = Raw::new(&cluster, "service-a", 1).get(&id, "wrong").await;
    assert!(matches!(first.unwrap().outcome, Some(Outcome::Hit(_))));

    let old = fingerprint("old");
    let new = fingerprint("new");
    let wrong = fingerprint("wrong");
    client
        .supersede(old, new, "a better prompt", options)
        .await
        .unwrap();
    let hash = sha3_256(b"wrong");
    client
        .revoke(wrong, hash, "it was wrong", options)
        .await
        .unwrap();
    tokio::time::sleep(short).await;

    let missed = [
        (
            missed(&client, "old").await,
            MissReason::Superseded(Subject::Fingerprint(new)),
        ),
        (missed(&client, "wrong").await, MissReason::Revoked),
        (missed(&client, "short").await, MissReason::Expired),
        (missed(&client, "never set").await, MissReason::Absent),
    ];

    let conflict = client
        .set(&fields("new"), "other bytes", TTL, SetOptions::default())
        .await;
    let Err(Error::Conflict {
        seq: conflict,
        held,
        offered,
    }) = conflict
    else {
        panic!("a conflicting output was accepted: {conflict:?}");
    };

    assert_ne!(held, offered);
    let stored: Option<String> = client.get_verified(&fields("new")).await.unwrap();
    assert_eq!(stored.as_deref(), Some("new"));

    let started = Instant::now();
    replay(&cluster, &id).await;
    let took = started.elapsed();

    cluster.settle().await.unwrap();
    cluster.compare_ledgers().unwrap();
    let entries = cluster.entries(3).unwrap();
    for (missed, reason) in missed {
        assert_eq!(missed.reason, reason);
        let Body::ReadMiss(body) = &at(&entries, missed.seq).body else {
            panic!("entry {} is not a miss", missed.seq);
        };
        assert_eq!(body.reason, reason);
    }

    let Body::WriteConflict(body) = &at(&entries, conflict).body else {
        panic!("entry {conflict} is not a conflict");
    };
    assert_eq!(
        (body.held, body.offered),
        (sha3_256(b"new"), sha3_256(b"other bytes"))
    );

    let (served, refused) = gets_under(&entries, &id);
    assert_eq!(served, 1, "the one get before the revocation");
    println!(
        "a revoked result was requested {REPLAYS} times with an old ID in {took:.1?}: \
             {refused} entries, no value"
    );
    assert_eq!(refused, REPLAYS);
}

/// INV-6, INV-9: a value is not returned until a checkpoint covers its write. The get waits for the
/// seal or reports that it timed out, and appends an entry either way.
#[tokio::test(flavor = "multi_thread")]
async fn a_get_of_an_unsealed_write_waits_for_the_seal_or_reports_a_timeout() {
    let cluster = new_cluster_with("[sealing]\ninterval_ms = 15000\n").await;
    let client = cluster.client("service-a").unwrap();
    // Force a seal, so that the next one is a full interval away.
    client
        .set_attested(&fields("first"), "first", TTL)
        .await
        .unwrap();
    let options = SetOptions {
        wait_for: Some(WaitFor::Committed),
        ..SetOptions::default()
    };
    let name = "unsealed";
    let set = client.set(&fields(name), name, TTL, options).await.unwrap();
    assert_eq!(set.recorded.sealed, None, "sealed too soon for this test");

    let write_seq = set.recorded.seq();

    // Neither the leader nor a follower, which forwards the request, returns the value.
    let leader = cluster.leader().await.unwrap();
    let get_from = |node| get_with_short_timeout(&cluster, node, name, write_seq);
    tokio::join!(get_from(leader), get_from(leader % 3 + 1));

    let long_timeout = GetOptions {
        timeout: Some(Duration::from_secs(50)),
        ..GetOptions::default()
    };
    let started = Instant::now();
    let Lookup::Hit(verified) = client.get(&fields(name), long_timeout).await.unwrap() else {
        panic!("the write was lost");
    };

    assert_eq!(&verified.value()[..], name.as_bytes());
    assert!(verified.provenance().as_of.size.covers(write_seq));
    println!("waited {:.1?} for the seal", started.elapsed());

    cluster.settle().await.unwrap();
    let entries = cluster.entries(1).unwrap();
    let reads = entries
        .iter()
        .filter(|entry| entry.op() == Op::CacheReadHit);
    let ids: BTreeSet<_> = reads.map(|entry| entry.request_id).collect();
    assert_eq!(
        ids.len(),
        5,
        "two short gets at each of two nodes, and one long get"
    );
}

/// Sends two gets with a short timeout. On a busy machine, one of them may time out entirely.
async fn get_with_short_timeout(cluster: &Cluster, node: u64, name: &str, write: Seq) {
    let client = cluster.client_builder("service-a", node).unwrap();
    let client = client.build().unwrap();
    let options = GetOptions {
        timeout: Some(Duration::from_millis(2_500)),
        ..GetOptions::default()
    };
    let mut errors = Vec::new();
    for _ in 0..2 {
        match client.get(&fields(name), options).await {
            Err(error) => errors.push(error),
            Ok(response) => panic!("a get of an unsealed write returned {response:?}"),
        }
    }

    let is_withheld =
        |error: &Error| matches!(error, Error::Withheld { write_seq } if *write_seq == write);
    assert!(
        errors.iter().any(is_withheld),
        "node {node} did not report `Withheld`: {errors:?}"
    );
}

async fn missed(client: &Client, name: &str) -> CacheMiss {
    match client.get(&fields(name), GetOptions::default()).await {
        Ok(Lookup::Miss(missed)) => *missed,
        other => panic!("`{name}` returned {other:?}"),
    }
}

/// Replays one get with the same ID on all nodes, and asserts that no response has a value.
async fn replay(cluster: &Cluster, id: &str) {
    let nodes = [1, 2, 3].map(|node| Raw::new(cluster, "service-a", node));
    let in_flight = Arc::new(Semaphore::new(IN_FLIGHT));
    let mut gets = JoinSet::new();
    for number in 0..REPLAYS {
        let permit = Arc::clone(&in_flight).acquire_owned().await.unwrap();
        let node = nodes[number % 3].clone();
        let id = id.to_owned();
        gets.spawn(async move {
            let result = node.get(&id, "wrong").await.unwrap();
            drop(permit);
            let Some(Outcome::Miss(miss)) = result.outcome else {
                panic!("unexpected response {result:?}");
            };
            assert_eq!(miss.reason(), wire::MissReason::Revoked);
            result.recorded.unwrap().seq
        });
    }

    let mut seqs = BTreeSet::new();
    while let Some(seq) = gets.join_next().await {
        assert!(seqs.insert(seq.unwrap()), "two responses share an entry");
    }
}

/// Counts the hits and revoked misses with this ID, and asserts that there are no other entries.
fn gets_under(entries: &[Entry], id: &str) -> (usize, usize) {
    let has_id = |entry: &&Entry| {
        entry
            .request_id
            .is_some_and(|other_id| other_id.to_string() == id)
    };
    let is_hit = |entry: &&Entry| entry.op() == Op::CacheReadHit;
    let (served, refused): (Vec<_>, Vec<_>) = entries.iter().filter(has_id).partition(is_hit);
    for entry in &refused {
        let Body::ReadMiss(miss) = &entry.body else {
            panic!("a get left {entry:?}");
        };
        assert_eq!(miss.reason, MissReason::Revoked);
    }
    (served.len(), refused.len())
}

fn at(entries: &[Entry], seq: Seq) -> &Entry {
    &entries[usize::try_from(seq.0).unwrap()]
}
