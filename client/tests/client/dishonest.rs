//! Every false response to a get or a set is rejected and attributed to the endpoint that sent it.

use std::time::Duration;

use candor_client::{Client, Error, FingerprintFields, GetOptions, ResultOnlyFields, Unproven};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::fingerprint::FingerprintFields as LedgerFields;
use candor_ledger::ids::RequestId;
use candor_ledger::note::Note;
use candor_ledger::rules::{self, Operation};
use candor_proto::audit_v1::{Acknowledgement, Proof};
use candor_proto::cache_v1 as wire;
use candor_proto::cache_v1::get_result::Outcome;

use crate::{HOUR, assert_code, fields, keys, with_paris};
use candor_test_support::mock::{self, Keys, MockCluster, Shared, lock};

type Lie = fn(&mut MockCluster, &mut wire::GetResponse);

fn hit(response: &mut wire::GetResponse) -> &mut wire::Hit {
    match response.result.as_mut().unwrap().outcome.as_mut().unwrap() {
        Outcome::Hit(hit) => hit,
        other => panic!("{other:?}"),
    }
}

fn write(response: &mut wire::GetResponse) -> &mut Proof {
    hit(response).write.as_mut().unwrap()
}

fn read(response: &mut wire::GetResponse) -> &mut Proof {
    response
        .result
        .as_mut()
        .unwrap()
        .recorded
        .as_mut()
        .unwrap()
        .proof
        .as_mut()
        .unwrap()
}

fn flip(bytes: &mut bytes::Bytes, at: usize) {
    let mut changed = bytes.to_vec();
    changed[at] ^= 1;
    *bytes = changed.into();
}

/// Substitutes another ledger entry for the write.
fn show_write(cluster: &MockCluster, response: &mut wire::GetResponse, seq: u64) {
    let size = response.checkpoint.as_ref().unwrap().size;
    hit(response).write_seq = seq;
    *write(response) = cluster.proof(seq, size);
    change_read(response, |entry| {
        if let Body::ReadHit(read) = &mut entry.body {
            read.write_seq.0 = seq;
        }
    });
}

/// Modifies the read entry. It is unsealed, so the node can put anything in it.
fn change_read(response: &mut wire::GetResponse, change: impl FnOnce(&mut Entry)) {
    let mut entry = Entry::parse(&read(response).entry).unwrap();
    change(&mut entry);
    read(response).entry = entry.encode().into();
}

/// Substitutes another checkpoint, with matching inclusion paths.
fn show_note(cluster: &MockCluster, response: &mut wire::GetResponse, note: String) {
    let checkpoint = response.checkpoint.as_mut().unwrap();
    checkpoint.note = note.into();
    let size = checkpoint.size;
    *write(response) = cluster.proof(hit(response).write_seq, size);
}

