//! A tenant key changes nothing for the caller, and hides inputs and outputs from everyone else.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use candor_client::Metadata;
use candor_client::{
    Client, Error, GetOptions, Lookup, OpenError, Parameters, SetItem, SetOptions, TenantKey,
    Verified,
};
use candor_ledger::digest::{TaggedDigest, sha3_256, sha256_parts};
use candor_ledger::entry::{Body, Entry, Write};

use crate::{HOUR, assert_code, fields, keys};
use candor_test_support::mock::{self, MockCluster, Shared, bytes_from, lock};

fn key(seed: &str) -> TenantKey {
    TenantKey::generate(mock::TENANT, &mut bytes_from(seed)).unwrap()
}

fn keyed_client(cluster: &Shared, served: &str, seed: &str) -> Client {
    let builder = mock::builder(&[cluster], &[served.to_owned()]);
    builder.tenant_key(key(seed)).build().unwrap()
}

fn writes(cluster: &Shared) -> Vec<Write> {
    let written = |line: &Vec<u8>| match Entry::parse(line).unwrap().body {
        Body::Write(write) => Some(*write),
        _ => None,
    };
    lock(cluster).entries.iter().filter_map(written).collect()
}

/// Returns the encodings and digests that someone who guessed the input would search for.
fn derived_forms(input: &str) -> Vec<Vec<u8>> {
    let input = input.as_bytes();
    let mut found = vec![input.to_vec()];
    for digest in [sha3_256(input), sha256_parts(&[input])] {
        found.push(digest.to_vec());
        found.push(hex::encode(digest).into_bytes());
        found.push(BASE64_STANDARD.encode(digest).into_bytes());
        found.push(BASE64_URL_SAFE_NO_PAD.encode(digest).into_bytes());
    }
    found
}

#[tokio::test]
async fn truncation_is_reported_with_and_without_a_tenant_key() {
    let cluster = MockCluster::new(&keys()).shared();
    let served = mock::serve(&cluster).await;
    let plain = mock::client(&[&cluster], std::slice::from_ref(&served));
    for client in [plain, keyed_client(&cluster, &served, "tenant")] {
        let options = SetOptions::default().with_finish_reason("length").unwrap();
        let truncated = fields("Tell me all");
        client
            .set(&truncated, "First,", HOUR, options)
            .await
            .unwrap();
        let read: Verified<String> = client.get_verified(&truncated).await.unwrap().unwrap();
        let reason = read.finish_reason().unwrap();
        assert_eq!(reason, "length");
        assert!(candor_client::is_truncated(&reason));
        assert!(
            read.provenance()
                .media_type
                .starts_with("text/plain; charset=utf-8;")
        );

        // A complete provider response includes its finish reason. Other text has none.
        let complete = r#"{"type":"message","stop_reason":"end_turn","content":[]}"#;
        for (prompt, output, reason) in [("b", complete, Some("end_turn")), ("c", "Paris", None)] {
            client
                .set_attested(&fields(prompt), output, HOUR)
                .await
                .unwrap();
            let read: Verified = client.get_verified(&fields(prompt)).await.unwrap().unwrap();
            assert_eq!(read.finish_reason().as_deref(), reason);
        }
    }

    let recorded: Vec<_> = writes(&cluster)
        .into_iter()
        .map(|write| write.media_type)
        .collect();
    assert!(recorded[0].ends_with("finish-reason=length"));
    assert!(!recorded[3].contains("length"), "{recorded:?}");
    for bad in ["", "a b", "a;b"] {
        assert_eq!(
            SetOptions::default()
                .with_finish_reason(bad)
                .unwrap_err()
                .field,
            "finish_reason"
        );
    }
}

