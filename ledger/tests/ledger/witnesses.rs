//! Heads, policies of version 2, time stamps and key rotations in the trusted core.

use candor_ledger::anchoring::{
    AuditOptions, LinkedHead, LinkedTimestamp, OutsideProofs, TimestampError, VerifiedTimestamp,
};
use candor_ledger::evidence::{Claim, Evidence, EvidenceFile};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::policy::Policy;
use candor_ledger::signature::{Algorithm, HeadKey, PublicKey, WitnessKey};
use candor_ledger::succession::{FollowError, PolicyFollower};
use candor_ledger::time::Micros;
use candor_ledger::verify::{
    ExpectedEvidence, Outcome, Verdict, verify_checkpoint, verify_evidence, verify_evidence_file,
};
use serde_json::Value;

use candor_test_support::sample::{Sample, TENANT, fingerprint};
use candor_test_support::witnessed::with_witnesses;

fn vectors() -> Value {
    serde_json::from_str(include_str!("../vectors/outside.json")).unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

#[test]
fn heads_are_signed_and_judged_as_the_vectors_say() {
    let vectors = vectors();
    let head_key = HeadKey::parse_secret_text(text(&vectors["head_key"])).unwrap();
    let witness = WitnessKey::parse_secret_text(text(&vectors["witness_key"])).unwrap();
    let head = Head::parse_prefix(text(&vectors["head"])).unwrap();
    let mut note = head_key.sign(&head).unwrap();
    let time = vectors["cosigned_at"].as_u64().unwrap();
    note.signatures
        .push(witness.cosign(&note.text, time).unwrap());
    assert_eq!(note.encode(), text(&vectors["head"]));

    let policy = Policy::parse(text(&vectors["policy"])).unwrap();
    assert_eq!(policy.to_text(), text(&vectors["policy"]));
    let notes: Value = serde_json::from_str(include_str!("../vectors/note.json")).unwrap();
    let note = text(&notes["note"]).as_bytes();
    let options = AuditOptions::default();
    for case in vectors["cases"].as_array().unwrap() {
        let name = &case["name"];
        let needed = TreeSize(case["needed"].as_u64().unwrap());
        let proofs = OutsideProofs::parse(case["outside"].to_string().as_bytes()).unwrap();
        let verdict = verify_checkpoint(note, &[], &proofs, needed, &policy, &options);
        let code = verdict.findings.first().map(|finding| finding.code);
        assert_eq!(code, case["finding"].as_str(), "{name}");
        assert_eq!(verdict.checkpoint.is_some(), code.is_none(), "{name}");
        if code.is_none() {
            let witnessed = verdict.outside.witnessed.map(|size| size.0);
            let by = verdict.outside.no_later_than.and_then(|bound| bound.time);
            assert_eq!(witnessed, case["witnessed"].as_u64(), "{name}");
            assert_eq!(by.map(Micros::as_seconds), case["by"].as_u64(), "{name}");
        }
    }
}

#[test]
fn ed25519_is_verified_without_the_cofactor() {
    let vector = &vectors()["cofactor"];
    let bytes = |name: &str| hex::decode(text(&vector[name])).unwrap();
    let key = PublicKey::from_bytes(Algorithm::Ed25519, &bytes("public_key")).unwrap();
    assert!(key.verify(&bytes("message"), &bytes("valid")).is_ok());
    assert!(key.verify(&bytes("message"), &bytes("refused")).is_err());
}

#[test]
fn a_policy_cannot_count_the_operator_as_an_outside_party() {
    let sample = Sample::empty("policy");
    let policy = sample.policy();
    let [log_key, ..] = sample.keys.key_set().vkeys();
    let node_key = sample.cosigners[0].verifier_key();
    for (lines, problem) in [
        ("witnessed nodes".to_owned(), "group without nodes"),
        ("witnessed none".to_owned(), "reserved"),
        (format!("checker c {node_key}"), "is a node of the log"),
        (format!("head {log_key}"), "already in the policy"),
        (format!("head {node_key}"), "type 0x01"),
    ] {
        let error = policy.with_lines(&lines).unwrap_err().to_string();
        assert!(
            error.starts_with("line 1 ") && error.contains(problem),
            "{error}"
        );
    }

    let version_2 = with_witnesses(&policy).to_text();
    assert!(Policy::parse(&version_2.replacen("v2", "v1", 1)).is_err());
    assert!(policy.to_text().starts_with("candor-policy v1\n"));
}

#[test]
fn the_position_of_a_late_checker_has_one_spelling() {
    let policy = with_witnesses(&Sample::empty("policy").policy());
    for (position, is_valid) in [("5", true), ("+5", false), ("05", false)] {
        let parsed = policy.with_lines(&format!("checked-after c {position}"));
        assert_eq!(parsed.is_ok(), is_valid, "{position}");
    }
}

#[test]
fn under_a_pinned_genesis_every_entry_must_be_tied_to_it() {
    let mut sample = Sample::new("pin");
    let write = sample.write("loan-17", b"declined");
    let older = sample.seal();
    sample.seal();
    let policy = sample.pinned_policy();
    let subject = fingerprint("loan-17").to_string();
    let code = |evidence: &Evidence, policy: &Policy| {
        let report = verify_evidence(evidence, policy, &ExpectedEvidence::default());
        let is_proved = report.claims[0].judgement.verdict == Verdict::Proved;
        assert_eq!(is_proved, report.findings.is_empty());
        report.findings.first().map(|finding| finding.code)
    };
    let claim = Claim::Entry { seq: write };
    let without = sample
        .evidence(TENANT, &subject, &[write])
        .claim(claim.clone());
    let without = without.finish().unwrap();
    assert_eq!(code(&without, &sample.policy()), None);
    assert_eq!(code(&without, &policy), Some("genesis-not-shown"));

    // The genesis entry is under one checkpoint, and the claim under another.
    let receipt = sample.receipt(write, older);
    let line = str::from_utf8(&receipt.entry).unwrap();
    let note = &sample.notes[&older.0];
    let mixed = sample.evidence(TENANT, &subject, &[Seq(0)]).claim(claim);
    let mixed = mixed.entry(line, write, &receipt.proof.path, (note, older));
    let mixed = mixed.finish().unwrap();
    assert_eq!(code(&mixed, &sample.policy()), None);
    assert_eq!(code(&mixed, &policy), Some("checkpoint-not-linked"));

    let linked = EvidenceFile::new(mixed, sample.proofs(&[]));
    let options = AuditOptions::default();
    let (report, _) =
        verify_evidence_file(&linked, &policy, &ExpectedEvidence::default(), &options);
    assert_eq!(report.outcome, Outcome::Proved);
}

#[test]
fn the_earliest_valid_time_stamp_that_covers_the_entries_bounds_their_time() {
    // A stamp from before an entry's time would show that the ledger's clock was ahead.
    const AFTER_ALL_ENTRIES: u64 = 4_000_000_000_000_000;
    let mut sample = Sample::new("stamps");
    let write = sample.write("loan-17", b"declined");
    let sizes = [TreeSize(2), sample.seal(), sample.seal()];
    let policy = sample.policy().with_lines("tsa clock AAAA").unwrap();
    let mut options = AuditOptions::default();

    // A token of this test is its own time.
    options.timestamps = Some(|token, _, authorities| match token {
        [] => Err(TimestampError::Untrusted("foreign".to_owned())),
        [time] => Ok(VerifiedTimestamp::new(
            &authorities[0].name,
            Micros(AFTER_ALL_ENTRIES + u64::from(*time)),
        )),
        _ => Err(TimestampError::Invalid("damaged".to_owned())),
    });

    let verify = |tokens: [&[u8]; 3], policy: &Policy| {
        let mut proofs = OutsideProofs::default();
        for (size, token) in sizes.into_iter().zip(tokens) {
            let note = sample.notes[&size.0].clone();
            let path = sample.path_from(size);
            proofs
                .timestamps
                .push(LinkedTimestamp::new(note, token.to_vec(), path));
        }

        let rendered = sample.evidence_file(write, &[], &proofs).render();
        let file = EvidenceFile::parse(rendered.as_bytes()).unwrap();
        let expected = ExpectedEvidence::default();
        let (report, outside) = verify_evidence_file(&file, policy, &expected, &options);
        let bound = outside.no_later_than.and_then(|bound| bound.time);
        (report.outcome, bound.map(|time| time.0 - AFTER_ALL_ENTRIES))
    };
    assert_eq!(
        verify([&[1], &[2], &[3]], &policy),
        (Outcome::Proved, Some(2))
    );
    assert_eq!(
        verify([&[1], &[], &[3]], &policy),
        (Outcome::Proved, Some(3))
    );
    assert_eq!(
        verify([&[1], &[2, 2], &[3]], &policy),
        (Outcome::Tampered, None)
    );
    assert_eq!(
        verify([&[1], &[2], &[3]], &sample.policy()),
        (Outcome::Proved, None)
    );
}

#[test]
fn retired_keys_cannot_be_revived_or_introduce_others() {
    let mut sample = Sample::new("first");
    let first = sample.policy();
    let to_second = sample.rotate("second");
    let to_third = sample.rotate("third");
    let size = sample.seal();

    // The old rotation to the second set, proved under a checkpoint of the third.
    let mut follower = PolicyFollower::new(&sample.policy());
    let replayed = sample.receipt(to_second[0].proof.index, size);
    assert_eq!(follower.follow(&replayed), Ok(false));
    let seal = follower.follow(&sample.receipt(size.last().unwrap(), size));
    assert!(matches!(seal, Err(FollowError::Refused { .. })), "{seal:?}");
    assert_eq!(follower.policy(), &sample.policy());

    let mut follower = PolicyFollower::new(&first);
    let receipts = to_second.iter().chain(&to_third);
    let changed: Vec<_> = receipts
        .map(|receipt| follower.follow(receipt).unwrap())
        .collect();
    assert_eq!(changed, [false, true, false, true]);
    let rotated = follower.policy().clone();
    assert_eq!(Policy::parse(&rotated.to_text()).as_ref(), Ok(&rotated));

    // A thief of the first set forks within its valid sizes, and rotates to keys of his own.
    let theft = Sample::new("first").rotate("thief");
    assert_eq!(follower.follow(&theft[0]), Ok(false));
    assert!(matches!(
        follower.follow(&theft[1]),
        Err(FollowError::Refused { .. })
    ));
    assert_eq!(follower.policy(), &rotated);

    let mut follower = PolicyFollower::new(&with_witnesses(&first));
    let mut follow = |witnesses: &[&str]| {
        let handover = to_second[1].proof.index.size_including().unwrap();
        let heads = [LinkedHead::new(
            sample.head(size, witnesses),
            sample.path_from(handover),
        )];
        follower.follow_witnessed(&to_second[0], &heads).unwrap();
        follower.follow_witnessed(&to_second[1], &heads)
    };
    assert!(matches!(follow(&["a"]), Err(FollowError::NotWitnessed(_))));
    assert_eq!(follow(&["a", "b"]), Ok(true));
}
