//! Proved contents against `vectors/make_contents_vectors.py`, which shares no code with us.

use candor_ledger::anchoring::AuditOptions;
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::policy::Policy;
use candor_ledger::verify::{ExpectedEvidence, Outcome, Report, verify_evidence_with_contents};
use serde_json::{Value, json};

fn vectors() -> Value {
    serde_json::from_str(include_str!("../vectors/contents.json")).unwrap()
}

/// Returns the verdict, and the contents in the form of the vectors.
fn verify(evidence: &Value) -> (Report, Value) {
    let file = EvidenceFile::parse(evidence.to_string().as_bytes()).unwrap();
    assert_eq!(file.render(), format!("{evidence}\n"));

    let policy = Policy::parse(vectors()["policy"].as_str().unwrap()).unwrap();
    let expected = ExpectedEvidence::default();
    let (report, _, contents) =
        verify_evidence_with_contents(&file, &policy, &expected, &AuditOptions::default());
    let contents = contents.iter().map(|(seq, role, content)| {
        let text = String::from_utf8(content.to_bytes()).unwrap();
        json!([seq.0, role, content.media_type(), text])
    });
    (report, contents.collect())
}

#[test]
fn plain_and_packed_contents_are_proved_beside_an_erased_one() {
    let vectors = vectors();
    let (report, contents) = verify(&vectors["evidence"]);
    assert_eq!(report.outcome, Outcome::Proved, "{:?}", report.findings);
    assert_eq!(contents, vectors["proved"]);
}

#[test]
fn each_forgery_has_its_finding_and_yields_no_content() {
    let vectors = vectors();
    for forgery in vectors["forgeries"].as_array().unwrap() {
        let mut evidence = vectors["evidence"].clone();
        evidence["contents"] = forgery["contents"].clone();
        let without = forgery["without"].as_array().unwrap();
        let entries = evidence["entries"].as_array_mut().unwrap();
        entries.retain(|entry| !without.contains(&entry["index"]));

        let (report, contents) = verify(&evidence);
        assert_ne!(report.outcome, Outcome::Proved, "{}", forgery["name"]);
        assert_eq!(
            report.findings[0].code, forgery["finding"],
            "{}",
            forgery["name"]
        );
        assert_eq!(contents, json!([]));
    }
}
