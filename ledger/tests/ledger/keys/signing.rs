use super::fixture::{ORIGIN, bytes_from, checkpoint, cosigner, log_keys};
use candor_ledger::entry::{Attestation, Subject, Verdict};
use candor_ledger::ids::TreeSize;
use candor_ledger::signature::{Algorithm, KeySet, KeySetError, ORIGIN_LEN_MAX, SUITE_1};
use candor_ledger::signing::*;
use candor_ledger::tree::NodeHash;

#[test]
fn signing_is_hedged_where_the_family_can_and_verifies() {
    let keys = log_keys("a");
    let text = checkpoint(&keys, 5, NodeHash([7; 32])).text();
    let sign = |seed| keys.sign(text.as_bytes(), &mut bytes_from(seed)).unwrap();
    let once = sign("x");
    let again = sign("x");
    let other = sign("y");
    assert_eq!(once, again, "randomness comes from the caller alone");
    for (at, key) in keys.key_set().keys().iter().enumerate() {
        let hedged = key.kind().algorithm() != Algorithm::Ed25519;
        assert_eq!(once[at] != other[at], hedged);
        assert_eq!(once[at].blob.len(), key.kind().algorithm().signature_len());
        key.verify(&text, &other[at].blob).unwrap();
    }
}

#[test]
fn key_files_round_trip_and_must_be_canonical() {
    let log = log_keys("a");
    let node = cosigner(7);
    let attest = AttestKey::generate(&mut bytes_from("attest")).unwrap();
    let text = log.to_secret_text();
    let read = SigningKeys::parse_secret_text(&text).ok().unwrap();
    assert_eq!(read.key_set(), log.key_set());

    let read = CosignerKey::parse_secret_text(&node.to_secret_text())
        .ok()
        .unwrap();
    assert_eq!(read.public(), node.public());
    let read = AttestKey::parse_secret_text(&attest.to_secret_text())
        .ok()
        .unwrap();
    assert_eq!(read.public_key(), attest.public_key());

    assert!(text.starts_with("candor-log-keys v1\norigin log.example/audit\nsuite 1\nsecret "));
    let refused = |text: &str| SigningKeys::parse_secret_text(text).err();
    for (from, to, line) in [
        ("v1", "v2", 1),
        ("origin ", "origin: ", 2),
        ("suite 1", "suite 2", 3),
        ("ed25519", "ml-dsa-65", 4),
        ("secret ml-dsa-65", "secret ml-dsa-44", 5),
    ] {
        let error = refused(&text.replacen(from, to, 1)).unwrap();
        let named = matches!(error, KeyFileError::Line { line: l, .. } if l == line);
        assert!(named, "{to}: {error}");
    }

    for other in [
        text.replace('\n', "\r\n"),
        format!("{}\n", text.as_str()),
        text.trim_end().to_owned(),
    ] {
        assert_eq!(refused(&other), Some(KeyFileError::NotCanonical));
    }

    let other_origin = text.replacen(ORIGIN, "log.example/a b", 1);
    assert!(matches!(
        refused(&other_origin),
        Some(KeyFileError::Keys(_))
    ));
}

#[test]
fn a_damaged_slh_dsa_secret_is_refused_when_it_is_read() {
    let text = log_keys("a").to_secret_text();
    let secret = text.lines().nth(5).unwrap().rsplit(' ').next().unwrap();
    let bytes = candor_ledger::internal::parse_base64(secret).unwrap();
    assert_eq!(bytes.len(), 64);
    for at in [0, 16, 32, 48, 63] {
        let mut bytes = bytes.clone();
        bytes[at] ^= 1;
        let damaged = text.replace(secret, &candor_ledger::internal::base64(&bytes));
        let error = SigningKeys::parse_secret_text(&damaged).err();
        // A bit flip in SK.prf leaves a valid key, because it affects only the hedging.
        let want = KeyFileError::Secret {
            line: 6,
            algorithm: Algorithm::SlhDsaSha2128f,
        };
        assert_eq!(error, (at != 16).then_some(want), "byte {at}");
    }
}

#[test]
fn attest_keys_sign_attestations_only() {
    let key = AttestKey::generate(&mut bytes_from("attest")).unwrap();
    let attestation = Attestation {
        result: Verdict::Proved,
        size: TreeSize(9),
        root: [7; 32],
        auditor: [0; 32],
        signature: [0; 64],
        request: [0; 32],
    };
    let statement = attestation.statement(ORIGIN, "acme", &Subject::Ledger);
    assert_eq!(
        statement,
        "candor.attest.v1\nlog.example/audit\nacme\nledger\n9\n\
         BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=\nproved\n"
    );

    let signature = key.sign(&statement).unwrap();
    key.public_key()
        .verify(statement.as_bytes(), &signature)
        .unwrap();
    for other in ["", "candor.attest.v10\n", "log.example/audit\n5\n"] {
        assert_eq!(key.sign(other), Err(SignError::NotAnAttestation));
    }
}

#[test]
fn the_key_set_id_binds_origin_suite_and_every_key() {
    let keys = log_keys("a");
    let others = log_keys("b");
    let raw = |keys: &SigningKeys| {
        let keys = keys.key_set().keys().each_ref();
        keys.map(|key| key.public_key().as_bytes().to_vec())
    };
    let ours = raw(&keys);
    let theirs = raw(&others);
    let id = |origin: &str, raw: &[Vec<u8>; 3]| {
        let raw = raw.each_ref().map(Vec::as_slice);
        KeySet::from_raw(origin, SUITE_1, raw).unwrap().id()
    };
    assert_eq!(id(ORIGIN, &ours), keys.key_set().id());
    assert_ne!(id("log.example/audi", &ours), keys.key_set().id());
    for at in 0..3 {
        let mut mixed = ours.clone();
        mixed[at].clone_from(&theirs[at]);
        assert_ne!(id(ORIGIN, &mixed), keys.key_set().id());
    }

    let vkeys = keys.key_set().vkeys();
    let [x, y, z] = vkeys.each_ref().map(String::as_str);
    assert_eq!(
        KeySet::from_vkeys(ORIGIN, 1, [x, y, z]).as_ref(),
        Ok(keys.key_set())
    );

    let order = KeySet::from_vkeys(ORIGIN, 1, [x, z, y]).unwrap_err();
    assert!(matches!(order, KeySetError::Order { position: 2, .. }));
    let name = KeySet::from_vkeys("log.example", 1, [x, y, z]).unwrap_err();
    assert!(matches!(name, KeySetError::OtherName { position: 1, .. }));
    let suite = KeySet::from_vkeys(ORIGIN, 2, [x, y, z]).unwrap_err();
    assert_eq!(suite, KeySetError::UnknownSuite(2));
    for origin in ["", "a b", "a+b", "ä", &"a".repeat(ORIGIN_LEN_MAX + 1)] {
        assert!(
            KeySet::from_vkeys(origin, 1, [x, y, z]).is_err(),
            "{origin}"
        );
    }
}
