//! `candor-audit verify`.

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::evidence::{EVIDENCE_LEN_MAX, Evidence, EvidenceFile};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::index::is_index_evidence;
use candor_ledger::policy::Policy;
use candor_ledger::verify::{ExpectedEvidence, Report};
use candor_report::summary::{self, Age, Asked, Summary};

use crate::CommandResult;
use crate::args::{Output, Requirement, VerifyArgs};
use crate::bundle;
use crate::complete;
use crate::read::{self, ReadError};
use crate::records::{RecordCheck, Records};
use crate::report;
use crate::saved_heads;
use crate::trust::TrustSummary;

/// The verdict on evidence, with the validation of its records.
pub(crate) struct CheckedEvidence {
    pub(crate) report: Report,
    outside: OutsideReport,
    records: Records,
}

pub(crate) fn run(args: &VerifyArgs, output: Output) -> CommandResult {
    let (policy, trust) = TrustSummary::read(&args.trust)?;
    let text = read::text(&args.evidence, EVIDENCE_LEN_MAX)?;
    run_on(&text, args, &policy, &trust, output)
}

/// Verifies evidence, a complete answer or a report that was already read.
pub(crate) fn run_on(
    text: &str,
    args: &VerifyArgs,
    policy: &Policy,
    trust: &TrustSummary,
    output: Output,
) -> CommandResult {
    if !args.approvers.is_empty() && !candor_report::is_html(text) {
        let problem = "--approver applies only to a report; to judge an export, use `mandates`";
        return Err(ReadError::new(&args.evidence, problem));
    }
    if is_index_evidence(text.as_bytes()) {
        return complete::run(args, text.as_bytes(), policy, trust, output);
    }
    if candor_report::is_html(text) {
        return bundle::run(args, text, policy, trust, output);
    }

    args.index.require_unused(&args.evidence)?;
    let file = EvidenceFile::parse(text.as_bytes())
        .map_err(|error| ReadError::new(&args.evidence, error))?;
    let checked = CheckedEvidence::new(&file, args, policy, output)?;

    let summary = checked.summary("this evidence", &file.evidence, args);
    let details = || checked.details(trust);
    let json = || checked.to_json(trust);
    Ok(args.verdict.print(&summary, output, details, json))
}

impl CheckedEvidence {
    pub(crate) fn new(
        file: &EvidenceFile,
        args: &VerifyArgs,
        policy: &Policy,
        output: Output,
    ) -> Result<Self, ReadError> {
        let options = saved_heads::options(&args.since)?;
        let (mut report, outside) =
            candor_report::verify_evidence(file, policy, &expectations(args), &options);
        if args.require == Some(Requirement::Complete) {
            report = report.require_complete();
        }

        let age = Age::of_checkpoint(&report.notes, &outside);
        args.verdict
            .require_age(&age, &mut report.findings, &mut report.outcome);

        let mut records = Records::new(output);
        for disclosed in &file.evidence.entries {
            // An entry that cannot be parsed is already reported as a finding.
            if let Ok(entry) = Entry::parse(disclosed.line.as_bytes())
                && let Some(checked) = RecordCheck::from_entry(&entry)
            {
                records.add(entry.seq, checked);
            }
        }

        Ok(Self {
            report,
            outside,
            records,
        })
    }

    /// Summarises the verdict. The summary's question refers to the file as `name`.
    pub(crate) fn summary(&self, name: &str, evidence: &Evidence, args: &VerifyArgs) -> Summary {
        let mut query = Asked::of_subject(args.subject.as_deref(), args.tenant.as_deref());
        query.flags = Some("--subject");
        let mut summary =
            summary::of_evidence((name, evidence), &self.report, &self.outside, &query);
        summary.warnings.extend(self.records.warnings());
        summary
    }

    pub(crate) fn to_json(&self, trust: &TrustSummary) -> serde_json::Value {
        report::evidence_json(&self.report, &self.outside, trust, &self.records.to_json())
    }

    pub(crate) fn details(&self, trust: &TrustSummary) -> String {
        report::evidence_details(&self.report, &self.outside, trust, &self.records.to_text())
    }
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
