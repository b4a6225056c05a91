//! Retried sets and reused request IDs.

use std::time::Duration;

use candor_jepsen::harness::WAIT_TIMEOUT;
use candor_jepsen::harness::directories::{self, flip_bit};
use candor_jepsen::workload::seed;
use candor_ledger::entry::{Entry, Op};
use candor_proto::cache_v1::{SetResult, set_result::Outcome};
use candor_proto::{Effect, ErrorCode};
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::super::common::{new_cluster, new_cluster_with};
use super::raw::{Raw, code, new_id};

/// INV-7: the entry is appended before its proof is built. If the proof hits a corrupted file, the
/// error code must not claim that nothing happened.
#[tokio::test(flavor = "multi_thread")]
async fn a_set_whose_proof_cannot_be_read_is_not_reported_as_having_no_effect() {
    // Seal rarely, so that the first checkpoint stays the latest until the response arrives.
    let seldom = "\n[verifier]\nheal = false\n[sealing]\ninterval_ms = 10000\n";
    let cluster = new_cluster_with(seldom).await;
    let leader = cluster.leader().await.unwrap();
    let to_leader = Raw::new(&cluster, "service-a", leader);
    let notes = cluster.folder(leader).join("ledger/checkpoints");
    let note = directories::list_files(&notes)
        .unwrap()
        .pop_first()
        .unwrap();
    flip_bit(&notes.join(&note), 100).unwrap();

    let id = new_id();
    let name = "after the commit";
    let first = to_leader.set(&id, name, "output").await;
    let refused = code(&first.unwrap_err());
    let refused = ErrorCode::parse(&refused).unwrap();
    assert_eq!(refused, ErrorCode::StorageDamaged);
    assert_eq!(refused.effect(), Effect::Unknown);

    let survivor = Raw::new(&cluster, "service-a", leader % 3 + 1);
    let again = set_with_retries(&survivor, &id, name, "output").await;
    assert!(
        replayed(&again.unwrap()),
        "the failed attempt must have appended its entry"
    );
}

/// INV-7: the first attempt is acknowledged, or its response is lost with the leader. The retry
/// goes to another leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_set_retried_across_a_leader_change_happens_once_and_its_id_serves_nothing_else() {
    let mut rng = Rng::seed_from_u64(seed());
    let mut cluster = new_cluster().await;
    let mut retried = Vec::new();
    let mut lost = 0;
    for round in 0..6 {
        let id = new_id();
        let name = format!("round {round}");
        let leader = cluster.leader().await.unwrap();
        let to_leader = Raw::new(&cluster, "service-a", leader);
        let first = if round == 0 {
            // The response arrives before the leader is killed.
            let first = to_leader.set(&id, &name, "output").await;
            cluster.kill(leader).unwrap();
            first
        } else {
            // The leader is killed while the request is in flight.
            let try_one = to_leader.clone();
            let its_id = id.clone();
            let its_name = name.clone();
            let first =
                tokio::spawn(async move { try_one.set(&its_id, &its_name, "output").await });
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..25))).await;
            cluster.kill(leader).unwrap();
            first.await.unwrap()
        };
        let survivor = Raw::new(&cluster, "service-a", leader % 3 + 1);
        let second = set_with_retries(&survivor, &id, &name, "output")
            .await
            .unwrap();
        let seq = written(&second);
        match first {
            Ok(first) => assert_eq!((seq, replayed(&second)), (written(&first), true)),
            Err(_) => lost += 1,
        }

        let third = set_with_retries(&survivor, &id, &name, "output")
            .await
            .unwrap();
        assert_eq!((written(&third), replayed(&third)), (seq, true));

        // This actor cannot use the ID for any other request.
        let refused = set_with_retries(&survivor, &id, &name, "other output").await;
        assert_is_reused(&refused.unwrap_err());
        let refused = set_with_retries(&survivor, &id, "another computation", "output").await;
        assert_is_reused(&refused.unwrap_err());
        retried.push((id, seq));
        cluster.start(leader).await.unwrap();
    }

    // Deduplication survives a restart of all nodes, because it is derived from the ledger.
    cluster.kill_all().unwrap();
    cluster.start_all().await.unwrap();
    let client = Raw::new(&cluster, "service-a", 1);
    let (id, seq) = &retried[0];
    let again = set_with_retries(&client, id, "round 0", "output")
        .await
        .unwrap();
    assert_eq!((written(&again), replayed(&again)), (*seq, true));

    cluster.settle().await.unwrap();
    cluster.compare_ledgers().unwrap();
    let entries = cluster.entries(2).unwrap();
    for (id, seq) in &retried {
        let of_id: Vec<_> = entries.iter().filter(|entry| has_id(entry, id)).collect();
        let recorded: Vec<_> = of_id
            .iter()
            .map(|entry| (entry.op(), entry.seq.0))
            .collect();
        assert_eq!(recorded, [(Op::CacheWrite, *seq)], "{id}");
    }

    println!(
        "{} sets retried on another leader, {lost} of them without a first response: {} \
             entries",
        retried.len(),
        retried.len()
    );
}

/// A request that changes nothing triggers no seal, so a settled ledger stays as it is.
#[tokio::test(flavor = "multi_thread")]
async fn a_retried_set_triggers_no_seal() {
    const INTERVAL: Duration = Duration::from_secs(2);
    let sealing = format!("\n[sealing]\ninterval_ms = {}\n", INTERVAL.as_millis());
    let cluster = new_cluster_with(&sealing).await;
    let leader = cluster.leader().await.unwrap();
    let to_leader = Raw::new(&cluster, "service-a", leader);

    let id = new_id();
    let name = "once";
    set_with_retries(&to_leader, &id, name, "output")
        .await
        .unwrap();

    // Wait until everything is sealed, so that the retry comes early in the next interval.
    cluster.settle().await.unwrap();
    let again = set_with_retries(&to_leader, &id, name, "output").await;
    assert!(replayed(&again.unwrap()));
    cluster.settle().await.unwrap();
    let settled = cluster.entries(leader).unwrap().len();
    tokio::time::sleep(INTERVAL + Duration::from_millis(500)).await;
    assert_eq!(cluster.entries(leader).unwrap().len(), settled);
}

/// Retries a set through elections and lost connections. Returns any other error.
async fn set_with_retries(
    client: &Raw,
    id: &str,
    name: &str,
    output: &str,
) -> Result<SetResult, Status> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match client.set(id, name, output).await {
            Err(status)
                if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
                    && Instant::now() < deadline =>
            {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            response => return response,
        }
    }
}

fn written(result: &SetResult) -> u64 {
    assert!(
        matches!(result.outcome, Some(Outcome::Written(_))),
        "{result:?}"
    );
    result.recorded.as_ref().unwrap().seq
}

fn replayed(result: &SetResult) -> bool {
    result.recorded.as_ref().unwrap().replayed
}

fn assert_is_reused(status: &Status) {
    assert_eq!(code(status), "REQUEST_ID_REUSED");
    assert_eq!(status.code(), Code::AlreadyExists);
}

fn has_id(entry: &Entry, id: &str) -> bool {
    entry
        .request_id
        .is_some_and(|other_id| other_id.to_string() == id)
}
