//! The client accepts only one history: it detects rollbacks, forks and contradictory statements.

use std::path::Path;

use candor_client::{Client, Error, ErrorCode, Misbehaviour, Unproven, VerifiedCheckpoint};
use candor_ledger::ids::Seq;
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use tonic::Status;

use crate::{HOUR, assert_code, fields, keys, with_paris};
use candor_test_support::mock::{self, Keys, MockCluster, ORIGIN, Shared, lock};

/// Creates a client that gives up quickly.
fn client_in(cluster: &Shared, endpoints: &[String], dir: &Path) -> Client {
    let builder = mock::builder(&[cluster], endpoints).retries_max(3);
    builder
        .checkpoint_file(dir.join("checkpoint.note"))
        .build()
        .unwrap()
}

#[tokio::test]
async fn a_lagging_node_is_skipped_and_is_stale_if_it_is_the_only_one() {
    let (cluster, client) = with_paris().await;
    let request = fields("Capital of France?");
    let old = lock(&cluster).fork().shared();
    let behind = mock::serve(&old).await;
    client
        .set_attested(&fields("more"), "more", HOUR)
        .await
        .unwrap();

    let newest = client.checkpoint(None).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    drop(store_checkpoint(
        &cluster,
        dir.path(),
        &newest.note().encode(),
    ));

    // As the only endpoint it is stale: nothing is accepted from it, but the log is still trusted.
    let client = client_in(&cluster, std::slice::from_ref(&behind), dir.path());
    let error = assert_code(client.checkpoint(None).await, "STALE");
    assert!(
        matches!(error, Error::Stale { seen, .. } if seen < newest.size()),
        "{error}"
    );

    // A consistency proof that it adds must be valid, because a false one is no accident.
    lock(&old).lie_checkpoint = Some(Box::new(|_, checkpoint| {
        checkpoint.consistency = vec![vec![0; 32].into()];
    }));
    let client = client_in(&cluster, std::slice::from_ref(&behind), dir.path());
    assert_code(client.checkpoint(None).await, "UNPROVEN");

    // Next to an up-to-date node it does no harm.
    let endpoints = [behind, mock::serve(&cluster).await];
    let client = client_in(&cluster, &endpoints, dir.path());
    let value: Option<String> = client.get_verified(&request).await.unwrap();
    assert_eq!(value.as_deref(), Some("Paris"));
}

#[tokio::test]
async fn membership_changes_come_from_a_node_that_has_reached_the_checkpoint() {
    let (cluster, writer) = with_paris().await;
    let old = lock(&cluster).fork().shared();
    let add = async |text| writer.set_attested(&fields(text), text, HOUR).await;
    add("more").await.unwrap();
    let checkpoint = writer.checkpoint(None).await.unwrap();

    // The reader has not seen the writer's checkpoint, as in the gateway.
    let read_from = async |endpoints: &[String]| {
        let dir = tempfile::tempdir().unwrap();
        let reader = client_in(&cluster, endpoints, dir.path());
        reader.membership_changes(&checkpoint).await
    };

    let endpoints = [mock::serve(&old).await, mock::serve(&cluster).await];
    read_from(&endpoints).await.unwrap();
    assert_code(read_from(&endpoints[..1]).await, "STALE");

    // A long report can outlast its checkpoint, which the nodes then prune.
    add("later").await.unwrap();
    lock(&cluster).notes.remove(&checkpoint.size().0);
    read_from(&endpoints[1..]).await.unwrap();
}

/// Writes this note to a client's checkpoint file.
fn store_checkpoint(cluster: &Shared, dir: &Path, note: &str) -> Policy {
    std::fs::write(dir.join("checkpoint.note"), note).unwrap();
    lock(cluster).keys.policy()
}

