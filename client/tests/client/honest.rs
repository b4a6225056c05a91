//! The client against an honest cluster.

use bytes::Bytes;
use candor_client::Metadata;
use candor_client::{
    ChangeOptions, Error, Fields, GetOptions, Lookup, Parameters, ResultOnlyFields, SetItem,
    SetOptions, Verified, WaitFor,
};
use candor_ledger::entry::{MissReason, Model, Subject, Verdict};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::signature::AttestKey;
use candor_proto::ErrorCode;

use crate::{HOUR, assert_code, fields, keys, with_paris};
use candor_test_support::mock::{self, MockCluster, bytes_from, lock};

fn fingerprint(fields: &impl Fields) -> Fingerprint {
    fields.to_fingerprint_fields().unwrap().fingerprint()
}

#[tokio::test]
async fn a_verified_value_is_returned_in_the_requested_type() {
    let (cluster, client) = with_paris().await;
    let request = fields("Capital of France?");
    let text: Option<String> = client.get_verified(&request).await.unwrap();
    assert_eq!(text.as_deref(), Some("Paris"));
    let bytes: Option<Bytes> = client.get_verified(&request).await.unwrap();
    assert_eq!(bytes.as_deref(), Some(b"Paris".as_slice()));

    let verified: Verified = client.get_verified(&request).await.unwrap().unwrap();
    let provenance = verified.provenance();
    assert_eq!(provenance.fingerprint, fingerprint(&request));
    assert_eq!(
        (provenance.version, provenance.media_type.as_str()),
        (1, "text/plain; charset=utf-8")
    );
    assert_eq!(provenance.writer, mock::ACTOR);
    assert!(
        provenance.as_of.size.covers(provenance.write_seq)
            && provenance.read_seq > provenance.write_seq
    );

    let none: Option<String> = client
        .get_verified(&fields("Capital of Chad?"))
        .await
        .unwrap();
    assert_eq!(none, None);

    let raw = [0xff, 0xfe];
    client
        .set_attested(&fields("Noise?"), raw, HOUR)
        .await
        .unwrap();
    assert_code(
        client.get_verified::<String>(&fields("Noise?")).await,
        "NOT_TEXT",
    );

    // One known checkpoint serves many hits, so the note was sent only once.
    let gets = lock(&cluster)
        .requests
        .iter()
        .filter(|(method, _)| method == "get")
        .count();
    assert_eq!(gets, 5);

    let options = GetOptions {
        wait_for: Some(WaitFor::Sealed),
        ..GetOptions::default()
    };
    let Lookup::Hit(hit) = client.get(&request, options).await.unwrap() else {
        panic!("a miss")
    };
    assert!(hit.provenance().read_sealed);
}

#[tokio::test]
async fn responses_reflect_each_stage_of_a_result_lifecycle() {
    let (cluster, client) = with_paris().await;
    let request = fields("Capital of France?");
    let options = ChangeOptions::default();
    let paris = fingerprint(&request);
    let renewed = client.set_attested(&request, "Paris", HOUR).await.unwrap();
    assert!(renewed.renewed && renewed.version == 1);

    let receipt = renewed.recorded.receipt().unwrap();
    receipt.verify(client.policy()).unwrap();
    assert_eq!(
        candor_ledger::receipt::Receipt::parse(&receipt.encode()).unwrap(),
        receipt
    );

    let loser = client.set_attested(&request, "Lyon", HOUR).await.unwrap();
    assert!(loser.is_conflict() && !renewed.is_conflict());
    let conflict = assert_code(
        client
            .set(&request, "Lyon", HOUR, SetOptions::default())
            .await,
        "CONFLICT",
    );
    assert!(matches!(&conflict, Error::Conflict { held, offered, .. } if held != offered));

    let held = client.auditlog(&paris.to_string()).await.unwrap();
    let output_hash = held.newest_write().unwrap().1.output_hash;
    let revoked = client
        .revoke(paris, output_hash, "wrong tone", options)
        .await
        .unwrap();
    assert_eq!((revoked.version, revoked.output_hash), (1, output_hash));

    let none: Option<String> = client.get_verified(&request).await.unwrap();
    assert_eq!(none, None);
    let refused = assert_code(
        client.set_attested(&request, "Paris", HOUR).await,
        "REFUSED",
    );
    assert!(matches!(refused, Error::Refused { reason, .. } if reason == "output_revoked"));
    client
        .reinstate(paris, output_hash, "tone is fine", options)
        .await
        .unwrap();

    let back: Option<String> = client.get_verified(&request).await.unwrap();
    assert_eq!(back.as_deref(), Some("Paris"));

    let next = fields("Capital of France, please?");
    client.set_attested(&next, "Paris.", HOUR).await.unwrap();
    let successor = fingerprint(&next);
    client
        .supersede(paris, successor, "asked politely", options)
        .await
        .unwrap();
    let Lookup::Miss(miss) = client.get(&request, GetOptions::default()).await.unwrap() else {
        panic!("a superseded result was served")
    };

    assert_eq!(
        miss.reason,
        MissReason::Superseded(Subject::Fingerprint(successor))
    );
    let refused = assert_code(
        client.set_attested(&request, "Paris", HOUR).await,
        "REFUSED",
    );
    let named = successor.to_string();
    assert!(matches!(refused, Error::Refused { successor: Some(s), .. } if s == named));

    let model = |version: &str| Model {
        name: "gpt-4-0613".to_owned(),
        version: version.to_owned(),
    };
    let from = model("checkpoint-20260501");
    let to = model("checkpoint-20260601");
    client
        .supersede_model(&from, &to, "model update", options)
        .await
        .unwrap();

    let Lookup::Miss(miss) = client.get(&next, GetOptions::default()).await.unwrap() else {
        panic!("a result of a superseded model was served")
    };
    assert_eq!(miss.reason, MissReason::Superseded(Subject::Model(to)));

    lock(&cluster).now.0 += 1;
    let key = AttestKey::generate(&mut bytes_from("auditor")).unwrap();
    let subject = Subject::Fingerprint(paris);
    let found = client
        .attest(&subject, Verdict::Proved, &Signer(key), options)
        .await
        .unwrap();
    assert_eq!(found.entry.op().as_str(), "cache.verify");
}

