//! What an erasure reaches, refuses and reports, with an officer's rights.

use candor_client::internal::ClientExt as _;
use candor_client::{
    Candidate, CandidateReview, ChangeOptions, Client, Erasure, ErasureGuard, ErasureStatus,
    ErasureTarget, Error, NewRecord, Recorded, RemainingReason, Search, WaitFor, WaitingRecord,
};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::time::Micros;
use candor_local::Cluster;
use candor_node::api::principal::Right;
use candor_records::judge::settings::Section;
use candor_records::schema_of;
use candor_records::value::json::to_canonical;
use serde_json::{Value, json};

use crate::common::single_node;

async fn start() -> (Cluster, Client) {
    let setup = single_node()
        .principal("acme", "officer", &[Right::Audit, Right::Write])
        .principal("acme", "root", &[Right::Read, Right::Write, Right::Admin])
        .principal("acme", "writer", &[Right::Write]);
    let cluster = setup.bootstrap().await.unwrap();
    let officer = cluster.client("officer").unwrap();
    (cluster, officer)
}

fn case(id: &str) -> Subject {
    Subject::Decision(id.to_owned())
}

fn record(id: &str, kind: &str, fields: &Value) -> NewRecord {
    NewRecord::new(case(id), kind, &schema_of(kind), &fields.to_string()).unwrap()
}

/// Adds a decision with two contents, and does not wait for its seal.
async fn add(client: &Client, id: &str, mut fields: Value) -> Recorded {
    fields["model"] = "m".into();
    let decision = record(id, "decision", &fields)
        .with("input", "text/plain", "a letter")
        .with("output", "text/plain", "a reply");
    let options = ChangeOptions {
        wait_for: Some(WaitFor::Committed),
        ..ChangeOptions::default()
    };
    client.add_record(decision, options).await.unwrap()
}

async fn erase(client: &Client, target: ErasureTarget<'_>) -> Result<Erasure, Error> {
    client.run_erasure(target, "Article 17", "Olga Novák").await
}