#[tokio::test]
async fn the_stored_checkpoint_survives_restarts_and_never_moves_back() {
    let (cluster, client) = with_paris().await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("checkpoint.note");
    let honest = mock::serve(&cluster).await;
    let rolled_back = lock(&cluster).fork().shared();
    let rolled_back = mock::serve(&rolled_back).await;
    client
        .set_attested(&fields("more"), "more", HOUR)
        .await
        .unwrap();

    let request = fields("Capital of France?");
    let size = {
        let client = client_in(&cluster, &[honest], dir.path());
        let verified: candor_client::Verified =
            client.get_verified(&request).await.unwrap().unwrap();
        client.flush().unwrap();
        verified.provenance().as_of.size
    };
    let remembered = std::fs::read(&file).unwrap();
    assert!(
        Note::parse(&remembered)
            .unwrap()
            .text
            .contains(&format!("\n{size}\n"))
    );
    {
        // Its history diverges before the stored checkpoint, which makes it a fork.
        let client = client_in(&cluster, &[rolled_back], dir.path());
        let refused = client.get_verified::<String>(&request).await.unwrap_err();
        assert!(
            matches!(refused.code(), "STALE" | "UNPROVEN" | "MISBEHAVIOUR"),
            "{refused}"
        );
    }

    assert_eq!(std::fs::read(&file).unwrap(), remembered);
    std::fs::write(&file, &remembered[..remembered.len() - 9]).unwrap();
    let endpoint = ["http://127.0.0.1:1".to_owned()];
    let builder = mock::builder(&[&cluster], &endpoint).checkpoint_file(&file);
    assert_code(builder.build(), "MEMORY");
}

#[tokio::test]
async fn a_larger_fork_is_rejected_whatever_proof_it_sends() {
    let (cluster, client) = with_paris().await;
    let fork = lock(&cluster).fork().shared();
    client
        .set_attested(&fields("here"), "one way", HOUR)
        .await
        .unwrap();
    let known = client.checkpoint(None).await.unwrap();
    let forked = mock::client(&[&fork], &[mock::serve(&fork).await]);
    forked
        .set_attested(&fields("there"), "another way", HOUR)
        .await
        .unwrap();
    forked
        .set_attested(&fields("there"), "another way", HOUR)
        .await
        .unwrap();
    assert!(lock(&fork).sealed_size() > known.size().0);

    let dir = tempfile::tempdir().unwrap();
    drop(store_checkpoint(
        &cluster,
        dir.path(),
        &known.note().encode(),
    ));
    let client = client_in(&cluster, &[mock::serve(&fork).await], dir.path());
    let error = assert_code(
        client.get_verified::<String>(&fields("there")).await,
        "UNPROVEN",
    );
    let Error::Unproven { problem, .. } = error else {
        panic!("{error}")
    };
    assert!(matches!(problem, Unproven::Consistency { .. }), "{problem}");
}

/// Checks that the client distrusts the log, and that the proof file verifies with the public keys
/// alone.
async fn assert_misbehaviour(client: &Client, error: Error, why: &str) {
    let Error::Misbehaviour(found) = error else {
        panic!("{error}")
    };

    assert!(found.explanation.contains(why), "{}", found.explanation);
    let file = Misbehaviour::read(found.file.as_ref().unwrap()).unwrap();
    assert_eq!(file.origin, ORIGIN);
    assert_eq!(
        file.check(&keys().policy()),
        Some(found.explanation.clone())
    );
    assert_eq!(file.check(&Keys::new("somebody else").policy()), None);

    let mut harmless = file.clone();
    harmless.notes = vec![file.notes[0].clone(); file.notes.len()];
    if harmless.entry.is_none() {
        assert_eq!(harmless.check(&keys().policy()), None);
    }

    // Nothing from this log is accepted any more, even if it is true.
    assert_code(
        client
            .get_verified::<String>(&fields("Capital of France?"))
            .await,
        "MISBEHAVIOUR",
    );
}

async fn client_with_dir(cluster: &Shared, dir: &Path) -> Client {
    let endpoints = [mock::serve(cluster).await];
    mock::builder(&[cluster], &endpoints)
        .misbehaviour_dir(dir)
        .build()
        .unwrap()
}