struct Signer(AttestKey);

impl candor_client::AttestSigner for Signer {
    fn public_key(&self) -> [u8; 32] {
        self.0.public_key().as_bytes().try_into().unwrap()
    }

    fn sign(&self, statement: &str) -> Option<[u8; 64]> {
        self.0.sign(statement).ok()
    }
}

#[tokio::test]
async fn all_three_patterns_and_all_metadata_are_recorded_as_sent() {
    let cluster = MockCluster::new(&keys()).shared();
    let client = mock::client(&[&cluster], &[mock::serve(&cluster).await]);
    let metadata = Metadata {
        decision: Some("loan-4711".to_owned()),
        input_tokens: Some(12),
        latency_ms: Some(250),
        observed_model_version: Some("checkpoint-20260501".to_owned()),
        output_tokens: Some(1),
        trace_id: Some("4bf92f3577b34da6a3ce929d0e0e4736".to_owned()),
        ..Metadata::default()
    };
    let options = SetOptions {
        told: metadata.clone(),
        ..SetOptions::default()
    };
    let exact = fields("2+2?").with_parameters(Parameters::new().with("seed", 7));
    client.set(&exact, "4", HOUR, options).await.unwrap();

    let hit: Verified<String> = client.get_verified(&exact).await.unwrap().unwrap();
    assert_eq!(hit.provenance().input_tokens, Some(12));
    let trail = client
        .auditlog(&fingerprint(&exact).to_string())
        .await
        .unwrap();
    assert_eq!(trail.newest_write().unwrap().1.told, metadata);

    let other: Option<String> = client.get_verified(&fields("2+2?")).await.unwrap();
    assert_eq!(other, None);

    let semantic = fields("2 + 2 = ?")
        .with_parameters(Parameters::new())
        .semantic("ab".repeat(32), "0.970");
    client.set_attested(&semantic, "4", HOUR).await.unwrap();
    let hit: Option<String> = client.get_verified(&semantic).await.unwrap();
    assert_eq!(hit.as_deref(), Some("4"));

    let result_only = ResultOnlyFields {
        model_version: "fraud-7".to_owned(),
        computation_type: "fraud-score".to_owned(),
        parameters: Parameters::new(),
        hardware_class: "cpu".to_owned(),
    };
    let first = client
        .set_attested(&result_only, "0.2", HOUR)
        .await
        .unwrap();
    let second = client
        .set_attested(&result_only, "0.9", HOUR)
        .await
        .unwrap();
    assert_eq!((first.version, second.version), (1, 2));
    assert_code(
        client.get_verified::<String>(&result_only).await,
        "INVALID_FIELD",
    );
}

