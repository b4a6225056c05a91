//! `candor-audit verify`.

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::evidence::{EVIDENCE_LEN_MAX, Evidence};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::verify::{Question, verify_evidence};

use crate::Done;
use crate::args::{Output, Requirement, VerifyArgs};
use crate::read::{self, CouldNotRead};
use crate::records::{Checked, Records};
use crate::report;
use crate::trust::TrustSummary;

pub(crate) fn run(args: &VerifyArgs, output: Output) -> Done {
    let (policy, trust) = TrustSummary::read(&args.trust)?;
    let text = read::text(&args.evidence, EVIDENCE_LEN_MAX)?;
    let evidence = Evidence::parse(text.as_bytes())
        .map_err(|error| CouldNotRead::new(&args.evidence, error))?;
    let mut report = verify_evidence(&evidence, &policy, &question(args));
    if args.require == Some(Requirement::Complete) {
        report = report.require_complete();
    }
    let mut records = Records::new(output);
    for shown in &evidence.entries {
        // One that cannot be read is among the findings.
        if let Ok(entry) = Entry::parse(shown.line.as_bytes())
            && let Some(checked) = Checked::of(&entry)
        {
            records.take(entry.seq, checked);
        }
    }
    read::print(&match output {
        Output::Json => format!(
            "{:#}\n",
            report::evidence_json(&report, &trust, &records.to_json())
        ),
        Output::Text => report::evidence_text(&report, &trust, &records.to_text()),
    });
    Ok(report.outcome.exit_code())
}

fn question(args: &VerifyArgs) -> Question {
    Question {
        origin: args.origin.clone(),
        tenant: args.tenant.clone(),
        subject: args.subject.as_deref().map(full_subject),
    }
}

/// A digest without `fingerprint:` before it means a fingerprint; anything else is compared as it
/// is, and a text that is not a subject equals none.
fn full_subject(asked: &str) -> String {
    match (Subject::parse(asked), Fingerprint::parse(asked)) {
        (Err(_), Ok(fingerprint)) => fingerprint.to_string(),
        _ => asked.to_owned(),
    }
}
