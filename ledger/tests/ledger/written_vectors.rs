//! The files in `vectors/written`, which `candor` wrote about an invented ledger.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use candor_ledger::anchoring::AuditOptions;
use candor_ledger::digest::sha3_256;
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::ids::Seq;
use candor_ledger::policy::Policy;
use candor_ledger::receipt::{Receipt, ReceiptError};
use candor_ledger::verify::{ExpectedEvidence, Outcome, Report, verify_evidence_with_contents};
use serde_json::{Value, json};

const POLICY: &str = include_str!("../vectors/written/policy.txt");
const RECEIPT: &str = include_str!("../vectors/written/record.receipt");
const RECORD: &str = include_str!("../vectors/written/record.json");
const OUTPUT: &str = include_str!("../vectors/written/output.json");
const BUNDLE: &str = include_str!("../vectors/written/bundle.json");

/// Returns the verdict, and the texts that it proves.
fn verify(evidence: &Value) -> (Report, Vec<String>) {
    let file = EvidenceFile::parse(evidence.to_string().as_bytes()).unwrap();
    let policy = Policy::parse(POLICY).unwrap();
    let expected = ExpectedEvidence::default();
    let (report, _, contents) =
        verify_evidence_with_contents(&file, &policy, &expected, &AuditOptions::default());
    let texts = contents
        .iter()
        .map(|(_, _, content)| String::from_utf8(content.to_bytes()).unwrap());
    (report, texts.collect())
}

fn assert_proves_with_its_key_only(file: &str, text: &str) {
    let mut evidence: Value = serde_json::from_str(file).unwrap();
    let (report, texts) = verify(&evidence);
    assert_eq!(report.outcome, Outcome::Proved, "{:?}", report.findings);
    assert_eq!(texts, [text]);

    evidence["contents"][0]["key"] = json!("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE=");
    let (report, texts) = verify(&evidence);
    assert_eq!(report.findings[0].code, "content-changed");
    assert!(texts.is_empty());
}

#[test]
fn a_receipt_proves_its_entry_and_no_edited_one() {
    let policy = Policy::parse(POLICY).unwrap();
    let receipt = Receipt::parse(RECEIPT.as_bytes()).unwrap();
    assert_eq!(receipt.verify(&policy).unwrap().index, Seq(6));

    let edited = RECEIPT.replacen("chat-17", "chat-18", 1);
    let edited = Receipt::parse(edited.as_bytes()).unwrap();
    let error = edited.verify(&policy).unwrap_err();
    assert!(matches!(error, ReceiptError::Inclusion { .. }), "{error}");
}

#[test]
fn a_record_with_a_commitment_proves_its_content() {
    assert!(RECORD.contains("candor_commitment"));
    assert_proves_with_its_key_only(RECORD, "Is dialysis covered?");
}

#[test]
fn evidence_of_version_4_proves_its_output() {
    assert!(OUTPUT.contains("candor.evidence.v4"));
    assert_proves_with_its_key_only(OUTPUT, "No, it is not.");
}

#[test]
fn the_receipt_of_a_report_records_the_text_before_it() {
    let bundle: Value = serde_json::from_str(BUNDLE).unwrap();
    let receipt = bundle["issued"]["receipt"].as_str().unwrap();
    let receipt = Receipt::parse(receipt.as_bytes()).unwrap();
    let policy = Policy::parse(POLICY).unwrap();
    assert_eq!(receipt.verify(&policy).unwrap().index, Seq(27));

    let salt = bundle["issued"]["salt"].as_str().unwrap();
    let digest_of = |text: &str| {
        let (before, _) = text.rsplit_once(",\"issued\":{").unwrap();
        let mut bytes = b"candor.report.issued.v1\n".to_vec();
        bytes.extend(BASE64_STANDARD.decode(salt).unwrap());
        bytes.extend(sha3_256(format!("{before}}}").as_bytes()));
        hex::encode(sha3_256(&bytes))
    };
    let entry: Value = serde_json::from_slice(&receipt.entry).unwrap();
    let recorded = entry["body"]["record"]["candor_report"].as_str().unwrap();
    assert_eq!(digest_of(BUNDLE), recorded);
    assert_ne!(digest_of(&BUNDLE.replace("chat-17", "chat-18")), recorded);
}
