//! Lifecycles are complete, in order, and contain no foreign entries.

use std::time::Duration;

use candor_client::{AuditTrail, ChangeOptions, Client, ComplianceReport, Fields};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Subject, SubjectState};
use candor_ledger::evidence::Evidence;
use candor_ledger::ids::Seq;
use candor_ledger::tree::leaf_hash;
use candor_proto::ErrorCode;
use candor_proto::audit_v1::ListLifecycleResponse;

use crate::{HOUR, assert_code, fields, with_paris};
use candor_test_support::mock::{self, MockCluster, Shared, lock};

fn subject() -> String {
    let fields = fields("Capital of France?")
        .to_fingerprint_fields()
        .unwrap();
    fields.fingerprint().to_string()
}

/// Creates a write, a conflict and six reads, the last two unsealed, with two events per page.
async fn busy() -> (Shared, Client) {
    let (cluster, client) = with_paris().await;
    let request = fields("Capital of France?");
    let second = client.set_attested(&request, "Lyon", HOUR).await;
    assert!(second.unwrap().is_conflict());
    for _ in 0..4 {
        client.get_verified::<String>(&request).await.unwrap();
    }

    client
        .set_attested(&fields("Capital of Italy?"), "Rome", HOUR)
        .await
        .unwrap();
    for _ in 0..2 {
        client.get_verified::<String>(&request).await.unwrap();
    }
    lock(&cluster).page = 2;
    (cluster, client)
}

#[tokio::test]
async fn a_lifecycle_is_read_across_pages_and_marks_unsealed_events() {
    let (cluster, client) = busy().await;
    let trail = client.auditlog(&subject()).await.unwrap();
    let sealed: Vec<_> = trail
        .entries
        .iter()
        .map(|event| event.path.is_some())
        .collect();
    assert_eq!(sealed, [true, true, true, true, true, true, false, false]);

    let numbers: Vec<_> = trail.entries.iter().map(|event| event.entry.n).collect();
    assert_eq!(numbers, [1, 2, 3, 4, 5, 6, 7, 8]);
    let bare = &subject()["fingerprint:sha3-256:".len()..];
    for spelling in [bare, &bare[..12], &format!("sha3-256:{bare}")] {
        assert_eq!(
            client.auditlog(spelling).await.unwrap().subject,
            trail.subject
        );
    }

    assert_code(client.auditlog("00000000").await, "UNKNOWN_FINGERPRINT");
    assert_code(client.auditlog("model:m").await, "INVALID_FIELD");
    let unknown = client.auditlog("loans/1").await.unwrap();
    assert_eq!(unknown.subject.to_string(), "decision:loans%2F1");

    // The sealed events and the value are evidence for anyone with the public keys.
    let evidence = trail.evidence(&[b"Paris"]).unwrap();
    let evidence = Evidence::parse(evidence.render().as_bytes()).unwrap();
    assert_eq!((evidence.entries.len(), evidence.values.len()), (7, 1));
    let policy = lock(&cluster).keys.policy();
    let question = candor_ledger::verify::ExpectedEvidence::default();
    let report = candor_ledger::verify::verify_evidence(&evidence, &policy, &question);
    assert_eq!(
        report.outcome,
        candor_ledger::verify::Outcome::Proved,
        "{report:?}"
    );
}

#[tokio::test]
async fn a_report_explains_the_events_and_what_is_proved() {
    let (_, client) = busy().await;
    let report: ComplianceReport = client.compliance_report(&subject()).await.unwrap();
    assert_eq!(report.state, SubjectState::Active);
    let counts = report.counts;
    assert_eq!((counts.writes, counts.reads, counts.conflicts), (1, 6, 1));

    let text = report.to_string();
    for part in [
        "model version: checkpoint-20260501",
        "temperature: 0.7",
        "offered a different result",
        "tamper-evident: proved for the sealed events. 6 of 8",
        "nodes 1, 2 recomputed the checkpoint",
        "complete: not proved",
        "nobody outside the operator has witnessed this",
    ] {
        assert!(text.contains(part), "{part}\n{text}");
    }
}