const LIES: &[(&str, Lie)] = &[
    ("other bytes", |_, r| hit(r).value = "Lyon".into()),
    ("no bytes", |_, r| hit(r).value = "".into()),
    ("another hash beside them", |_, r| {
        hit(r).output_hash = format!("sha3-256:{:064}", 0)
    }),
    ("another media type", |_, r| {
        hit(r).media_type = "text/html".to_owned()
    }),
    ("another version", |_, r| hit(r).version = 2),
    ("a changed write", |_, r| flip(&mut write(r).entry, 20)),
    ("a write elsewhere", |_, r| write(r).index -= 1),
    ("a write beyond the checkpoint", |_, r| {
        write(r).index = 1 << 40
    }),
    ("a changed path", |_, r| flip(&mut write(r).path[0], 31)),
    ("a short path", |_, r| drop(write(r).path.pop())),
    ("a long path", |_, r| write(r).path.push(vec![0; 32].into())),
    ("a hash of 31 bytes", |_, r| {
        write(r).path[0] = vec![0; 31].into()
    }),
    ("a proof of another size", |_, r| write(r).size -= 1),
    ("no write", |_, r| hit(r).write = None),
    ("a write that claims no proof", |_, r| write(r).size = 0),
    ("another prompt's write", |cluster, r| {
        let other = find_entry(cluster, "Capital of Italy?");
        show_write(cluster, r, other);
        hit(r).value = "Rome".into();
        hit(r).output_hash = tagged_output(cluster, other);
    }),
    ("another tenant's write", |cluster, r| {
        let other = other_tenants_write(cluster);
        show_write(cluster, r, other);
    }),
    ("an entry that is no write", |cluster, r| {
        show_write(cluster, r, 0)
    }),
    ("a read without its request", |_, r| {
        change_read(r, |entry| {
            let other = "0196cdd0-0000-7000-8000-000000000000";
            entry.request_id = Some(RequestId::parse(other).unwrap());
        });
    }),
    ("another tenant's read", |_, r| {
        change_read(r, |entry| entry.tenant = "other".to_owned())
    }),
    ("a read of another subject", |_, r| {
        change_read(r, |entry| entry.subject = Subject::Decision("x".to_owned()));
    }),
    ("a read of other bytes", |_, r| {
        change_read(r, |entry| {
            if let Body::ReadHit(read) = &mut entry.body {
                read.output_hash = [9; 32];
            }
        });
    }),
    ("a read of another version", |_, r| {
        change_read(r, |entry| {
            if let Body::ReadHit(read) = &mut entry.body {
                read.version = 2;
            }
        });
    }),
    ("another place of the write beside it", |_, r| {
        hit(r).write_seq += 1;
    }),
    ("a read of another write", |_, r| {
        change_read(r, |entry| {
            if let Body::ReadHit(read) = &mut entry.body {
                read.write_seq.0 += 1;
            }
        });
    }),
    ("a read for a prompt that was never asked", |_, r| {
        change_read(r, |entry| {
            if let Body::ReadHit(read) = &mut entry.body {
                read.semantic = Some(candor_ledger::entry::SemanticMatch {
                    original_prompt_hash: candor_ledger::digest::TaggedDigest::sha3([5; 32]),
                    similarity: candor_ledger::decimal::Decimal::parse("0.9").unwrap(),
                });
            }
        });
    }),
    ("a read before the write", |cluster, r| {
        let seq = write(r).index - 1;
        change_read(r, |entry| entry.seq.0 = seq);
        read(r).index = seq;
        r.result.as_mut().unwrap().recorded.as_mut().unwrap().seq = seq;
        assert!(seq < cluster.size());
    }),
    ("a read that is a miss", |_, r| {
        change_read(r, |entry| {
            entry.body = Body::ReadMiss(candor_ledger::entry::ReadMiss {
                reason: candor_ledger::entry::MissReason::Absent,
            });
        });
    }),
    ("a read elsewhere", |_, r| read(r).index += 1),
    ("another seq", |_, r| {
        r.result.as_mut().unwrap().recorded.as_mut().unwrap().seq += 1
    }),
    ("a read said to be sealed", |_, r| {
        let recorded = r.result.as_mut().unwrap().recorded.as_mut().unwrap();
        recorded.acknowledgement = Acknowledgement::Sealed.into();
    }),
    ("a read with a false proof", |cluster, r| {
        let size = r.checkpoint.as_ref().unwrap().size;
        let path = cluster.proof(write(r).index, size).path;
        let read = read(r);
        (read.size, read.path) = (size, path);
    }),
    ("no read", |_, r| r.result.as_mut().unwrap().recorded = None),
    ("no outcome", |_, r| {
        r.result.as_mut().unwrap().outcome = None
    }),
    ("no result", |_, r| r.result = None),
    ("no checkpoint", |_, r| r.checkpoint = None),
    ("a checkpoint without its note", |_, r| {
        r.checkpoint.as_mut().unwrap().note.clear()
    }),
    ("a note of another size", |_, r| {
        r.checkpoint.as_mut().unwrap().size -= 1
    }),
    ("two log signatures", |cluster, r| {
        let mut note =
            Note::parse(cluster.notes[&r.checkpoint.as_ref().unwrap().size].as_bytes()).unwrap();
        note.signatures.remove(1);
        show_note(cluster, r, note.encode());
    }),
    ("one node's cosignature", |cluster, r| {
        let note =
            Note::parse(cluster.notes[&r.checkpoint.as_ref().unwrap().size].as_bytes()).unwrap();
        show_note(cluster, r, cluster.keys.sign(&note.text, 1));
    }),
    ("keys of its own", |cluster, r| {
        let note =
            Note::parse(cluster.notes[&r.checkpoint.as_ref().unwrap().size].as_bytes()).unwrap();
        let own = Keys::new("own");
        let keyset = |keys: &Keys| candor_ledger::checkpoint::Checkpoint {
            keyset: keys.log.key_set().id(),
            ..candor_ledger::checkpoint::Checkpoint::parse(&note.text).unwrap()
        };
        let signed = own.sign(&keyset(&own).text(), 3);
        show_note(cluster, r, signed);
    }),
    ("a changed signature", |_, r| {
        let note = &mut r.checkpoint.as_mut().unwrap().note;
        let changed = String::from_utf8(note.to_vec()).unwrap();
        let at = changed.rfind(' ').unwrap() + 40;
        let mut changed = changed.into_bytes();
        changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
        *note = changed.into();
    }),
    ("a changed root", |_, r| {
        let note = &mut r.checkpoint.as_mut().unwrap().note;
        let text = String::from_utf8(note.to_vec()).unwrap();
        let root = text.lines().nth(2).unwrap().to_owned();
        let other = format!("{}=", "A".repeat(43));
        *note = text.replace(&root, &other).into();
    }),
];

