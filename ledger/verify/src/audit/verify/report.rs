//! Verification reports: verdicts, their reasons, and findings.

use core::fmt;

use crate::audit::evidence::Claim;
use crate::format::ids::{NodeId, Seq, TreeSize};
use crate::format::time::Micros;
use crate::trust::signature::Algorithm;

/// The result of one check. The three verdicts are distinct: a check that could not be completed is
/// never [`Verdict::Proved`] (INV-10).
pub use crate::entry::Verdict;

impl Verdict {
    /// Returns the verdict as reports print it.
    pub fn in_words(self) -> &'static str {
        match self {
            Self::NotProved => "not proved",
            Self::Proved => "proved",
            Self::Refuted => "refuted",
        }
    }
}

/// A verdict with its reasons. Untrusted text in the reasons is escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    /// The verdict.
    pub verdict: Verdict,
    /// At least one reason, each a sentence without a full stop.
    pub reasons: Vec<String>,
}

impl Judgement {
    /// Creates a judgement with a single reason.
    pub fn new(verdict: Verdict, reason: impl Into<String>) -> Self {
        Self {
            verdict,
            reasons: vec![reason.into()],
        }
    }

    /// Returns the judgement that the most severe finding implies for the entries, or `None` if no
    /// finding contradicts them or prevented their check.
    pub(crate) fn of_most_severe(findings: &[Finding]) -> Option<Self> {
        let most_severe = findings.iter().max_by_key(|finding| finding.fault)?;
        let verdict = match most_severe.fault {
            Fault::Tampered => Verdict::Refuted,
            Fault::NotUnderstood => Verdict::NotProved,
            Fault::PolicyNotMet | Fault::OtherQuestion => return None,
        };
        Some(Self::new(verdict, most_severe.to_string()))
    }
}

/// The three tests of an audit trail. Each gets its own verdict; they are never merged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tests {
    /// No entry was changed, removed or reordered.
    pub tamper_evident: Judgement,
    /// Verification required no trust in the system that produced the trail.
    pub independently_verifiable: Judgement,
    /// No event is missing.
    pub complete: Judgement,
}

/// The overall outcome, which determines the exit status of `candor-audit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// Every claim is proved under the given policy. Exit status 0.
    Proved,
    /// The input contradicts what was signed or committed. Exit status 1.
    Tampered,
    /// The input is unreadable, unsupported, or insufficient to decide a claim. Exit status 3.
    CouldNotCheck,
    /// There is no contradiction, but the auditor's policy, expectations or requirements are not
    /// met. Exit status 4.
    PolicyNotMet,
}

impl Outcome {
    /// Returns the exit status. Status 2 is reserved for usage errors.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Proved => 0,
            Self::Tampered => 1,
            Self::CouldNotCheck => 3,
            Self::PolicyNotMet => 4,
        }
    }

    /// Returns the name used in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Proved => "proved",
            Self::Tampered => "tampered",
            Self::CouldNotCheck => "could not check",
            Self::PolicyNotMet => "policy not met",
        }
    }

    /// Returns the outcome for these findings, assuming that all other claims are proved.
    pub fn of<'a>(faults: impl IntoIterator<Item = &'a Finding>) -> Self {
        let worst = faults.into_iter().map(|finding| finding.fault).max();
        match worst {
            None => Self::Proved,
            Some(Fault::PolicyNotMet | Fault::OtherQuestion) => Self::PolicyNotMet,
            Some(Fault::NotUnderstood) => Self::CouldNotCheck,
            Some(Fault::Tampered) => Self::Tampered,
        }
    }
}

/// The category of a finding, in ascending order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The trust policy or another requirement is not met.
    PolicyNotMet,
    /// The input may be genuine, but is about a different log, tenant or subject than requested.
    OtherQuestion,
    /// The input is unreadable, or has a version or kind that this verifier does not know.
    NotUnderstood,
    /// The input contradicts what was signed or committed.
    Tampered,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PolicyNotMet => "policy not met",
            Self::OtherQuestion => "other question",
            Self::NotUnderstood => "could not check",
            Self::Tampered => "tampered",
        })
    }
}