#[tokio::test]
async fn every_event_in_a_report_is_a_complete_sentence() {
    let (_, client) = with_paris().await;
    let request = fields("Capital of France?");
    let fingerprint = client.fingerprint(&request).unwrap();
    client.get_verified::<String>(&request).await.unwrap();
    let second = client.set_attested(&request, "Lyon", HOUR).await;
    assert!(second.unwrap().is_conflict());

    let options = ChangeOptions::default;
    let paris = sha3_256(b"Paris");
    let revoked = client.revoke(fingerprint, paris, "it's \"old\"", options());
    revoked.await.unwrap();
    assert!(
        client
            .get_verified::<String>(&request)
            .await
            .unwrap()
            .is_none()
    );
    assert_code(
        client.set_attested(&request, "Paris", HOUR).await,
        "REFUSED",
    );

    let reinstated = client.reinstate(fingerprint, paris, "settled", options());
    reinstated.await.unwrap();
    let events = |report: ComplianceReport| -> Vec<String> {
        let text = report.to_string();
        let lines = text
            .lines()
            .skip_while(|line| !line.starts_with("Events, oldest first"));
        let lines = lines.skip(1).take_while(|line| !line.is_empty());
        let sentences = lines.map(|line| line.trim().split_once("Z  ").unwrap().1.to_owned());
        sentences
            .map(|line| line.replace(" (not yet sealed)", ""))
            .collect()
    };
    let report = client.compliance_report(&fingerprint.to_string()).await;
    assert_eq!(
        events(report.unwrap()),
        [
            "service-a recorded a result (version 1, 5 bytes)",
            "service-a received the result (version 1)",
            "service-a offered a different result under the same conditions, which was rejected",
            "service-a revoked the result (version 1); reason: it's \"old\"",
            "service-a requested the result and received none: it was revoked",
            "service-a asked to record a result, which was refused: that output is revoked",
            "service-a reinstated the result (version 1); reason: settled",
        ]
    );

    // The log itself also has a report, which does not mention results.
    let report = client.compliance_report("ledger").await.unwrap();
    assert!(!report.to_string().contains("result"), "{report}");
    let sentences = events(report);
    assert_eq!(sentences[0], "the ledger was initialized with 3 nodes");
    assert_eq!(sentences[1], "the log signed all entries up to this one");
}

#[tokio::test]
async fn the_log_s_own_lifecycle_is_read_and_is_evidence() {
    let (cluster, client) = busy().await;
    let trail = client.auditlog("ledger").await.unwrap();
    assert_eq!(
        (trail.subject.clone(), &*trail.tenant),
        (Subject::Ledger, "")
    );

    let evidence = trail.evidence(&[]).unwrap();
    let policy = lock(&cluster).keys.policy();
    let question = candor_ledger::verify::ExpectedEvidence::default();
    let report = candor_ledger::verify::verify_evidence(&evidence, &policy, &question);
    let outcome = candor_ledger::verify::Outcome::Proved;
    assert_eq!(report.outcome, outcome, "{report:?}");
}

#[tokio::test]
async fn a_value_that_matches_no_write_is_never_included_in_evidence() {
    let (_, client) = with_paris().await;
    let trail = client.auditlog(&subject()).await.unwrap();
    let refused = trail.evidence(&[b"Paris", b"Rome"]).unwrap_err();
    assert!(refused.to_string().contains("values[1]"), "{refused}");
}

#[tokio::test]
async fn an_invalid_fingerprint_prefix_is_rejected_before_it_is_sent() {
    let (_, client) = with_paris().await;
    for (text, named) in [
        ("", "is empty"),
        ("abc", "`abc`"),
        ("what now?", "`what now?`"),
    ] {
        let refused = client.resolve(text).await.unwrap_err();
        assert_eq!(refused.code(), "INVALID_FIELD");
        assert!(refused.to_string().contains(named), "{refused}");
    }
    let refused = client.auditlog("").await.unwrap_err();
    assert!(refused.to_string().contains("is empty"), "{refused}");
}

