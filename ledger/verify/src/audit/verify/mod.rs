//! Verification of evidence: takes a file and a trust policy, and returns a verdict for each claim.
//!
//! Only the policy is trusted. Keys, sizes and hashes in the evidence are checked against the
//! policy or against each other. A verdict is [`Verdict::Proved`] only if every check passes;
//! anything missing, unknown or untrusted yields [`Verdict::NotProved`] (INV-10).
//!
//! Each step has its own module: checkpoints are checked against the policy (`notes`), entries
//! against their checkpoint and the format (`entries`), entries against each other (`lifecycle`),
//! the newest checkpoint against what is known outside the operator (`known_trees`), dates against
//! outsiders' clocks (`clock`), and claims against all of these (`claims`). Last comes what the file
//! leaves out (`omissions`).
//!
//! Verification cannot prove that an output was correct, that a caller reported its model
//! truthfully, that the named actor made the request, or that every event was recorded.

use self::contents::Contents;
use crate::audit::anchoring::{AuditOptions, OutsideProofs, OutsideReport};
use crate::audit::evidence::disclosed::DisclosedRecord;
use crate::audit::evidence::{Claim, Evidence, EvidenceFile};
use crate::entry::Entry;
use crate::format::canonical::QUOTED_CHARS_MAX;
use crate::format::escape::escaped;
use crate::trust::policy::Policy;

pub(crate) mod algorithms;
pub(crate) mod caveat;
mod checkpoint;
mod claims;
pub(crate) mod clock;
pub(crate) mod contents;
pub(crate) mod entries;
pub(crate) mod known_trees;
pub(crate) mod lifecycle;
pub(crate) mod members;
pub(crate) mod notes;
mod omissions;
pub(crate) mod report;

pub(crate) use checkpoint::CheckpointAudit;
pub use checkpoint::{CheckpointVerdict, verify_checkpoint};
pub use report::{
    ClaimReport, Fault, Finding, Judgement, NoteReport, Outcome, Report, Tests, Verdict,
};

/// The origin, tenant and subject that the auditor requested. Evidence that does not match is
/// rejected, even if it is genuine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedEvidence {
    /// The log's name.
    pub origin: Option<String>,
    /// The tenant that must own the entries.
    pub tenant: Option<String>,
    /// The subject, in the canonical form that entries use.
    pub subject: Option<String>,
}

/// Verifies evidence against a policy and the auditor's expectations.
///
/// Every note, entry and value in the file is checked, even if no claim needs it. The only
/// exception is the receipt of a change that predates the policy, which the policy cannot verify.
///
/// Cost: about 0.6 ms per note, plus parsing and about 25 hashes per entry.
pub fn verify_evidence(
    evidence: &Evidence,
    policy: &Policy,
    expected: &ExpectedEvidence,
) -> Report {
    let proofs = OutsideProofs::default();
    let options = AuditOptions::default();
    verify(evidence, &proofs, &[], policy, expected, &options).0
}

/// Like [`verify_evidence`], for a file of any version. Also reports the outside evidence.
pub fn verify_evidence_file(
    file: &EvidenceFile,
    policy: &Policy,
    expected: &ExpectedEvidence,
    options: &AuditOptions,
) -> (Report, OutsideReport) {
    let (report, outside, _) = verify_evidence_with_contents(file, policy, expected, options);
    (report, outside)
}

/// Like [`verify_evidence_file`], and returns the contents that the file proves. There are none
/// unless the outcome is [`Outcome::Proved`]. The [crate's example](crate) uses it.
pub fn verify_evidence_with_contents(
    file: &EvidenceFile,
    policy: &Policy,
    expected: &ExpectedEvidence,
    options: &AuditOptions,
) -> (Report, OutsideReport, Contents) {
    verify(
        &file.evidence,
        &file.outside,
        &file.contents,
        policy,
        expected,
        options,
    )
}

fn verify(
    evidence: &Evidence,
    proofs: &OutsideProofs,
    disclosed: &[DisclosedRecord],
    policy: &Policy,
    expected: &ExpectedEvidence,
    options: &AuditOptions,
) -> (Report, OutsideReport, Contents) {
    let newest = checkpoint::newest_note(evidence);
    let changes = members::changes_in(evidence);
    let audit = CheckpointAudit::new(newest.as_bytes(), &changes, proofs, policy, options);
    let evidence = &*audit.members.without_older_changes(evidence);

    let mut findings = check_expectations(evidence, expected);
    let matches_request = findings.is_empty();
    let check = |place: &str, note: &[u8], found: &mut _| audit.members.check(place, note, found);
    let mut notes = notes::check_notes(evidence, check, &mut findings);
    let mut outside = audit.judge_evidence(evidence, newest, &mut notes, &mut findings);

    let has_outputs = !disclosed.is_empty() && evidence.is_about_result();
    let entries = entries::check_entries(evidence, has_outputs, &notes, &mut findings);
    entries::check_values(evidence, &entries, &mut findings);
    lifecycle::check_order(&entries, &mut findings);

    let own: Vec<_> = entries
        .iter()
        .filter(|checked| checked.about_subject)
        .filter_map(|checked| checked.entry.as_ref())
        .collect();
    let mut contents = open_contents(disclosed, &own, &mut findings);

    let at = evidence.notes.iter().position(|note| note == newest);
    if let Some(newest) = at.and_then(|at| notes.get(at)) {
        let dates = own.iter().copied().map(clock::EntryDate::from);
        clock::check_entry_dates((&mut outside, policy), &newest.report, dates, &mut findings);
    }

    let checker = claims::ClaimChecker::new(evidence, &notes, &entries, &findings, matches_request);
    let claims: Vec<ClaimReport> = evidence
        .claims
        .iter()
        .map(|claim| checker.judge(claim))
        .collect();
    let tests = checker.tests(&claims);
    let mut caveats = [checker.caveats(), outside.caveats.clone()].concat();
    caveats.extend(contents.caveat());

    let mut report = Report {
        outcome: outcome(&findings, &claims),
        origin: evidence.origin.clone(),
        tenant: evidence.tenant.clone(),
        subject: evidence.subject.clone(),
        size: evidence.size,
        notes: notes.into_iter().map(|note| note.report).collect(),
        claims,
        tests,
        findings,
        caveats,
    };

    let omission = if disclosed.is_empty() || omissions::is_result_only(&own) {
        omissions::find_gap(&own, &evidence.claims, expected)
    } else {
        omissions::find_missing_turn(&own, &contents)
    };
    if let Some(omission) = omission {
        report.add_omission(omission);
    }

    if report.outcome != Outcome::Proved {
        contents = Contents::default();
    }
    let outside = known_trees::for_outcome(outside, report.outcome);
    (report, outside, contents)
}

