//! Records under idempotency keys, as the Rust guide adds them.

use std::collections::BTreeMap;

use candor_client::WaitFor;
use candor_jepsen::harness::Setup;
use candor_jepsen::workload::seed;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::RequestId;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;

use super::super::common::{PROGRAM, single_node};

// From here to `OUTCOMES`, this is the guide's example.
use std::time::Duration;

use candor_client::schema::{RecordFields, RecordKind, ReviewAction, field};
use candor_client::{ChangeOptions, Client, Error, NewRecord, Recorded, Subject};

async fn decide_and_review(client: &Client) -> Result<Recorded, Error> {
    let case = Subject::Decision("loan-17".to_owned());

    let fields = RecordFields::new(RecordKind::Decision)
        .with(field::MODEL, "credit-risk")
        .with(field::PREDICTION, "declined")
        .with(field::PERSON, "customer-58213");
    let decision = NewRecord::typed(case.clone(), fields)?;
    let decision = decision.with("explanation", "text/plain", "The debts exceed the limit.");
    record(client, "loan-17-scored", decision).await?;

    let fields = RecordFields::new(RecordKind::Review)
        .with(field::REVIEWER, "u-4")
        .with(field::REVIEW_ACTION, ReviewAction::Override)
        .with(field::PREDICTION, "approved");
    record(client, "loan-17-reviewed", NewRecord::typed(case, fields)?).await
}

/// Tries until the ledger has the record. The key makes sure that it has it once.
async fn record(client: &Client, key: &str, record: NewRecord) -> Result<Recorded, Error> {
    loop {
        let attempt = client.add_record_with_key(key, record.clone(), ChangeOptions::default());
        match attempt.await {
            Err(error) if error.is_transient() => tokio::time::sleep(Duration::from_secs(1)).await,
            result => return result,
        }
    }
}

const OUTCOMES: usize = 4;
const TASKS: u64 = 64;

fn records_by_subject(entries: &[Entry]) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for entry in entries {
        if matches!(entry.body, Body::RecordAdd(_)) {
            *counts.entry(entry.subject.to_string()).or_default() += 1;
        }
    }
    counts.retain(|subject, _| subject.starts_with("decision:loan-"));
    counts
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guides_example_adds_nothing_when_another_process_runs_it_again() {
    let guide = include_str!("../../../../docs/guides/rust.md");
    let mut parts = guide.split("```");
    let code = parts.find_map(|part| part.strip_prefix("rust\n")).unwrap();
    let copied = include_str!("keys.rs").contains(code);
    assert!(copied, "the guide has another example: copy it here");

    let cluster = single_node().await;
    let first = decide_and_review(&cluster.client("service-a").unwrap()).await;
    let again = decide_and_review(&cluster.client("service-a").unwrap()).await;

    assert_eq!(first.unwrap().seq(), again.unwrap().seq());
    let counts = records_by_subject(&cluster.entries(1).unwrap());
    assert_eq!(counts, [("decision:loan-17".to_owned(), 2)].into());
}

/// What one task was told, and which of that it can check against the ledger.
#[derive(Default)]
struct Told {
    interruptions: usize,
    /// The requests of which the ledger has said that they had no effect.
    denied: Vec<RequestId>,
}

/// Adds outcomes, and gives up on each attempt after a time that doubles.
async fn add_impatiently(client: Client, task: u64, mut rng: Rng) -> Told {
    let mut told = Told::default();
    for number in 0..OUTCOMES {
        let key = format!("loan-{task}-{number}");
        let fields = RecordFields::new(RecordKind::Outcome).with(field::OUTCOME_ACTION, "paid");
        let outcome = NewRecord::typed(Subject::Decision(key.clone()), fields).unwrap();
        let outcome = outcome.with("note", "text/plain", "Paid by transfer.");

        let mut patience = Duration::from_millis(rng.random_range(20..200));
        for attempt in 0.. {
            // The attempts end in turns by cancellation and by the client's own deadline.
            let is_cancelled = attempt % 2 == 0;
            let limit = patience * if is_cancelled { 1 } else { 5 };
            let options = ChangeOptions {
                wait_for: rng.random_bool(0.5).then_some(WaitFor::Committed),
                timeout: Some(patience * if is_cancelled { 5 } else { 1 }),
            };
            let adding = client.add_record_with_key(&key, outcome.clone(), options);
            match tokio::time::timeout(limit, adding).await {
                Ok(Ok(_)) => break,
                Ok(Err(Error::OutcomeUnknown { request_id, .. })) => {
                    let asked = tokio::time::timeout(patience, client.receipt_of(request_id)).await;
                    if matches!(asked, Ok(Err(Error::Rejected { .. }))) {
                        told.denied.push(request_id);
                    }
                }
                // Only a first attempt can know that nothing is recorded.
                Ok(Err(error)) => assert!(attempt == 0 && error.is_transient(), "{error}"),
                Err(_) => {}
            }
            told.interruptions += 1;
            patience = (patience * 3 / 2).min(Duration::from_secs(20));
        }
    }
    told
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_that_retry_through_cancellations_and_a_killed_leader_store_each_outcome_once() {
    let mut cluster = Setup::new(PROGRAM).bootstrap().await.unwrap();
    let client = cluster.client("service-a").unwrap();
    let seed = seed();
    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let rng = Rng::seed_from_u64(seed.wrapping_add(task));
        tasks.spawn(add_impatiently(client.clone(), task, rng));
    }

    let leader = cluster.leader().await.unwrap();
    while records_by_subject(&cluster.entries(leader).unwrap()).len() < 32 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster.kill(leader).unwrap();
    let told = tasks.join_all().await;

    // This waits for a seal, and so until the new leader has written all entries.
    decide_and_review(&client).await.unwrap();
    let entries = cluster.entries(cluster.leader().await.unwrap()).unwrap();
    let mut counts = records_by_subject(&entries);
    counts.remove("decision:loan-17");
    assert_eq!(counts.len(), told.len() * OUTCOMES);
    counts.retain(|_, count| *count > 1);
    assert_eq!(counts, BTreeMap::new());

    let interruptions: usize = told.iter().map(|told| told.interruptions).sum();
    println!("{interruptions} attempts were interrupted");
    assert!(interruptions >= told.len());
    for request in told.iter().flat_map(|told| &told.denied) {
        assert!(
            entries
                .iter()
                .all(|entry| entry.request_id != Some(*request))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_denied_only_once_no_attempt_at_it_can_be_left() {
    let cluster = single_node().await;
    let client = cluster.client("service-a").unwrap();
    let sent_ago = |seconds: u64| {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap();
        let millis = (now.as_secs() - seconds) * 1_000;
        let time = format!("{millis:012x}");
        let (high, low) = time.split_at(8);
        RequestId::parse(&format!("{high}-{low}-7000-8000-000000000001")).unwrap()
    };

    let old = client.receipt_of(sent_ago(90)).await.unwrap_err();
    assert_eq!(old.code(), "UNKNOWN_REQUEST", "{old}");

    let recent = client.receipt_of(sent_ago(0)).await.unwrap_err();
    assert_eq!(recent.code(), "OUTCOME_UNKNOWN", "{recent}");
}
