//! The verdict on a file that makes a single claim, as text or JSON.

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::verify::{CheckpointVerdict, Finding, NoteReport, Outcome};
use candor_report::summary::{Age, Basis, Summary};
use serde_json::{Value, json};

use super::kind::Kind;
use crate::args::{Output, VerifyArgs, add_unmet};
use crate::report::{self, TextReport};
use crate::summary::LEDGER_RULES;
use crate::trust::TrustSummary;

/// The value of `report` in JSON output.
pub(super) const REPORT: &str = "candor.audit.file.v1";

/// A claim, which is proved unless there is a finding.
#[derive(Default)]
pub(super) struct Verdict {
    /// The claim in words, with untrusted text escaped.
    pub(super) claim: String,
    /// A short form of a long claim.
    pub(super) headline: Option<String>,
    pub(super) outside: Option<OutsideReport>,
    pub(super) note: Option<NoteReport>,
    /// The age, unless it is that of `note`.
    pub(super) age: Option<Age>,
    /// The log that the file is of.
    pub(super) origin: Option<String>,
    pub(super) findings: Vec<Finding>,
    pub(super) caveats: Vec<String>,
}

impl Verdict {
    pub(super) fn new(claim: impl Into<String>) -> Self {
        Self {
            claim: claim.into(),
            ..Self::default()
        }
    }

    /// Adds the verdict on a checkpoint. Of several, the last or the first rejected one is shown.
    pub(super) fn add_checkpoint(&mut self, place: &str, mut checked: CheckpointVerdict) {
        for finding in &mut checked.findings {
            if finding.place == checked.note.place {
                place.clone_into(&mut finding.place);
            }
        }

        self.origin = checked.checkpoint.map(|checkpoint| checkpoint.origin);
        if self.findings.is_empty() {
            place.clone_into(&mut checked.note.place);
            self.note = Some(checked.note);
        }

        self.findings.extend(checked.findings);
        self.caveats.append(&mut checked.outside.caveats);
        self.outside = Some(checked.outside);
    }

    /// Prints the verdict on a file of this kind, and returns its exit status.
    pub(super) fn print(
        mut self,
        kind: Kind,
        args: &VerifyArgs,
        trust: &TrustSummary,
        output: Output,
    ) -> u8 {
        if kind != Kind::Backup {
            self.caveats.extend(advice(&self.findings));
        }
        let outside = self.outside.clone().unwrap_or_default();
        let notes = self.note.as_slice();
        let age = self
            .age
            .take()
            .unwrap_or_else(|| Age::of_checkpoint(notes, &outside));
        let mut outcome = Outcome::of(&self.findings);
        if outcome == Outcome::Proved {
            let unmet = args.demands().unmet(self.origin.as_deref(), &outside);
            add_unmet(unmet, &mut self.findings, &mut outcome);
            args.verdict
                .require_age(&age, &mut self.findings, &mut outcome);
        }

        let basis = Basis::new(outcome, (&self.findings, &self.caveats), notes, &outside);
        let answer = format!("Yes: {}", self.claim);
        let mut summary = Summary::new(kind.question(), answer, age, basis);
        if let Some(headline) = self.headline.take() {
            summary.details = vec![std::mem::replace(&mut summary.headline, headline)];
        }
        match (kind, outcome) {
            (Kind::Misbehaviour, Outcome::Tampered) => summary.no_answer = "No: it misbehaved",
            (Kind::Backup, _) => {
                LEDGER_RULES.clone_into(&mut summary.rules);
                summary.limit("later entries");
            }
            (Kind::Timestamp, _) => summary.limit("any entry"),
            _ => (),
        }

        let json = || self.to_json(kind.name(), outcome, trust);
        args.verdict
            .print(&summary, output, || self.details(outcome, trust), json)
    }

    fn details(&self, outcome: Outcome, trust: &TrustSummary) -> String {
        let mut page = TextReport::default();
        let word = match outcome {
            Outcome::Proved => "proved",
            Outcome::Tampered => "refuted",
            Outcome::CouldNotCheck | Outcome::PolicyNotMet => "not proved",
        };
        page.line("claim", format_args!("{word}: {}", self.claim));
        if let Some(outside) = self.proved_outside() {
            page.outside(outside);
        }

        page.trust(trust);
        if let Some(note) = &self.note {
            page.note(note);
        }
        page.findings(&self.findings);
        if !self.caveats.is_empty() {
            page.caveats(&self.caveats);
        }
        page.text
    }

    /// Returns the report on outside evidence, which is shown only for a claim without findings.
    fn proved_outside(&self) -> Option<&OutsideReport> {
        if self.findings.is_empty() {
            self.outside.as_ref()
        } else {
            None
        }
    }

    fn to_json(&self, kind: &str, outcome: Outcome, trust: &TrustSummary) -> Value {
        let outside = self.proved_outside();
        json!({
            "report": REPORT,
            "kind": kind,
            "outcome": outcome.as_str(),
            "exit_code": outcome.exit_code(),
            "claim": self.claim,
            "trust": trust.to_json(),
            "outside": outside.map(report::outside_json),
            "checkpoint": self.note.as_ref().map(report::note_json),
            "findings": self.findings.iter().map(report::finding_json).collect::<Vec<_>>(),
            "caveats": self.caveats,
        })
    }
}

/// Explains the findings that a genuine file gets because it carries nothing but a checkpoint.
pub(super) fn advice(findings: &[Finding]) -> Option<String> {
    let advice = findings.iter().find_map(|finding| match finding.code {
        "keyset-not-named" | "quorum-not-met" => Some(
            "this kind of file does not carry changes of keys or members: if your policy is older \
             than those, update it with `candor cluster policy --trust`, or ask for evidence",
        ),
        "not-witnessed" => Some(
            "this kind of file does not carry witnessed heads: ask for evidence or an export that \
             is made with `--wait-for-witness`",
        ),
        _ => None,
    });
    advice.map(str::to_owned)
}