#[tokio::test]
async fn every_forged_lifecycle_is_rejected() {
    type Lie = fn(&MockCluster, &mut ListLifecycleResponse);
    let lies: [(&str, Lie); 11] = [
        ("another subject's lifecycle", |cluster, page| {
            let other = fields("Capital of Italy?").to_fingerprint_fields().unwrap();
            let other = Subject::Fingerprint(other.fingerprint());
            let size = page.checkpoint.as_ref().unwrap().size;
            let provenance = |seq: &u64| cluster.entry(*seq).subject == other;
            page.entries = (0..size)
                .rev()
                .filter(provenance)
                .map(|seq| cluster.proof(seq, size))
                .collect();
            page.next_page_token.clear();
        }),
        ("an event left out", |_, page| drop(page.entries.remove(1))),
        ("events in another order", |_, page| page.entries.reverse()),
        ("an event twice", |_, page| {
            page.entries.push(page.entries[1].clone())
        }),
        ("the first event hidden", |cluster, page| {
            if page.next_page_token.is_empty() {
                page.entries.pop();
            }
            assert!(cluster.size() > 0);
        }),
        ("the oldest page hidden", |_, page| {
            page.next_page_token.clear()
        }),
        ("another subject's event", |cluster, page| {
            let size = page.checkpoint.as_ref().unwrap().size;
            page.entries[1] = cluster.proof(0, size);
        }),
        ("a sealed event said not to be", |cluster, page| {
            let proof = page.entries.iter_mut().find(|proof| proof.size > 0);
            if let Some(proof) = proof {
                *proof = cluster.proof(proof.index, 0);
            }
        }),
        ("a changed event", |_, page| {
            for proof in page.entries.iter_mut().filter(|proof| proof.size > 0) {
                let text = String::from_utf8(proof.entry.to_vec()).unwrap();
                proof.entry = text.replace("service-a", "service-b").into();
            }
        }),
        ("another subject in name", |_, page| {
            page.subject = "decision:x".to_owned()
        }),
        ("another checkpoint on a later page", |cluster, page| {
            if page.checkpoint.as_ref().unwrap().note.is_empty() {
                page.checkpoint = Some(cluster.checkpoint(cluster.sealed_size(), 0));
                page.checkpoint.as_mut().unwrap().size = 1;
            }
        }),
    ];
    for (what, lie) in lies {
        let (cluster, _) = busy().await;
        let client = mock::client(&[&cluster], &[mock::serve(&cluster).await]);
        let honest: AuditTrail = client.auditlog(&subject()).await.unwrap();
        lock(&cluster).lie_list = Some(Box::new(move |cluster, page| lie(cluster, page)));
        let error = client.auditlog(&subject()).await.expect_err(what);
        assert_eq!(error.code(), "UNPROVEN", "{what}: {error}");
        lock(&cluster).lie_list = None;
        lock(&cluster).advance(Duration::from_millis(1));
        let again = client.auditlog(&subject()).await.unwrap();
        assert_eq!(again.entries.len(), honest.entries.len());
    }
}

#[tokio::test]
async fn a_pinned_genesis_is_proved_by_a_lagging_node_and_never_left_out() {
    let (cluster, _) = with_paris().await;
    let policy = {
        let mut cluster = lock(&cluster);
        cluster.lags_at = cluster.notes.keys().next().copied();
        let genesis = leaf_hash(&cluster.entries[0]);
        cluster.keys.policy().with_genesis(mock::ORIGIN, genesis)
    };
    let builder = mock::builder(&[&cluster], &[mock::serve(&cluster).await]);
    let client = builder.policy(policy.to_text()).build().unwrap();
    let trail = client.auditlog(&subject()).await.unwrap();
    assert!(trail.evidence(&[]).unwrap().entry(Seq(0)).is_some());

    lock(&cluster).gate = Some(Box::new(|cluster, method, _| {
        (method == "entry").then(|| cluster.refused(ErrorCode::EntryNotFound))
    }));
    assert_code(client.auditlog(&subject()).await, "ENTRY_NOT_FOUND");
}