#[tokio::test]
async fn a_batch_has_an_outcome_and_an_id_for_each_item() {
    let (cluster, client) = with_paris().await;
    let items = ["Paris", "Rome", "Bern"]
        .map(|city| SetItem::new(&fields(&format!("Where is {city}?")), city, HOUR).unwrap());
    let conflicting = SetItem::new(&fields("Capital of France?"), "Lyon", HOUR).unwrap();
    let items = items.into_iter().chain([conflicting]).collect();
    let set = client.set_batch(items, None, None).await.unwrap();
    assert_eq!(set.len(), 4);
    for attested in &set[..3] {
        assert!(attested.as_ref().unwrap().recorded.sealed.is_some());
    }

    assert_code(set.into_iter().nth(3).unwrap(), "CONFLICT");
    let rome = fields("Where is Rome?");
    let oslo = fields("Where is Oslo?");
    let paris = fields("Capital of France?");
    let request: [&(dyn Fields + Sync); 3] = [&rome, &oslo, &paris];
    let found = client
        .get_batch(&request, GetOptions::default())
        .await
        .unwrap();
    let values = found.into_iter().map(|lookup| match lookup.unwrap() {
        Lookup::Hit(hit) => Some(hit.into_value()),
        Lookup::Miss(_) => None,
    });
    let values: Vec<_> = values.collect();
    assert_eq!(
        values,
        [Some(Bytes::from("Rome")), None, Some(Bytes::from("Paris"))]
    );

    let requests = lock(&cluster).requests.clone();
    let mut ids: Vec<_> = requests.iter().map(|(_, id)| *id).collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), requests.len());
}

#[tokio::test]
async fn concurrent_callers_share_one_history() {
    let (cluster, client) = with_paris().await;
    let spawn_call = |index: usize| {
        let client = client.clone();
        tokio::spawn(async move {
            let request = fields(&format!("question {index}"));
            client
                .set_attested(&request, format!("answer {index}"), HOUR)
                .await
                .unwrap();
            client
                .get_verified::<String>(&request)
                .await
                .unwrap()
                .unwrap()
        })
    };
    let tasks: Vec<_> = (0..24).map(spawn_call).collect();
    for (at, task) in tasks.into_iter().enumerate() {
        assert_eq!(task.await.unwrap(), format!("answer {at}"));
    }
    let newest = client.checkpoint(None).await.unwrap();
    assert_eq!(newest.size().0, lock(&cluster).sealed_size());
}

#[tokio::test]
async fn concurrent_lookups_share_one_call_and_each_gets_its_own_result() {
    let (cluster, client) = with_paris().await;
    let spawn_call = |index: usize| {
        let client = client.clone();
        tokio::spawn(async move {
            let request = match index % 2 {
                0 => fields("Capital of France?"),
                _ => fields(&format!("question {index}")),
            };
            client.get_verified::<String>(&request).await.unwrap()
        })
    };
    let before = lock(&cluster).lookups;
    let tasks: Vec<_> = (0..64).map(spawn_call).collect();
    for (at, task) in tasks.into_iter().enumerate() {
        let expected = (at % 2 == 0).then(|| "Paris".to_owned());
        assert_eq!(task.await.unwrap(), expected);
    }
    assert_eq!(lock(&cluster).lookups, before + 1);
}

#[tokio::test]
async fn an_unsealed_value_is_withheld_and_an_unsealed_set_has_no_proof() {
    let (cluster, client) = with_paris().await;
    lock(&cluster).seals = false;
    let request = fields("Still unsealed?");
    let endpoints = [mock::serve(&cluster).await];
    let hasty = mock::builder(&[&cluster], &endpoints)
        .retries_max(2)
        .build()
        .unwrap();
    let set = hasty.set_attested(&request, "yes", HOUR).await.unwrap();
    assert!(set.recorded.sealed.is_none());

    let hasty = mock::builder(&[&cluster], &endpoints)
        .retries_max(2)
        .build()
        .unwrap();
    assert_code(hasty.get_verified::<String>(&request).await, "WITHHELD");

    // The same holds if the last attempt was sent too late to be admitted.
    let mut tries = 0;
    lock(&cluster).gate = Some(Box::new(move |cluster, method, _| {
        if method == "get" {
            tries += 1;
        }
        (tries > 1).then(|| cluster.refused(ErrorCode::DeadlinePassed))
    }));
    assert_code(client.get_verified::<String>(&request).await, "WITHHELD");
    lock(&cluster).gate = None;
    lock(&cluster).seal();
    lock(&cluster).seals = true;

    let sealed = client.receipt(set.recorded.seq()).await.unwrap();
    assert_eq!(sealed.line, set.recorded.line);
    assert!(sealed.sealed.is_some());
    let hit: Option<String> = client.get_verified(&request).await.unwrap();
    assert_eq!(hit.as_deref(), Some("yes"));
}
