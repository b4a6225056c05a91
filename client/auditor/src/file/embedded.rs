//! Evidence in another form: a receipt, or the file inside a timeline page.

use candor_ledger::entry::{Body, Entry};
use candor_ledger::escape::escaped;
use candor_ledger::evidence::{Claim, Evidence, EvidenceBuilder, EvidenceFile};
use candor_ledger::head::Head;
use candor_ledger::receipt::Receipt;
use candor_ledger::verify::{Finding, Outcome};
use candor_ledger::witnessed_proof::WitnessedProof;
use serde_json::Value;

use super::kind::Kind;
use crate::args::{Output, VerifyArgs};
use crate::report::TextReport;
use crate::trust::TrustSummary;
use crate::verify::CheckedEvidence;

/// Restates a receipt as evidence with the one claim that its entry is in the ledger.
pub(super) fn from_receipt(text: &str) -> Result<EvidenceFile, Box<dyn std::error::Error>> {
    let Receipt { entry, proof } = Receipt::parse(text.as_bytes())?;
    let head = Head::parse_prefix(&proof.note.text)?;

    // The verifier says whether an unreadable entry was altered, or is of a newer format.
    let (tenant, subject) = match Entry::parse(&entry) {
        Ok(entry) => (entry.tenant, entry.subject.to_string()),
        Err(_) => (String::new(), "ledger".to_owned()),
    };

    let line = String::from_utf8(entry)?;
    let note = proof.note.encode();
    let evidence = EvidenceBuilder::new(&head.origin, &tenant, &subject)
        .entry(&line, proof.index, &proof.path, (&note, head.size))
        .claim(Claim::Entry { seq: proof.index });
    Ok(evidence.finish()?.into())
}

/// Extracts the evidence in a tlog-proof, and sets `mismatch` if the rest of the file contradicts it.
pub(super) fn from_tlog_proof(
    text: &str,
    mismatch: &mut Option<Finding>,
) -> Result<EvidenceFile, Box<dyn std::error::Error>> {
    let proof = WitnessedProof::parse(text)?;
    *mismatch = proof.mismatch();
    Ok(proof.evidence)
}

/// Prints the verdict, whose details start with the entries that it proves, and returns the exit status.
pub(super) fn print(
    kind: Kind,
    evidence: &Evidence,
    checked: &CheckedEvidence,
    args: &VerifyArgs,
    trust: &TrustSummary,
    output: Output,
) -> u8 {
    // The entries of a page from another release are proved, although its text is not.
    let report = &checked.verified.report;
    let is_proved = report.outcome == Outcome::Proved
        || matches!(&*report.findings, [only] if only.code == "text-not-verified");

    let mut entries = Vec::new();
    if is_proved {
        for source in &evidence.entries {
            if let Ok(entry) = Entry::parse(source.line.as_bytes())
                && entry.subject.to_string() == evidence.subject
            {
                entries.push((entry, &source.line));
            }
        }
    }

    let json = || {
        let entries = entries
            .iter()
            .filter_map(|(_, line)| serde_json::from_str::<Value>(line).ok());
        let mut report = checked.to_json(trust);
        if let Some(report) = report.as_object_mut() {
            report.insert("kind".to_owned(), kind.name().into());
            report.insert("entries".to_owned(), entries.collect());
        }
        report
    };
    let details = || {
        let mut page = TextReport::default();
        for (entry, _) in &entries {
            write_entry(entry, &mut page);
        }
        page.text + &checked.details(trust)
    };

    let name = format!("this {}", kind.name());
    let summary = checked.summary(&name, evidence, args);
    args.verdict.print(&summary, output, details, json)
}

fn write_entry(entry: &Entry, page: &mut TextReport) {
    let line = format!(
        "{} {} {} by {}",
        entry.time,
        entry.op(),
        entry.subject,
        entry.actor
    );
    page.line(&format!("entry {}", entry.seq), escaped(&line));

    match &entry.body {
        Body::RecordAdd(body) => {
            let fields = candor_ledger::canonical::Value::Object(body.record.clone());
            page.line("", escaped(&format!("{} {}", body.kind, fields.to_text())));
        }
        Body::Verify(attestation) => {
            let auditor = hex::encode(attestation.auditor);
            let finding = attestation.result.in_words();
            page.line("", format_args!("the auditor {auditor} attests: {finding}"));
        }
        _ => {}
    }
}