/// A problem found during verification, with its location. Untrusted text in it is escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The category and severity.
    pub fault: Fault,
    /// A stable name such as `entry-not-committed`; FORMAT.md lists them.
    pub code: &'static str,
    /// The sequence number concerned, if any.
    pub seq: Option<Seq>,
    /// The location, such as `entry 17`, `notes[0]` or a file name.
    pub place: String,
    /// A description: one sentence without a full stop.
    pub problem: String,
    /// The expected value, if known.
    pub expected: Option<String>,
    /// The actual value, if known.
    pub found: Option<String>,
}

impl Finding {
    /// Creates a finding without a sequence number, expected value or actual value.
    pub fn new(
        fault: Fault,
        code: &'static str,
        place: impl Into<String>,
        problem: impl Into<String>,
    ) -> Self {
        Self {
            fault,
            code,
            seq: None,
            place: place.into(),
            problem: problem.into(),
            expected: None,
            found: None,
        }
    }

    /// Creates a finding about an entry that contradicts what was signed or committed.
    pub fn tampered(code: &'static str, seq: Seq, problem: impl Into<String>) -> Self {
        Self::at(Fault::Tampered, code, seq, problem)
    }

    /// Creates a finding about an entry.
    pub fn at(fault: Fault, code: &'static str, seq: Seq, problem: impl Into<String>) -> Self {
        Self {
            seq: Some(seq),
            ..Self::new(fault, code, format!("entry {seq}"), problem)
        }
    }

    /// Adds the expected and actual values.
    #[must_use]
    pub fn diff(self, expected: impl fmt::Display, found: impl fmt::Display) -> Self {
        Self {
            expected: Some(expected.to_string()),
            found: Some(found.to_string()),
            ..self
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.problem)?;
        if let Some(expected) = &self.expected {
            write!(f, "; expected {expected}")?;
        }
        if let Some(found) = &self.found {
            write!(f, "; found {found}")?;
        }
        Ok(())
    }
}

/// The result of checking one checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoteReport {
    /// The note's position in the evidence, or its file name.
    pub place: String,
    /// Whether the policy accepts the note, with the reasons.
    pub judgement: Judgement,
    /// The checkpoint's size, if it could be parsed.
    pub size: Option<TreeSize>,
    /// The time of the seal, by the ledger's clock.
    pub sealed: Option<Micros>,
    /// The key set's id in hex.
    pub keyset: Option<String>,
    /// The algorithms of the verified log signatures: all three, or none unless all three verify
    /// under one of the policy's key sets.
    pub signatures: Vec<Algorithm>,
    /// Members whose cosignature verified.
    pub vouched: Vec<NodeId>,
    /// Outside witnesses whose cosignature verified.
    pub witnessed: Vec<String>,
    /// Signatures by keys that are not in the policy, as `<name>+<key id>`. They are neither
    /// verified nor counted.
    pub unknown: Vec<String>,
    /// Cosignatures whose timestamp predates the seal by more than the tolerance.
    pub early: Vec<String>,
    /// Whether the policy requires fewer than two nodes, so that one compromised machine could have
    /// produced the checkpoint.
    pub one_machine: bool,
    /// Algorithms that the policy distrusts. Their signatures must still verify.
    pub distrusted: Vec<String>,
}

/// The verdict on one claim of the evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimReport {
    /// The claim as stated.
    pub claim: Claim,
    /// The claim in words.
    pub statement: String,
    /// The verdict and its reasons.
    pub judgement: Judgement,
}

/// The result of verifying evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The overall outcome.
    pub outcome: Outcome,
    /// The log's name, as stated in the evidence.
    pub origin: String,
    /// The tenant that owns the entries.
    pub tenant: String,
    /// The subject of the evidence.
    pub subject: String,
    /// The ledger size that the claims refer to.
    pub size: TreeSize,
    /// The checkpoints, in the order of the file.
    pub notes: Vec<NoteReport>,
    /// The stated claims, in the order of the file.
    pub claims: Vec<ClaimReport>,
    /// The three tests.
    pub tests: Tests,
    /// The findings, in the order of detection.
    pub findings: Vec<Finding>,
    /// Assumptions and limits of the verdicts.
    pub caveats: Vec<String>,
}
