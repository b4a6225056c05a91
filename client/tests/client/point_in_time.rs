//! Point-in-time lookups: honest responses and forged ones.

use std::time::Duration;

use candor_client::{ChangeOptions, Client, Moment, PastOutcome};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, MissReason};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_proto::cache_v1::get_as_of_response::Outcome;
use candor_proto::cache_v1::{GetAsOfResponse, MissReason as Wire, PastResult};

use crate::{HOUR, assert_code, fields, with_paris};
use candor_test_support::mock::{MockCluster, Shared, lock};

/// A fixture in which Paris was set, revoked a minute later, and replaced by London.
struct Fixture {
    cluster: Shared,
    client: Client,
    provenance: Fingerprint,
    /// The write of Paris.
    set: Seq,
    revoked: Seq,
}

async fn fixture() -> Fixture {
    let (cluster, client) = with_paris().await;
    let request = fields("Capital of France?");
    let provenance = client.fingerprint(&request).unwrap();
    lock(&cluster).advance(Duration::from_secs(60));
    let hash = sha3_256(b"Paris");
    let options = ChangeOptions::default();
    let revoked = client
        .revoke(provenance, hash, "wrong", options)
        .await
        .unwrap();
    lock(&cluster).advance(Duration::from_secs(60));
    client.set_attested(&request, "London", HOUR).await.unwrap();

    let trail = client.auditlog(&provenance.to_string()).await.unwrap();
    Fixture {
        set: trail.entries[0].entry.seq,
        revoked: revoked.recorded.seq(),
        cluster,
        client,
        provenance,
    }
}

#[tokio::test]
async fn a_formerly_active_value_is_returned_with_its_proof() {
    let fixture = fixture().await;
    let ask = async |moment| {
        fixture
            .client
            .get_as_of(fixture.provenance, moment)
            .await
            .unwrap()
    };
    let lookup = ask(Moment::After(fixture.set)).await;
    let PastOutcome::Value(value) = lookup.outcome() else {
        panic!("{lookup:?}")
    };

    assert_eq!(value.bytes, &b"Paris"[..]);
    assert_eq!(value.held.write_seq, fixture.set);
    let Body::ReadAsOf(read) = &lookup.read().entry.body else {
        panic!("{lookup:?}")
    };

    assert_eq!((read.as_of, read.time), (lookup.size(), None));
    assert_eq!(lookup.past().next, Some(fixture.revoked));
    // The one caveat: no entry can prove that the model was not superseded.
    assert_eq!(lookup.caveats().len(), 1, "{:?}", lookup.caveats());

    let lookup = ask(Moment::After(fixture.revoked)).await;
    assert_eq!(lookup.outcome(), &PastOutcome::Nothing(MissReason::Revoked));
    let between = lock(&fixture.cluster).entry(fixture.revoked.0).time.0 - 1;
    let lookup = ask(Moment::At(Micros(between))).await;
    assert!(
        matches!(lookup.outcome(), PastOutcome::Value(_)),
        "{lookup:?}"
    );
    assert_eq!(lookup.size().0, fixture.revoked.0);
    assert_eq!(lookup.caveats().len(), 2, "{:?}", lookup.caveats());

    // Without the value, its hash is still returned and proved.
    lock(&fixture.cluster).values.remove(&sha3_256(b"Paris"));
    let lookup = ask(Moment::After(fixture.set)).await;
    let PastOutcome::NotKept(held) = lookup.outcome() else {
        panic!("{lookup:?}")
    };
    assert_eq!(held.output_hash, sha3_256(b"Paris"));
}

fn result(response: &mut GetAsOfResponse) -> &mut PastResult {
    match &mut response.outcome {
        Some(Outcome::Active(result)) => result,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn every_forged_point_in_time_response_is_rejected() {
    type Lie = fn(&mut MockCluster, &mut GetAsOfResponse);
    let nothing: Lie = |_, response| {
        response.outcome = Some(Outcome::Miss(candor_proto::cache_v1::Miss {
            reason: Wire::Absent.into(),
            successor: String::new(),
        }));
    };
    let lies: [(&str, Lie); 12] = [
        ("other bytes", |_, r| {
            result(r).value = Some((&b"London"[..]).into())
        }),
        ("the newer result", |_, r| {
            let value = result(r);
            value.value = Some((&b"London"[..]).into());
            value.output_hash = format!("sha3-256:{}", hex::encode(sha3_256(b"London")));
            value.version = 2;
        }),
        ("another version", |_, r| result(r).version = 2),
        ("another write", |_, r| result(r).write_seq += 1),
        ("another media type", |_, r| result(r).media_type.push('x')),
        ("nothing", nothing),
        ("no outcome", |_, r| r.outcome = None),
        ("another size", |_, r| r.size += 1),
        ("another time", |_, r| r.time.as_mut().unwrap().seconds += 1),
        ("no entry of then", |_, r| r.moment = None),
        ("another entry of then", |cluster, r| {
            let under = r.checkpoint.as_ref().unwrap().size;
            r.moment = Some(cluster.proof(r.size, under));
        }),
        ("an earlier question's entry", |cluster, r| {
            let under = r.checkpoint.as_ref().unwrap().size;
            let own = r.recorded.as_mut().unwrap();
            own.seq = r.size - 1;
            own.proof = Some(cluster.proof(r.size - 1, under));
        }),
    ];
    for (what, lie) in lies {
        let fixture = fixture().await;
        lock(&fixture.cluster).lie_past = Some(Box::new(lie));
        let outcome = fixture
            .client
            .get_as_of(fixture.provenance, Moment::After(fixture.set));
        let error = outcome.await.expect_err(what);
        assert_eq!(error.code(), "UNPROVEN", "{what}: {error}");
    }
}

#[tokio::test]
async fn a_result_that_was_not_active_then_is_rejected_despite_correct_bytes() {
    let fixture = fixture().await;
    let ask = async |moment| fixture.client.get_as_of(fixture.provenance, moment).await;
    // Serve a result that had been revoked by then.
    let hash = sha3_256(b"Paris");
    lock(&fixture.cluster).lie_past = Some(Box::new(move |cluster, response| {
        response.outcome = Some(Outcome::Active(PastResult {
            value: Some(cluster.values[&hash].clone().into()),
            media_type: "text/plain; charset=utf-8".to_owned(),
            write_seq: 1,
            version: 1,
            output_hash: format!("sha3-256:{}", hex::encode(hash)),
            write: None,
        }));
    }));
    assert_code(ask(Moment::After(fixture.revoked)).await, "UNPROVEN");
}