fn tagged_output(cluster: &MockCluster, seq: u64) -> String {
    let Body::Write(write) = cluster.entry(seq).body else {
        panic!("no write")
    };
    candor_ledger::digest::TaggedDigest::sha3(write.output_hash).to_string()
}

/// Returns the sequence number of this tenant's write for a prompt.
fn find_entry(cluster: &MockCluster, prompt: &str) -> u64 {
    let wanted = candor_client::Fields::to_fingerprint_fields(&fields(prompt)).unwrap();
    let is_it = |seq: &u64| match cluster.entry(*seq).body {
        Body::Write(write) => write.fields == wanted,
        _ => false,
    };
    (0..cluster.size()).find(is_it).unwrap()
}

fn other_tenants_write(cluster: &MockCluster) -> u64 {
    (0..cluster.size())
        .find(|seq| cluster.entry(*seq).tenant == "other")
        .unwrap()
}

/// Sets the same output with the same fields for another tenant.
fn set_for_other_tenant(cluster: &mut MockCluster, of: FingerprintFields) {
    let wanted = candor_client::Fields::to_fingerprint_fields(&of).unwrap();
    let millis = cluster.now.as_millis();
    let id = format!(
        "{:08x}-{:04x}-7000-8000-000000000001",
        millis >> 16,
        millis & 0xffff
    );
    let set = set_operation(wanted, b"Paris");
    cluster.ask("other", RequestId::parse(&id).unwrap(), set);
}

fn set_operation(fields: LedgerFields, output: &[u8]) -> Operation {
    Operation::Set(Box::new(rules::Set {
        fields,
        output_hash: candor_ledger::digest::sha3_256(output),
        output_len: u64::try_from(output.len()).unwrap(),
        media_type: "text/plain; charset=utf-8".to_owned(),
        ttl_ms: 3_600_000,
        told: candor_client::Metadata::default(),
        semantic: None,
    }))
}

/// Creates a new client, so that the node has to send the checkpoint's note.
async fn fresh_client(cluster: &Shared) -> Client {
    mock::client(&[cluster], &[mock::serve(cluster).await])
}

