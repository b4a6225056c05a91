//! `candor-audit verify`.

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::evidence::{EVIDENCE_LEN_MAX, EvidenceFile};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::index::is_index_evidence;
use candor_ledger::verify::{ExpectedEvidence, verify_evidence_file};

use crate::CommandResult;
use crate::args::{Output, Requirement, VerifyArgs};
use crate::bundle;
use crate::complete;
use crate::read::{self, ReadError};
use crate::records::{Checked, Records};
use crate::report;
use crate::saved_heads;
use crate::trust::TrustSummary;

pub(crate) fn run(args: &VerifyArgs, output: Output) -> CommandResult {
    let (policy, trust) = TrustSummary::read(&args.trust)?;
    let text = read::text(&args.evidence, EVIDENCE_LEN_MAX)?;
    if !args.approvers.is_empty() && !candor_report::is_html(&text) {
        let problem = "--approver applies only to a report; to judge an export, use `mandates`";
        return Err(ReadError::new(&args.evidence, problem));
    }
    if is_index_evidence(text.as_bytes()) {
        return complete::run(args, text.as_bytes(), (&policy, &trust), output);
    }
    if candor_report::is_html(&text) {
        return bundle::run(args, &text, (&policy, &trust), output);
    }
    args.index.require_unused(&args.evidence)?;
    let file = EvidenceFile::parse(text.as_bytes())
        .map_err(|error| ReadError::new(&args.evidence, error))?;
    let options = saved_heads::options(&args.since)?;
    let (mut report, outside) = verify_evidence_file(&file, &policy, &expectations(args), &options);
    if args.require == Some(Requirement::Complete) {
        report = report.require_complete();
    }
    let mut records = Records::new(output);
    for disclosed in &file.evidence.entries {
        // An entry that cannot be parsed is already reported as a finding.
        if let Ok(entry) = Entry::parse(disclosed.line.as_bytes())
            && let Some(checked) = Checked::of(&entry)
        {
            records.add(entry.seq, checked);
        }
    }
    read::print(&match output {
        Output::Json => format!(
            "{:#}\n",
            report::evidence_json(&report, &outside, &trust, &records.to_json())
        ),
        Output::Text => report::evidence_text(&report, &outside, &trust, &records.to_text()),
    });
    Ok(report.outcome.exit_code())
}

fn expectations(args: &VerifyArgs) -> ExpectedEvidence {
    ExpectedEvidence {
        origin: args.origin.clone(),
        tenant: args.tenant.clone(),
        subject: args.subject.as_deref().map(full_subject),
    }
}

/// Expands a bare digest to a `fingerprint:` subject. Any other text is compared as is, so an
/// invalid subject matches nothing.
fn full_subject(subject: &str) -> String {
    match (Subject::parse(subject), Fingerprint::parse(subject)) {
        (Err(_), Ok(fingerprint)) => fingerprint.to_string(),
        _ => subject.to_owned(),
    }
}