#[tokio::test]
async fn a_tenant_key_leaves_nothing_guessable_and_changes_nothing_for_the_caller() {
    let cluster = MockCluster::new(&keys()).shared();
    let served = mock::serve(&cluster).await;
    let client = keyed_client(&cluster, &served, "tenant");
    let inputs = ["Capital of France?", "be brief", "[the context]", "mallory"];
    let request = || {
        let mut request = fields(inputs[0]);
        request.system_prompt_hash = hex::encode(sha3_256(inputs[1].as_bytes()));
        let context = Parameters::new().with_digest_of("context", inputs[2].as_bytes());
        request.with_parameters(context.with("seed", 7))
    };
    let options = SetOptions {
        told: Metadata {
            person: Some(TaggedDigest::sha3(sha3_256(inputs[3].as_bytes()))),
            ..Metadata::default()
        },
        ..SetOptions::default()
    };
    client
        .set(&request(), "Paris", HOUR, options)
        .await
        .unwrap();

    let read: Verified<String> = client.get_verified(&request()).await.unwrap().unwrap();
    assert_eq!(read.value(), "Paris");
    assert_eq!(read.provenance().media_type, "text/plain; charset=utf-8");
    assert_eq!(
        read.provenance().fingerprint,
        client.fingerprint(&request()).unwrap()
    );

    let semantic = request().semantic(hex::encode(sha3_256(b"France's capital?")), "0.97");
    client.set_attested(&semantic, "Paris", HOUR).await.unwrap();
    let items = vec![SetItem::new(&fields("2 + 2?"), "4", HOUR).unwrap()];
    for set in client.set_batch(items, None, None).await.unwrap() {
        set.unwrap();
    }

    let found = client
        .get_batch(&[&fields("2 + 2?"), &semantic], GetOptions::default())
        .await
        .unwrap();
    for (found, value) in found.into_iter().zip(["4", "Paris"]) {
        let Lookup::Hit(hit) = found.unwrap() else {
            panic!("a miss")
        };
        assert_eq!(hit.value(), value.as_bytes());
    }

    let outputs: Vec<_> = writes(&cluster)
        .iter()
        .map(|write| write.output_hash)
        .collect();
    assert_eq!(outputs[0], outputs[1], "equal outputs compare equal");
    assert_ne!(outputs[0], outputs[2]);

    let cluster = lock(&cluster);
    let haystack: Vec<&[u8]> = cluster
        .entries
        .iter()
        .chain(cluster.values.values())
        .map(Vec::as_slice)
        .collect();
    for input in [&inputs[..], &["France's capital?", "Paris", "2 + 2?"]].concat() {
        for needle in derived_forms(input) {
            let holds = |hay: &&&[u8]| hay.windows(needle.len()).any(|part| part == needle);
            let found = haystack.iter().find(holds);
            assert!(found.is_none(), "a function of `{input}` is out");
        }
    }
}

#[tokio::test]
async fn values_written_with_another_key_or_none_are_never_returned() {
    let cluster = MockCluster::new(&keys()).shared();
    let served = mock::serve(&cluster).await;
    let plain = mock::client(&[&cluster], std::slice::from_ref(&served));
    let ours = keyed_client(&cluster, &served, "ours");
    let theirs = keyed_client(&cluster, &served, "theirs");
    let request = fields("Capital of France?");
    ours.set_attested(&request, "Paris", HOUR).await.unwrap();
    assert_eq!(theirs.get_verified::<String>(&request).await.unwrap(), None);
    assert_eq!(plain.get_verified::<String>(&request).await.unwrap(), None);

    // Anyone can look up the fingerprint from the ledger, but only the key decrypts the value.
    let fingerprint = ours.fingerprint(&request).unwrap();
    let look_up = |client: Client| async move {
        client
            .look_up(fingerprint, None, GetOptions::default())
            .await
    };
    let Lookup::Hit(hit) = look_up(plain.clone()).await.unwrap() else {
        panic!("a miss")
    };

    assert!(
        hit.provenance()
            .media_type
            .starts_with("application/vnd.candor.aes-siv")
    );
    assert_ne!(hit.value(), b"Paris".as_slice());

    let error = assert_code(look_up(theirs).await, "NOT_OPENED");
    assert!(matches!(
        error,
        Error::NotOpened {
            problem: OpenError::OtherKey { .. },
            ..
        }
    ));

    // A writer without the key can still copy pseudonyms from the ledger.
    let copied = writes(&cluster).remove(0).fields;
    let output_hash = sha3_256(hit.value());
    let change = candor_client::ChangeOptions::default();
    ours.revoke(fingerprint, output_hash, "wrong", change)
        .await
        .unwrap();
    plain.set_attested(&copied, "Lyon", HOUR).await.unwrap();

    let error = assert_code(ours.get_verified::<String>(&request).await, "NOT_OPENED");
    assert!(matches!(
        error,
        Error::NotOpened {
            problem: OpenError::NotSealed(_),
            ..
        }
    ));
}
