//! The verdict on evidence. The core judges the claims that a file makes; its sender chose those.

use candor_ledger::anchoring::{AuditOptions, OutsideReport};
use candor_ledger::entry::{Body, Entry, Subject, tenant};
use candor_ledger::evidence::{Claim, Evidence, EvidenceFile};
use candor_ledger::policy::Policy;
use candor_ledger::verify::known_trees::for_outcome;
use candor_ledger::verify::{
    ExpectedEvidence, Fault, Finding, Judgement, Outcome, Report, Verdict, verify_evidence_file,
};

/// Verifies a file's claims, and that it leaves out no entry between those that it shows.
#[doc(hidden)]
pub fn verify_evidence(
    file: &EvidenceFile,
    policy: &Policy,
    expected: &ExpectedEvidence,
    options: &AuditOptions,
) -> (Report, OutsideReport) {
    let (mut report, outside) = verify_evidence_file(file, policy, expected, options);

    // After a graver failure, the entries' numbers cannot be relied on.
    if matches!(report.outcome, Outcome::Proved | Outcome::PolicyNotMet)
        && let Some(gap) = find_gap(&file.evidence)
    {
        report.tests.complete = Judgement::new(Verdict::Refuted, gap.to_string());
        report.tests.tamper_evident = Judgement::new(Verdict::NotProved, gap.to_string());
        report.findings.push(gap);
        report.outcome = Outcome::PolicyNotMet;
    }

    let outside = for_outcome(outside, report.outcome);
    (report, outside)
}

/// Returns the entries about the file's subject, oldest first.
pub(crate) fn own_entries(evidence: &Evidence) -> Vec<Entry> {
    evidence
        .entries
        .iter()
        .filter_map(|source| Entry::parse(source.line.as_bytes()).ok())
        .filter(|entry| {
            entry.tenant == evidence.tenant && entry.subject.to_string() == evidence.subject
        })
        .collect()
}

fn find_gap(evidence: &Evidence) -> Option<Finding> {
    let entries = own_entries(evidence);
    let mut neighbours = entries.iter().zip(entries.iter().skip(1));
    let (before, after) =
        neighbours.find(|(before, after)| after.n.saturating_sub(before.n) > 1)?;

    // Any file may carry the log's first entry and its changes of members.
    if after.subject == Subject::Ledger || is_personal_extract(evidence, &entries) {
        return None;
    }

    let problem = format!(
        "an entry is missing before it: the file goes from event {} of its subject to event {}; \
         ask for evidence with all of them",
        before.n, after.n
    );
    Some(Finding::at(
        Fault::PolicyNotMet,
        "entries-missing",
        after.seq,
        problem,
    ))
}

/// Returns whether the file has the form in which a person gets their part of a shared case: it
/// claims only single entries, and every record names that person. Its summary counts the gaps.
fn is_personal_extract(evidence: &Evidence, entries: &[Entry]) -> bool {
    let mut records = entries
        .iter()
        .filter(|entry| !matches!(entry.body, Body::Erase(_)));
    let Some(first) = records.next() else {
        return false;
    };

    let mut common = tenant::persons(first);
    for record in records {
        let named = tenant::persons(record);
        common.retain(|person| named.contains(person));
    }

    matches!(first.subject, Subject::Decision(_))
        && !common.is_empty()
        && evidence
            .claims
            .iter()
            .all(|claim| matches!(claim, Claim::Entry { .. }))
}