fn remaining(erasure: &Erasure, reason: RemainingReason) -> Vec<Subject> {
    erasure
        .remaining_for(reason)
        .map(|item| item.subject.clone())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistyped_role_or_a_missing_right_changes_nothing_and_a_repeat_succeeds() {
    let (cluster, officer) = start().await;
    let loan = case("loan");
    add(&officer, "loan", json!({ "person": "c-7" })).await;

    let roles = ["input", "outputs"].map(str::to_owned);
    let mistyped = erase(&officer, ErasureTarget::Subject(&loan, &roles)).await;
    let message = mistyped.unwrap_err().to_string();
    assert!(
        message.contains("`outputs`") && message.contains("`input`, `output`"),
        "{message}"
    );

    let writer = cluster.client("writer").unwrap();
    let denied = erase(&writer, ErasureTarget::Person("c-7")).await;
    assert_eq!(denied.unwrap_err().code(), "PERMISSION_DENIED");

    officer.read_barrier().await.unwrap();
    let requests = Search {
        kind: Some("erasure".to_owned()),
        ..Search::default()
    };
    assert!(
        officer
            .find_records(&requests)
            .await
            .unwrap()
            .entries
            .is_empty()
    );

    for count in [1, 0] {
        let erasure = erase(&officer, ErasureTarget::Subject(&loan, &roles[..1]))
            .await
            .unwrap();
        assert_eq!(
            (erasure.status(), erasure.erased.len()),
            (ErasureStatus::Complete, count)
        );
        assert_eq!(
            remaining(&erasure, RemainingReason::OtherRole),
            [case("loan")]
        );
    }

    let stranger = erase(&officer, ErasureTarget::Person("c-8")).await.unwrap();
    assert_eq!(stranger.status(), ErasureStatus::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn unlinked_inner_decisions_are_erased_unless_held_doubtful_or_about_another() {
    let (_cluster, officer) = start().await;
    for (id, trace, person, seconds) in [
        ("outer", "a", Some("c-7"), 0..30),
        ("middle", "a", None, 1..9),
        ("inner", "a", None, 2..3),
        ("held", "a", None, 10..11),
        ("guarantor", "a", Some("c-8"), 20..25),
        ("inside-guarantor", "a", None, 21..22),
        ("overlapping", "a", None, 29..31),
        ("later", "a", None, 40..41),
        ("batch", "b", None, 0..50),
        ("item", "b", Some("c-7"), 1..9),
        ("maybe-sibling", "b", None, 2..3),
        ("other-trace", "c", None, 2..3),
    ] {
        let fields = json!({
            "trace_id": trace,
            "person": person,
            "status": "ok",
            "occurred": format!("2024-05-14T10:00:{:02}Z", seconds.start),
            "latency_ms": seconds.len() * 1_000,
        });
        add(&officer, id, fields).await;
    }
    officer
        .set_hold(&case("held"), "legal", None)
        .await
        .unwrap();

    let preview = officer.preview_person_erasure("c-7").await.unwrap();
    let erasure = erase(&officer, ErasureTarget::Person("c-7")).await.unwrap();
    assert_eq!(erasure.status(), ErasureStatus::Incomplete);
    assert_eq!(preview.erasable.len(), erasure.erased.len());

    let mut erased: Vec<_> = erasure
        .erased
        .iter()
        .map(|value| value.recorded.entry.subject.clone())
        .collect();
    erased.dedup();
    assert_eq!(erased, ["item", "outer", "inner", "middle"].map(case));
    assert_eq!(
        remaining(&erasure, RemainingReason::LegalHold),
        [case("held")]
    );
    assert_eq!(
        remaining(&erasure, RemainingReason::OtherPerson),
        [case("guarantor")]
    );
    assert_eq!(
        remaining(&erasure, RemainingReason::Unattributed),
        ["inside-guarantor", "maybe-sibling"].map(case)
    );

    let lifted = officer
        .lift_hold(&case("held"), "legal", None)
        .await
        .unwrap();
    assert_eq!(lifted.waiting[0].approver, "Olga Novák");
    let repeated = erase(&officer, ErasureTarget::Person("c-7")).await.unwrap();
    assert_eq!(
        (repeated.status(), repeated.erased.len()),
        (ErasureStatus::Incomplete, 3)
    );

    let [stranger, own] = repeated.candidates.try_into().unwrap();
    let review = CandidateReview::new([own.entry], [stranger.entry]).unwrap();
    let reviewed =
        officer.run_reviewed_erasure(ErasureTarget::Person("c-7"), &review, "request", "dpo");
    assert_eq!(reviewed.await.unwrap().erased.len(), 3);
    officer.read_content(stranger.entry, "input").await.unwrap();
    assert!(
        officer
            .read_content(own.entry, "input")
            .await
            .unwrap_err()
            .is_erased()
    );

    // The ledger remembers the exclusion.
    let last = erase(&officer, ErasureTarget::Person("c-7")).await.unwrap();
    assert_eq!(last.status(), ErasureStatus::Complete);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_waited_during_an_erasure_erases_its_decision() {
    let (_cluster, officer) = start().await;
    let inner = add(&officer, "inner", json!({})).await;
    erase(&officer, ErasureTarget::Person("c-7")).await.unwrap();

    let link = record("inner", "person_link", &json!({ "person": "c-7" }));
    let waiting = WaitingRecord::new(&link, Micros(0));
    let added = officer
        .add_record(link, ChangeOptions::default())
        .await
        .unwrap();
    let mut guard = ErasureGuard::new(officer.clone());
    guard.watch(waiting, added.seq());
    guard.settle().await.unwrap();

    let read = officer.read_content(inner.seq(), "input").await;
    assert!(read.unwrap_err().is_erased());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_journal_carries_out_no_blocked_request_once_the_hold_is_lifted() {
    let (_cluster, officer) = start().await;
    let loan = case("loan");
    let added = add(&officer, "loan", json!({ "person": "c-7" })).await;
    let stated = record(
        "loan",
        "decision",
        &json!({ "model": "m", "person": "c-7" }),
    );
    let waiting = WaitingRecord::new(&stated, Micros(0));

    officer.set_hold(&loan, "legal", None).await.unwrap();
    erase(&officer, ErasureTarget::Person("c-7")).await.unwrap();
    officer.lift_hold(&loan, "legal", None).await.unwrap();

    let mut guard = ErasureGuard::new(officer.clone());
    guard.watch(waiting.clone(), added.seq());
    guard.settle().await.unwrap();
    officer.read_content(added.seq(), "input").await.unwrap();
    assert_eq!(guard.erased_roles(&waiting).await.unwrap(), None);

    erase(&officer, ErasureTarget::Person("c-7")).await.unwrap();
    let mut guard = ErasureGuard::new(officer.clone());
    guard.refresh(Micros(0)).await.unwrap();
    assert_eq!(
        guard.erased_roles(&waiting).await.unwrap(),
        Some(Vec::new())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_persons_hold_protects_a_waiting_call_from_its_blocked_request_after_the_lift() {
    let (_cluster, officer) = start().await;
    add(&officer, "loan", json!({ "person": "c-7" })).await;
    let fields = json!({ "model": "m", "person": "c-7" });
    let waiting = WaitingRecord::new(&record("card", "decision", &fields), Micros(0));

    officer.set_person_hold("c-7", "legal", None).await.unwrap();
    erase(&officer, ErasureTarget::Person("c-7")).await.unwrap();
    let lifted = officer.lift_person_hold("c-7", "legal", None);
    lifted.await.unwrap();

    let mut guard = ErasureGuard::new(officer.clone());
    guard.refresh(Micros(0)).await.unwrap();
    assert_eq!(guard.erased_roles(&waiting).await.unwrap(), None);

    let added = add(&officer, "card", fields).await;
    officer.read_barrier().await.unwrap();
    let mut guard = ErasureGuard::new(officer.clone());
    guard.watch(waiting.clone(), added.seq());
    guard.settle().await.unwrap();
    officer.read_content(added.seq(), "input").await.unwrap();

    erase(&officer, ErasureTarget::Person("c-7")).await.unwrap();
    let mut guard = ErasureGuard::new(officer.clone());
    guard.refresh(Micros(0)).await.unwrap();
    assert_eq!(
        guard.erased_roles(&waiting).await.unwrap(),
        Some(Vec::new())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_case_that_an_earlier_gateway_merged_is_erased_up_to_its_fork() {
    let (_cluster, officer) = start().await;
    let mark = |number: u64| format!("{number:016x}");

    // That gateway gave every call the person of the first.
    let mut seqs = Vec::new();
    for (number, previous) in [
        (1, None),
        (2, Some(1)),
        (3, Some(2)),
        (4, Some(2)),
        (5, Some(4)),
    ] {
        let mut marks = json!({ "context": mark(number) });
        if let Some(previous) = previous {
            marks["follows"] = mark(previous).into();
        }
        let fields = json!({
            "candor_turn": marks, "capture": "gateway", "model": "m", "person": "c-7",
            "span_id": mark(number), "trace_id": format!("turn-{number}"),
        });
        let call = record("merged", "inference", &fields).with("request", "text/plain", "words");
        seqs.push(
            officer
                .add_record(call, ChangeOptions::default())
                .await
                .unwrap()
                .seq(),
        );
    }
    let entries = |candidates: Vec<Candidate>| -> Vec<_> {
        candidates
            .into_iter()
            .map(|candidate| candidate.entries)
            .collect()
    };

    let scope = candor_client::internal::person_scope(&officer, "c-7", false);
    let left_out = scope.await.unwrap().candidates;
    assert_eq!(entries(left_out), [&seqs[1..2], &seqs[2..3], &seqs[3..]]);
    let merged = case("merged");
    let review = CandidateReview::default();
    let preview = officer.preview_erasure(ErasureTarget::Subject(&merged, &[]), &review);
    assert_eq!(preview.await.unwrap().branches, 3);

    let erasure = erase(&officer, ErasureTarget::Person("c-7")).await.unwrap();
    assert_eq!(entries(erasure.candidates), [&seqs[2..3], &seqs[3..]]);
    erase(&officer, ErasureTarget::Subject(&case("turn-5"), &[]))
        .await
        .unwrap();
    for seq in &seqs {
        let is_readable = officer.read_content(*seq, "request").await.is_ok();
        assert_eq!(is_readable, *seq == seqs[2], "entry {seq}");
    }
}

/// Returns the fields of each record under a decision.
async fn fields_under(client: &Client, id: &str) -> Vec<String> {
    let search = Search {
        decision: Some(id.to_owned()),
        ..Search::default()
    };
    let found = client.find_all(&search).await.unwrap();
    let fields = |item: &Recorded| match &item.entry.body {
        Body::RecordAdd(add) => Some(add.record.to_text()),
        _ => None,
    };
    found.iter().filter_map(fields).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn with_expiry_a_request_names_nobody_and_still_covers_what_waits() {
    let (cluster, officer) = start().await;
    add(&officer, "early", json!({ "person": "c-6" })).await;
    add(&officer, "loan", json!({ "person": "c-7" })).await;
    erase(&officer, ErasureTarget::Person("c-6")).await.unwrap();

    let root = cluster.client("root").unwrap();
    let value = to_canonical(json!({ "expire": true }).as_object().unwrap());
    let saving = root.record_setting(Section::Retention, 1, value);
    Box::pin(saving).await.unwrap();
    officer.read_barrier().await.unwrap();
    erase(&officer, ErasureTarget::Person("c-7")).await.unwrap();

    for _ in 0..2 {
        let originals = officer.hash_erasure_requests().await.unwrap();
        assert_eq!(originals.len(), 1);
    }
    let open = fields_under(&officer, "erasure-requests").await.concat();
    let hashed = fields_under(&officer, "candor.erasure-requests").await;
    assert_eq!(hashed.len(), 4, "one for each person and case: {hashed:?}");
    for (person, is_open) in [("c-6", true), ("c-7", false)] {
        let pseudonyms = officer.pseudonyms(person).await.unwrap();
        assert_eq!(open.contains(&pseudonyms[0]), is_open);
        assert!(!hashed.concat().contains(&pseudonyms[0]));
    }

    let mut guard = ErasureGuard::new(officer.clone());
    guard.refresh(Micros(0)).await.unwrap();
    for (id, person, since, is_covered) in [
        ("another", Some("c-7"), 0, true),
        ("loan", None, 0, true),
        ("loan", Some("c-8"), 0, false),
        ("unrelated", None, 0, false),
        ("later", Some("c-7"), u64::MAX, false),
    ] {
        let queued = record(id, "decision", &json!({ "model": "m", "person": person }));
        let waiting = WaitingRecord::new(&queued, Micros(since));
        let roles = guard.erased_roles(&waiting).await.unwrap();
        assert_eq!(roles.is_some(), is_covered, "{id}, {person:?}");
    }
}