#[tokio::test]
async fn every_forged_hit_is_rejected() {
    let (cluster, client) = with_paris().await;
    client
        .set_attested(&fields("Capital of Italy?"), "Rome", HOUR)
        .await
        .unwrap();
    set_for_other_tenant(&mut lock(&cluster), fields("Capital of France?"));
    lock(&cluster).seal();
    let request = fields("Capital of France?");
    for (what, lie) in LIES {
        let client = fresh_client(&cluster).await;
        lock(&cluster).lie_get = Some(Box::new(lie));
        let error = client
            .get_verified::<String>(&request)
            .await
            .expect_err(what);
        assert_eq!(error.code(), "UNPROVEN", "{what}: {error}");
        lock(&cluster).lie_get = None;

        // The client distrusts the endpoint, not the log.
        let honest: Option<String> = client.get_verified(&request).await.unwrap();
        assert_eq!(honest.as_deref(), Some("Paris"), "{what}");
    }
}

#[tokio::test]
async fn a_write_is_proved_once_and_cannot_be_substituted() {
    let (cluster, client) = with_paris().await;
    let request = fields("Capital of France?");
    let without_write = |another: u64| {
        let lie = move |_: &mut MockCluster, response: &mut wire::GetResponse| {
            hit(response).write = None;
            hit(response).write_seq += another;
        };
        lock(&cluster).lie_get = Some(Box::new(lie));
    };
    without_write(0);
    assert_code(client.get_verified::<String>(&request).await, "UNPROVEN");

    lock(&cluster).lie_get = None;
    let client = fresh_client(&cluster).await;
    let first: Option<String> = client.get_verified(&request).await.unwrap();
    without_write(0);
    let second: Option<String> = client.get_verified(&request).await.unwrap();
    assert_eq!((first.as_deref(), second), (Some("Paris"), first.clone()));
    without_write(1);
    assert_code(client.get_verified::<String>(&request).await, "UNPROVEN");
}

#[tokio::test]
async fn the_client_fails_over_from_a_dishonest_node() {
    let (cluster, _) = with_paris().await;
    let liar = lock(&cluster).fork().shared();
    lock(&liar).lie_get = Some(Box::new(|_, response| hit(response).value = "Lyon".into()));
    let endpoints = [mock::serve(&liar).await, mock::serve(&cluster).await];
    let client = mock::client(&[&cluster], &endpoints);
    let request = fields("Capital of France?");
    for _ in 0..3 {
        let value: Option<String> = client.get_verified(&request).await.unwrap();
        assert_eq!(value.as_deref(), Some("Paris"));
    }

    assert_eq!(lock(&liar).requests.len(), 1);
    // The caller would not notice the false response otherwise.
    let [penalty] = client.endpoint_penalties().try_into().unwrap();
    assert_eq!(
        (penalty.endpoint.as_ref(), penalty.answers),
        (Some(&endpoints[0]), 1)
    );
    assert!(
        penalty.last.contains("the hash of the value"),
        "{penalty:?}"
    );

    // All attempts of the first request had the same id.
    assert_eq!(
        lock(&liar).requests[0].1,
        lock(&cluster).requests.iter().rev().nth(2).unwrap().1
    );
}

#[tokio::test]
async fn checkpoint_age_is_checked_against_the_local_clock() {
    let (cluster, client) = with_paris().await;
    let request = fields("Capital of France?");
    let endpoints = [mock::serve(&cluster).await];
    let hasty = mock::builder(&[&cluster], &endpoints)
        .retries_max(2)
        .build()
        .unwrap();
    let options = GetOptions {
        max_age: Some(Duration::from_secs(1)),
        ..GetOptions::default()
    };

    // The node keeps returning the same checkpoint: first within the clock tolerance, then beyond
    // it.
    let size = lock(&cluster).sealed_size();
    let stick = move |cluster: &mut MockCluster, response: &mut wire::GetResponse| {
        response.checkpoint = Some(cluster.checkpoint(size, 0));
        *write(response) = cluster.proof(hit(response).write_seq, size);
        *read(response) = cluster.proof(read(response).index, 0);
        let recorded = response.result.as_mut().unwrap().recorded.as_mut().unwrap();
        recorded.acknowledgement = Acknowledgement::Committed.into();
    };
    lock(&cluster).lie_get = Some(Box::new(stick));
    lock(&cluster).advance(Duration::from_secs(6));
    client.get(&request, options).await.unwrap();
    lock(&cluster).advance(Duration::from_micros(1));
    assert_code(hasty.get(&request, options).await, "STALE");

    // A checkpoint dated in the future would appear fresh for too long.
    lock(&cluster).now.0 -= 11_000_002;
    let problem = assert_code(client.get(&request, options).await, "UNPROVEN");
    assert!(
        problem.to_string().contains("the time of the seal"),
        "{problem}"
    );
}

