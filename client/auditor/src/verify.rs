//! Verifies evidence, and passes a complete answer or a report to its verifier.

use candor_ledger::entry::Entry;
use candor_ledger::evidence::{Evidence, EvidenceFile};
use candor_ledger::index::is_index_evidence;
use candor_ledger::internal::ReportExt as _;
use candor_ledger::policy::Policy;
use candor_ledger::verify::{ExpectedEvidence, Fault, Finding, Outcome};
use candor_report::summary::{StatedQuestion, Summary};
use candor_report::{EvidenceSet, VerifiedEvidence};

use crate::CommandResult;
use crate::args::{Output, Requirement, VerifyArgs};
use crate::bundle;
use crate::complete;
use crate::read::ReadError;
use crate::records::{RecordCheck, Records};
use crate::report;
use crate::request;
use crate::saved_heads;
use crate::trust::TrustSummary;

/// The verdict on evidence, with the validation of its records.
pub(crate) struct CheckedEvidence {
    pub(crate) verified: VerifiedEvidence,
    records: Records,
    /// What the comparison with `--request` has confirmed.
    confirmed: Option<String>,
}

/// Verifies evidence, a complete answer or a report that was already read.
pub(crate) fn run(
    text: &str,
    args: &VerifyArgs,
    policy: &Policy,
    trust: &TrustSummary,
    output: Output,
) -> CommandResult {
    let is_report = candor_report::is_html(text);
    let is_complete_answer = is_index_evidence(text.as_bytes());
    if args.index.request().is_some() && (is_complete_answer || is_report) {
        let problem = "--request applies only to the evidence of a cached result";
        return Err(ReadError::new(&args.evidence, problem));
    }
    if is_complete_answer {
        return complete::run(args, text.as_bytes(), policy, trust, output);
    }
    if is_report {
        return bundle::run(args, text, policy, trust, output);
    }

    let set = EvidenceSet::parse(text).map_err(|error| ReadError::new(&args.evidence, error))?;
    let options = saved_heads::options(&args.since)?;
    let ((file, mut verified), further) =
        VerifiedEvidence::of_set(&set, policy, &expectations(args), &options);
    args.require_contents(verified.contents.counts, &mut verified.report);
    let mut checked = CheckedEvidence::complete(file, verified, args, output)?;

    let mut summary = checked.summary("this evidence", &file.evidence, args);
    let mut others = Vec::new();
    for (file, verified) in further {
        let mut other = CheckedEvidence::complete(file, verified, args, output)?;
        let before = summary.outcome;
        summary.add_case(
            &file.evidence.subject,
            other.summary_for("this evidence", &file.evidence, &StatedQuestion::default()),
        );

        // The report at the top is the one that decides the outcome.
        if summary.outcome != before {
            std::mem::swap(&mut checked, &mut other);
        }
        others.push(other);
    }

    let details = || {
        let all = std::iter::once(&checked).chain(&others);
        all.map(|case| case.details(trust))
            .collect::<Vec<_>>()
            .join("\n")
    };
    let json = || {
        let mut json = checked.to_json(trust);
        if let (Some(json), [_, ..]) = (json.as_object_mut(), others.as_slice()) {
            let others = others.iter().map(|case| case.to_json(trust));
            json.insert("other_cases".to_owned(), others.collect());
        }
        json
    };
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
        let mut verified = VerifiedEvidence::new(file, policy, &expectations(args), &options);
        args.require_contents(verified.contents.counts, &mut verified.report);
        Self::complete(file, verified, args, output)
    }

    /// Applies the requirements that each case of a file must meet, and validates its records.
    fn complete(
        file: &EvidenceFile,
        mut verified: VerifiedEvidence,
        args: &VerifyArgs,
        output: Output,
    ) -> Result<Self, ReadError> {
        if args.requires(Requirement::Complete) {
            verified.report = verified.report.require_complete();
        }

        let report = &mut verified.report;
        args.require_report(report);
        args.require_dated(&verified.outside, report);
        args.verdict
            .require_age(&verified.age, &mut report.findings, &mut report.outcome);
        if verified.is_extract && args.verdict.until.is_some() {
            let problem = "an extract does not account for all entries up to any time";
            let fault = Fault::OtherQuestion;
            report.add_unmet(Finding::new(
                fault,
                "range-not-covered",
                "the file",
                problem,
            ));
        }

        let mut confirmed = None;
        if let Some(path) = args.index.request() {
            match request::confirm(path, &file.evidence, &args.index)? {
                Ok(statement) => confirmed = Some(statement),
                Err(finding) => {
                    report.findings.push(*finding);
                    if report.outcome == Outcome::Proved {
                        report.outcome = Outcome::of(&report.findings);
                    }
                }
            }
        }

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
            verified,
            records,
            confirmed,
        })
    }

    /// Summarises the verdict. The summary's question refers to the file as `name`.
    pub(crate) fn summary(&self, name: &str, evidence: &Evidence, args: &VerifyArgs) -> Summary {
        let mut query = StatedQuestion::of_subject(args.subject.as_deref(), args.tenant.as_deref());
        query.flags = Some("--subject");
        self.summary_for(name, evidence, &query)
    }

    fn summary_for(&self, name: &str, evidence: &Evidence, query: &StatedQuestion) -> Summary {
        let mut summary = self.verified.summary(name, evidence, query);
        summary.warnings.extend(self.records.warnings());
        if self.confirmed.is_some() {
            summary.covers.clone_from(&self.confirmed);
            // The request says what the file must be about.
            summary.unstated = None;
        }
        summary
    }

    pub(crate) fn to_json(&self, trust: &TrustSummary) -> serde_json::Value {
        report::evidence_json(
            &self.verified.report,
            &self.verified.outside,
            trust,
            &self.records.to_json(),
        )
    }

    pub(crate) fn details(&self, trust: &TrustSummary) -> String {
        report::evidence_details(
            &self.verified.report,
            &self.verified.outside,
            trust,
            &self.records.to_text(),
        )
    }
}

fn expectations(args: &VerifyArgs) -> ExpectedEvidence {
    ExpectedEvidence {
        origin: args.origin.clone(),
        tenant: args.tenant.clone(),
        subject: args.subject.clone(),
    }
}