#[tokio::test]
async fn two_checkpoints_of_one_size_prove_misbehaviour() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _) = with_paris().await;
    let client = client_with_dir(&cluster, dir.path()).await;
    client.checkpoint(None).await.unwrap();
    let mut fork = lock(&cluster).fork();
    for cluster in [&mut *lock(&cluster), &mut fork] {
        cluster.now.0 += 1_000;
    }

    fork.now.0 += 1;
    let sizes = (lock(&cluster).seal(), fork.seal());
    assert_eq!(sizes.0, sizes.1);
    client.checkpoint(None).await.unwrap();
    lock(&cluster).lie_checkpoint = Some(Box::new(move |_, checkpoint| {
        *checkpoint = fork.checkpoint(sizes.1, 0);
    }));
    let error = client.checkpoint(None).await.unwrap_err();
    assert_misbehaviour(&client, error, "two different checkpoints").await;
}

#[tokio::test]
async fn a_larger_checkpoint_sealed_earlier_proves_misbehaviour() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _) = with_paris().await;
    let client = client_with_dir(&cluster, dir.path()).await;
    client.checkpoint(None).await.unwrap();
    lock(&cluster).lie_checkpoint = Some(Box::new(|cluster, checkpoint| {
        let size = cluster.size();
        cluster.seal();
        let greater = cluster.sealed_size();
        let early = Micros(cluster.now.0 - 1);
        let text = cluster.checkpoint_text(greater, early);
        checkpoint.note = cluster.keys.sign(&text, 2).into();
        checkpoint.consistency = cluster.consistency(greater, size);
        checkpoint.size = greater;
    }));
    let error = client.checkpoint(None).await.unwrap_err();
    assert_misbehaviour(&client, error, "later than the greater size").await;
}

#[tokio::test]
async fn a_checkpoint_that_differs_from_its_seal_proves_misbehaviour() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _) = with_paris().await;
    let client = client_with_dir(&cluster, dir.path()).await;
    let size = {
        let mut cluster = lock(&cluster);
        cluster.now.0 += 1_000;
        let size = cluster.seal();
        let text = cluster.checkpoint_text(size, Micros(cluster.now.0 + 1));
        let note = cluster.keys.sign(&text, 2);
        cluster.notes.insert(size, note);
        size
    };
    let error = client.receipt(Seq(size - 1)).await.unwrap_err();
    assert_misbehaviour(&client, error, "a different time than its seal").await;
}

#[tokio::test]
async fn a_signed_entry_that_contradicts_itself_proves_misbehaviour() {
    type Nonsense = fn(&mut candor_ledger::entry::Entry);
    let write_of_another = |entry: &mut candor_ledger::entry::Entry| {
        entry.subject = candor_ledger::entry::Subject::Fingerprint(
            candor_ledger::fingerprint::Fingerprint([8; 32]),
        );
    };
    let cases: [(&str, Nonsense); 3] = [
        ("claims to be entry", |entry| entry.seq = Seq(2)),
        ("but its checkpoint was sealed at", |entry| {
            entry.time.0 += 5
        }),
        ("its fields hash to", write_of_another),
    ];
    for (why, nonsense) in cases {
        let dir = tempfile::tempdir().unwrap();
        let (cluster, client) = with_paris().await;
        drop(client);
        let client = client_with_dir(&cluster, dir.path()).await;
        let at = {
            let mut cluster = lock(&cluster);
            let write =
                (0..cluster.size()).find(|at| cluster.entry(*at).op().as_str() == "cache.write");
            let write = cluster.entry(write.unwrap());
            cluster.sign_nonsense(|entry| {
                let seq = entry.seq;
                let prev = entry.prev;
                let time = entry.time;
                *entry = write;
                (entry.seq, entry.prev, entry.time) = (seq, prev, time);
                nonsense(entry);
            })
        };
        let error = client.receipt(Seq(at)).await.unwrap_err();
        assert_misbehaviour(&client, error, why).await;
    }
}

