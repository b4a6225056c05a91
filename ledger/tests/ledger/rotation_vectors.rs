//! A whole evidence file across a key rotation, and a tlog-proof, as Python made them.

use candor_ledger::anchoring::AuditOptions;
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::policy::Policy;
use candor_ledger::proof::TlogProof;
use candor_ledger::verify::{ExpectedEvidence, Outcome, verify_evidence_file};
use candor_ledger::witnessed_proof::{WitnessedProof, WitnessedProofError};
use serde_json::Value;

fn vectors() -> Value {
    serde_json::from_str(include_str!("../vectors/evidence.json")).unwrap()
}

fn policy_text<'a>(vectors: &'a Value, name: &Value) -> &'a str {
    vectors["policies"][name.as_str().unwrap()]
        .as_str()
        .unwrap()
}

#[test]
fn evidence_across_a_rotation_is_judged_as_the_vectors_say() {
    let vectors = vectors();
    let cases = vectors["cases"].as_array().unwrap();
    assert_eq!(cases.len(), 8);
    for case in cases {
        let mut file = vectors["evidence"].clone();
        if let Some(outside) = case.get("outside") {
            file["outside"] = outside.clone();
        }
        if let Some(without) = case["without"].as_array() {
            let entries = file["entries"].as_array_mut().unwrap();
            entries.retain(|entry| !without.contains(&entry["index"]));
        }

        let file = EvidenceFile::parse(file.to_string().as_bytes()).unwrap();
        let policy = Policy::parse(policy_text(&vectors, &case["policy"])).unwrap();
        let expected = ExpectedEvidence::default();
        let options = AuditOptions::default();
        let (report, _) = verify_evidence_file(&file, &policy, &expected, &options);
        let name = &case["name"];
        let code = report.findings.first().map(|finding| finding.code);
        assert_eq!(code, case["finding"].as_str(), "{name}");
        assert_eq!(report.outcome == Outcome::Proved, code.is_none(), "{name}");
    }
}

#[test]
fn a_tlog_proof_is_proved_only_if_its_evidence_is_and_has_the_same_entry_and_head() {
    let vectors = vectors();
    let vector = &vectors["tlog_proof"];
    let file = vector["file"].as_str().unwrap();
    let proof = WitnessedProof::parse(file).unwrap();
    assert_eq!(proof.encode(), file);

    let policy = Policy::parse(policy_text(&vectors, &vector["policy"])).unwrap();
    let exported = policy.export_c2sp_heads().unwrap().text;
    let exported: Value = exported
        .lines()
        .filter(|line| !line.starts_with('#'))
        .collect();
    assert_eq!(exported, vector["c2sp_policy"]);

    let expected = ExpectedEvidence::default();
    let options = AuditOptions::default();
    let (report, _) = verify_evidence_file(&proof.evidence, &policy, &expected, &options);
    assert_eq!((report.outcome, proof.mismatch()), (Outcome::Proved, None));
    let changed = |change: fn(&mut TlogProof)| {
        let mut proof = proof.clone();
        change(&mut proof.proof);
        proof.mismatch().unwrap().code
    };
    assert_eq!(changed(|proof| proof.index.0 += 1), "entry-not-committed");
    assert_eq!(changed(|proof| proof.path.reverse()), "entry-not-committed");
    assert_eq!(
        changed(|proof| proof.note.signatures.truncate(1)),
        "not-consistent"
    );
    let bare = WitnessedProof::parse(&proof.proof.encode());
    assert_eq!(bare, Err(WitnessedProofError::Extra));
}