#[tokio::test]
async fn an_expired_result_is_rejected_even_if_a_node_serves_it() {
    let (cluster, client) = with_paris().await;
    let request = fields("Capital of France?");
    // The node's clock stands still while the client's advances.
    let frozen = lock(&cluster).fork().shared();
    let endpoint = mock::serve(&frozen).await;
    let client_of_frozen = mock::client(&[&cluster], std::slice::from_ref(&endpoint));
    let options = GetOptions {
        max_age: Some(Duration::from_secs(86_400)),
        ..GetOptions::default()
    };
    lock(&cluster).advance(HOUR + Duration::from_secs(4));
    client_of_frozen.get(&request, options).await.unwrap();
    lock(&cluster).advance(Duration::from_secs(1));

    let problem = assert_code(client_of_frozen.get(&request, options).await, "UNPROVEN");
    assert!(problem.to_string().contains("the deadline"), "{problem}");
    let none: Option<String> = client.get_verified(&request).await.unwrap();
    assert_eq!(none, None);
}

#[tokio::test]
async fn a_result_only_write_is_never_accepted_as_a_hit() {
    let (cluster, client) = with_paris().await;
    let request = ResultOnlyFields {
        model_version: "fraud-7".to_owned(),
        computation_type: "fraud-score".to_owned(),
        parameters: candor_client::Parameters::new(),
        hardware_class: "cpu".to_owned(),
    };
    let set = client.set_attested(&request, "0.2", HOUR).await.unwrap();
    let seq = set.recorded.seq().0;
    lock(&cluster).lie_get = Some(Box::new(move |cluster, response| {
        let size = cluster.sealed_size();
        let Body::Write(held) = cluster.entry(seq).body else {
            panic!("no write")
        };

        let mut entry = Entry::parse(&read(response).entry).unwrap();
        let of_write = cluster.entry(seq);
        (entry.tenant, entry.subject) = (of_write.tenant, of_write.subject);
        entry.request_id = cluster.requests.last().map(|(_, id)| *id);
        entry.body = Body::ReadHit(candor_ledger::entry::ReadHit {
            write_seq: candor_ledger::ids::Seq(seq),
            version: 1,
            output_hash: held.output_hash,
            semantic: None,
        });
        read(response).entry = entry.encode().into();
        response.result.as_mut().unwrap().outcome = Some(Outcome::Hit(wire::Hit {
            value: "0.2".into(),
            media_type: held.media_type.clone(),
            write_seq: seq,
            version: 1,
            output_hash: tagged_output(cluster, seq),
            write: Some(cluster.proof(seq, size)),
        }));
        response.checkpoint = Some(cluster.checkpoint(size, 0));
    }));

    let found = client
        .look_up(set.fingerprint, None, GetOptions::default())
        .await;
    let problem = assert_code(found, "UNPROVEN");
    assert!(problem.to_string().contains("the pattern"), "{problem}");
}

#[tokio::test]
async fn every_forged_miss_is_rejected() {
    let (cluster, client) = with_paris().await;
    let request = fields("Capital of Chad?");
    type MissLie = fn(&mut wire::Miss);
    let lies: [MissLie; 3] = [
        |miss| miss.reason = wire::MissReason::Revoked.into(),
        |miss| miss.reason = 77,
        |miss| miss.successor = "model:a/b".to_owned(),
    ];
    for lie in lies {
        lock(&cluster).lie_get = Some(Box::new(move |_, response| {
            match response.result.as_mut().unwrap().outcome.as_mut().unwrap() {
                Outcome::Miss(miss) => lie(miss),
                other => panic!("{other:?}"),
            }
        }));
        assert_code(client.get_verified::<String>(&request).await, "UNPROVEN");
    }
}