/// Opens the contents of a subject's entries, which are in ascending order.
fn open_contents(
    disclosed: &[DisclosedRecord],
    entries: &[&Entry],
    findings: &mut Vec<Finding>,
) -> Contents {
    // An entry that is forged or unreadable has its finding, and its contents need no second one.
    if Judgement::of_most_severe(findings).is_some() {
        return Contents::default();
    }

    let find_entry = |seq| {
        let at = entries.binary_search_by_key(&seq, |entry| entry.seq).ok()?;
        entries.get(at).copied()
    };
    Contents::open(disclosed, find_entry).unwrap_or_else(|finding| {
        findings.push(*finding);
        Contents::default()
    })
}

impl Report {
    fn add_omission(&mut self, omission: Finding) {
        // After a graver failure, the entries' numbers cannot be relied on.
        if matches!(self.outcome, Outcome::Proved | Outcome::PolicyNotMet) {
            self.tests.complete = Judgement::new(Verdict::Refuted, omission.to_string());
            self.tests.tamper_evident = Judgement::new(Verdict::NotProved, omission.to_string());
            self.add_unmet(omission);
        }
    }

    /// Adds a requirement that is not met, which overrides success but no worse outcome.
    pub(crate) fn add_unmet(&mut self, finding: Finding) {
        self.findings.push(finding);
        if self.outcome == Outcome::Proved {
            self.outcome = Outcome::PolicyNotMet;
        }
    }

    /// Adds a finding unless completeness is proved.
    #[must_use]
    pub fn require_complete(mut self) -> Self {
        let complete = self.tests.complete.verdict;
        if complete != Verdict::Proved {
            let problem = format!("completeness was required and is {}", complete.in_words());
            let place = "the three tests";
            let finding = Finding::new(Fault::PolicyNotMet, "not-complete", place, problem);
            self.add_unmet(finding);
        }
        self
    }
}

/// Computes the overall outcome. INV-10: only this function declares evidence proved, and only if
/// every claim is proved.
fn outcome(findings: &[Finding], claims: &[ClaimReport]) -> Outcome {
    let all = |verdict| {
        claims
            .iter()
            .all(|claim| claim.judgement.verdict == verdict)
    };
    let any = |verdict| {
        claims
            .iter()
            .any(|claim| claim.judgement.verdict == verdict)
    };

    match Outcome::of(findings) {
        _ if any(Verdict::Refuted) => Outcome::Tampered,
        Outcome::Proved if claims.is_empty() || !all(Verdict::Proved) => Outcome::CouldNotCheck,
        outcome => outcome,
    }
}

fn check_expectations(evidence: &Evidence, expected: &ExpectedEvidence) -> Vec<Finding> {
    mismatches(
        "evidence about",
        [
            ("origin", "other-origin", &expected.origin, &evidence.origin),
            ("tenant", "other-tenant", &expected.tenant, &evidence.tenant),
            (
                "subject",
                "other-subject",
                &expected.subject,
                &evidence.subject,
            ),
        ],
    )
}

/// Returns a finding for each part that differs from the request. A part consists of its name, the
/// finding's code, the requested value and the actual value.
pub(crate) fn mismatches<const N: usize>(
    what: &str,
    parts: [(&str, &'static str, &Option<String>, &String); N],
) -> Vec<Finding> {
    let problems = parts.into_iter().filter_map(|(name, code, wanted, found)| {
        let wanted = wanted.as_ref().filter(|wanted| *wanted != found)?;
        let problem = format!("this is {what} a different {name} than requested");
        let finding = Finding::new(Fault::OtherQuestion, code, name, problem);
        Some(finding.diff(quoted(wanted), quoted(found)))
    });
    problems.collect()
}

/// The caveat about the signature implementations that every report includes.
pub(crate) const NOT_AUDITED: &str = caveat::Caveat::NotAudited.text();

/// Escapes and truncates untrusted text, and wraps it in backticks for use in a message.
pub(crate) fn quoted(text: &str) -> String {
    let cut: String = text.chars().take(QUOTED_CHARS_MAX).collect();
    let more = if cut.len() < text.len() { ".." } else { "" };
    format!("`{}{more}`", escaped(&cut))
}

/// Returns whether a claim is about the entries in the file, as opposed to the absence of others.
fn is_inclusion(claim: &Claim) -> bool {
    !matches!(claim, Claim::SubjectAbsent | Claim::SubjectComplete)
}