#[tokio::test]
async fn a_checkpoint_saved_by_the_caller_is_checked_against_the_log() {
    let (cluster, client) = with_paris().await;
    let old = client.checkpoint(None).await.unwrap();
    let fork = lock(&cluster).fork().shared();
    client
        .set_attested(&fields("here"), "one way", HOUR)
        .await
        .unwrap();
    let (proved, newest) = client.consistency(&old.note().encode()).await.unwrap();
    assert!(proved.size() < newest.size());

    let forked = mock::client(&[&fork], &[mock::serve(&fork).await]);
    forked
        .set_attested(&fields("there"), "another way", HOUR)
        .await
        .unwrap();
    forked
        .set_attested(&fields("there"), "another way", HOUR)
        .await
        .unwrap();
    assert_code(
        forked.consistency(&newest.note().encode()).await,
        "UNPROVEN",
    );

    let stranger = Keys::new("stranger");
    let mut foreign = MockCluster::new(&stranger);
    let size = foreign.seal();
    let foreign = foreign.checkpoint(size, 0).note;
    let foreign = String::from_utf8(foreign.to_vec()).unwrap();
    assert_code(client.consistency(&foreign).await, "UNPROVEN");
}

/// Returns a trust policy that pins this checkpoint.
fn pin(checkpoint: &VerifiedCheckpoint) -> String {
    let size = checkpoint.size();
    let root = checkpoint.checkpoint().root;
    format!("{}pin {ORIGIN} {size} {root}\n", keys().policy().to_text())
}

#[tokio::test]
async fn a_node_that_cannot_send_a_consistency_proof_is_neither_believed_nor_blamed() {
    let (cluster, writer) = with_paris().await;
    let pinned = writer.checkpoint(None).await.unwrap();
    lock(&cluster).seal();
    let builder = mock::builder(&[&cluster], &[mock::serve(&cluster).await]);
    let client = builder.policy(pin(&pinned)).retries_max(3).build().unwrap();
    lock(&cluster).gate = Some(Box::new(|_, method, _| {
        (method == "consistency").then(|| Status::unavailable("restarting"))
    }));

    let error = assert_code(client.checkpoint(None).await, "UNAVAILABLE");
    assert!(error.to_string().contains("restarting"), "{error}");
    assert!(client.endpoint_penalties().is_empty());
    lock(&cluster).gate = None;
    assert!(client.checkpoint(None).await.unwrap().size() > pinned.size());
}

#[tokio::test]
async fn a_call_waits_for_a_rate_limited_proof_and_does_not_start_over() {
    let (cluster, writer) = with_paris().await;
    let pinned = writer.checkpoint(None).await.unwrap();
    lock(&cluster).seal();
    let builder = mock::builder(&[&cluster], &[mock::serve(&cluster).await]);
    let client = builder.policy(pin(&pinned)).retries_max(1).build().unwrap();

    // There are more refusals than the call has retries.
    let mut refusals = 0..3;
    lock(&cluster).gate = Some(Box::new(move |cluster, method, _| {
        let is_refused = method == "consistency" && refusals.next().is_some();
        is_refused.then(|| cluster.refused(ErrorCode::RateLimit))
    }));
    assert!(client.checkpoint(None).await.unwrap().size() > pinned.size());
}

#[tokio::test]
async fn a_pinned_root_counts_as_a_known_checkpoint() {
    let (cluster, client) = with_paris().await;
    let pinned = client.checkpoint(None).await.unwrap();
    let fork = lock(&cluster).fork().shared();
    client
        .set_attested(&fields("here"), "one way", HOUR)
        .await
        .unwrap();
    let newest = client.checkpoint(None).await.unwrap();
    let endpoints = [mock::serve(&cluster).await];
    let good = mock::builder(&[&cluster], &endpoints)
        .policy(pin(&pinned))
        .build()
        .unwrap();
    good.checkpoint(None).await.unwrap();

    let forked = mock::client(&[&fork], &[mock::serve(&fork).await]);
    forked
        .set_attested(&fields("there"), "another way", HOUR)
        .await
        .unwrap();
    forked
        .set_attested(&fields("there"), "another way", HOUR)
        .await
        .unwrap();

    let endpoints = [mock::serve(&fork).await];
    let pinned = mock::builder(&[&cluster], &endpoints)
        .policy(pin(&newest))
        .build()
        .unwrap();
    assert_code(pinned.checkpoint(None).await, "UNPROVEN");
}