#[tokio::test]
async fn a_set_recorded_differently_than_sent_is_not_attested() {
    let (cluster, client) = with_paris().await;
    type SetLie = fn(&mut wire::SetResponse);
    fn change(
        response: &mut wire::SetResponse,
        change: impl FnOnce(&mut candor_ledger::entry::Write),
    ) {
        let recorded = response.result.as_mut().unwrap().recorded.as_mut().unwrap();
        let proof = recorded.proof.as_mut().unwrap();
        let mut entry = Entry::parse(&proof.entry).unwrap();
        let Body::Write(write) = &mut entry.body else {
            panic!("no write")
        };

        change(write);
        proof.entry = entry.encode().into();
        // Claim that the entry is only committed, so that only its contents can be checked.
        (proof.size, proof.path) = (0, Vec::new());
        recorded.acknowledgement = Acknowledgement::Committed.into();
    }
    fn outcome(response: &mut wire::SetResponse) -> &mut wire::set_result::Outcome {
        response.result.as_mut().unwrap().outcome.as_mut().unwrap()
    }
    let lies: [(&str, SetLie); 10] = [
        ("another deadline, twice", |r| {
            change(r, |write| write.ttl_ms += 1_000);
            if let wire::set_result::Outcome::Written(written) = outcome(r) {
                written.expires.as_mut().unwrap().seconds += 1;
            }
        }),
        ("other bytes", |r| {
            change(r, |write| write.output_hash = [1; 32])
        }),
        ("another length", |r| {
            change(r, |write| write.output_len += 1)
        }),
        ("another deadline", |r| change(r, |write| write.ttl_ms -= 1)),
        ("another media type", |r| {
            change(r, |write| write.media_type = "a/b".to_owned())
        }),
        ("other conditions", |r| {
            change(r, |write| {
                if let LedgerFields::Exact(fields) = &mut write.fields {
                    fields.temperature = "0.9".to_owned();
                }
            });
        }),
        ("added metadata", |r| {
            change(r, |write| write.told.input_tokens = Some(1))
        }),
        ("another version", |r| change(r, |write| write.version = 7)),
        ("a conflict that is none", |r| {
            *outcome(r) = wire::set_result::Outcome::Conflict(wire::Conflict::default());
        }),
        ("a refusal that is none", |r| {
            let refused = candor_proto::audit_v1::Refused {
                reason: "revoked".to_owned(),
                ..Default::default()
            };
            *outcome(r) = wire::set_result::Outcome::Refused(refused);
        }),
    ];
    for (at, (what, lie)) in lies.into_iter().enumerate() {
        lock(&cluster).lie_set = Some(Box::new(move |_, response| lie(response)));
        let request = fields(&format!("lie {at}"));
        // It is unknown whether the dishonest node recorded it, so the caller gets the id to find
        // out.
        let error = client
            .set_attested(&request, "true", HOUR)
            .await
            .expect_err(what);
        let Error::OutcomeUnknown { request_id, last } = error else {
            panic!("{what}: {error}")
        };

        assert!(last.contains("UNPROVEN"), "{what}: {last}");
        let found = client.receipt_of(request_id).await.unwrap();
        assert_eq!(found.entry.request_id, Some(request_id));
    }
}

#[tokio::test]
async fn a_verification_error_names_the_check_and_the_endpoint() {
    let (cluster, client) = with_paris().await;
    lock(&cluster).lie_get = Some(Box::new(|_, response| {
        flip(&mut write(response).path[0], 0)
    }));
    let error = assert_code(
        client
            .get_verified::<String>(&fields("Capital of France?"))
            .await,
        "UNPROVEN",
    );
    assert_eq!(error.fault(), candor_client::Fault::Endpoint);

    let Error::Unproven { endpoint, problem } = error else {
        panic!("{error}")
    };
    assert!(endpoint.starts_with("http://127.0.0.1:"));
    assert!(matches!(problem, Unproven::Inclusion { .. }), "{problem}");
    let _ = keys();
}
