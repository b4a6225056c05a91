//! Reads and verifies the files that `candor evidence renew` takes.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use candor_ledger::anchoring::{AuditOptions, OutsideProofs};
use candor_ledger::evidence::{EVIDENCE_LEN_MAX, Evidence, EvidenceFile};
use candor_ledger::export::{EXPORT_FILE, EXPORT_LEN_MAX, Export, OUTSIDE_FILE};
use candor_ledger::index::{ExpectedIndex, IndexEvidence, verify_index_evidence};
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::verify::{
    ExpectedEvidence, Fault, Finding, Outcome, Report, verify_evidence_file,
};
use candor_ledger::witnessed_proof::WitnessedProof;
use candor_report::{Bundle, EvidenceSet, Expected, TimelinePage};

use super::kind::Kind;
use super::{START_LEN, embedded};
use crate::args::{ExportArgs, Trust, VerdictArgs};
use crate::{export, read, saved_heads};

type Error = Box<dyn std::error::Error>;

/// A file that proves entries, which the ledger can prove again.
#[derive(Debug)]
pub enum Renewable {
    /// Index evidence.
    CompleteAnswer(Box<IndexEvidence>),
    /// An evidence file of any version, or the one inside a timeline page.
    Evidence(EvidenceFile),
    /// The evidence of several cases.
    EvidenceSet(EvidenceSet),
    /// An export's `export.json` and `outside.json`.
    Export(Export, OutsideProofs),
    /// A receipt.
    Receipt(Receipt),
    /// The page of a report.
    Report(String),
    /// An entry under a witnessed head.
    TlogProof(Box<WitnessedProof>),
}

impl Renewable {
    /// Recognises a file or directory, and verifies it. Returns it with its description, and with
    /// the requirements of the policy that it does not meet: renewal may be the cure for those.
    /// `on_line` receives each line of an export's entries.
    ///
    /// # Errors
    /// Says why the file is unreadable, fails verification, or is of a kind that has no renewal.
    pub fn open(
        path: &Path,
        policy: &Policy,
        on_line: &mut dyn FnMut(&[u8]),
    ) -> Result<(Self, &'static str, Vec<Finding>), String> {
        let mut open = || -> Result<_, Error> {
            let (kind, file) = Self::read(path)?;
            let findings = file.verify(path, policy, on_line)?;
            match findings.iter().max_by_key(|finding| finding.fault) {
                Some(worst) if worst.fault >= Fault::NotUnderstood => {
                    Err(format!("it fails verification: {worst}").into())
                }
                _ => Ok((file, kind.description(), findings)),
            }
        };
        open().map_err(|error| error.to_string())
    }

    /// Returns the entries that the file shows. Those of an export are in its directory.
    pub fn lines(&self) -> Vec<String> {
        let lines = |evidence: &Evidence| {
            evidence
                .entries
                .iter()
                .map(|entry| entry.line.clone())
                .collect()
        };
        match self {
            Self::CompleteAnswer(file) => file
                .entries
                .iter()
                .map(|entry| entry.line.clone())
                .collect(),
            Self::Evidence(file) => lines(&file.evidence),
            Self::EvidenceSet(set) => set.files().flat_map(|file| lines(&file.evidence)).collect(),
            Self::Export(..) => Vec::new(),
            Self::Receipt(receipt) => vec![String::from_utf8_lossy(&receipt.entry).into_owned()],
            Self::Report(page) => Bundle::parse(page)
                .iter()
                .flat_map(Bundle::lines)
                .cloned()
                .collect(),
            Self::TlogProof(proof) => lines(&proof.evidence.evidence),
        }
    }

    /// Returns whether the file has contents of records or cached outputs, proved or not.
    pub fn has_contents(&self) -> bool {
        match self {
            Self::Evidence(file) => !file.contents.is_empty(),
            Self::EvidenceSet(set) => set.files().any(|file| !file.contents.is_empty()),
            Self::Report(page) => Bundle::parse(page).is_ok_and(|bundle| bundle.has_contents()),
            _ => false,
        }
    }

    fn read(path: &Path) -> Result<(Kind, Self), Error> {
        if path.is_dir() {
            return match Kind::detect_directory(path)? {
                Kind::Export => Ok((Kind::Export, Self::read_export(path)?)),
                kind => Err(not_renewable(kind)),
            };
        }

        let mut input = File::open(path)?;
        let mut start = Vec::new();
        input.by_ref().take(START_LEN).read_to_end(&mut start)?;
        if let Some(kind) = Kind::detect_from_start(&start)? {
            return Err(not_renewable(kind));
        }

        let text = read::text(path, EVIDENCE_LEN_MAX)?;
        let (kind, member) = Kind::detect_text(text.trim_start())?;
        let text = member.as_deref().unwrap_or(text.trim_start());
        let file = match kind {
            Kind::CompleteAnswer => {
                Self::CompleteAnswer(Box::new(IndexEvidence::parse(text.as_bytes())?))
            }
            Kind::Evidence => match EvidenceSet::parse(text)? {
                set if set.further().is_empty() => Self::Evidence(set.first().clone()),
                set => Self::EvidenceSet(set),
            },
            Kind::Receipt => Self::Receipt(Receipt::parse(text.as_bytes())?),
            Kind::Report => Self::Report(text.to_owned()),
            Kind::Timeline => Self::Evidence(TimelinePage::evidence(text)?),
            Kind::TlogProof => Self::TlogProof(Box::new(WitnessedProof::parse(text)?)),
            _ => return Err(not_renewable(kind)),
        };
        Ok((kind, file))
    }

    fn read_export(dir: &Path) -> Result<Self, Error> {
        let description = read::text(&dir.join(EXPORT_FILE), EXPORT_LEN_MAX)?;
        let outside = export::outside_proofs(&dir.join(OUTSIDE_FILE))?;
        Ok(Self::Export(
            Export::parse(description.as_bytes())?,
            outside,
        ))
    }

    fn verify(
        &self,
        path: &Path,
        policy: &Policy,
        on_line: &mut dyn FnMut(&[u8]),
    ) -> Result<Vec<Finding>, Error> {
        let options = saved_heads::options(&[])?;
        Ok(match self {
            Self::CompleteAnswer(file) => {
                let mut expected = ExpectedIndex::default();
                expected.allow_partial = true;
                expected.allow_unchecked = true;
                findings_unless_refuted(
                    verify_index_evidence(file, policy, &expected, &options).report,
                )?
            }
            Self::Evidence(file) => evidence_findings(file, policy, &options)?,
            Self::EvidenceSet(set) => {
                let findings = set
                    .files()
                    .map(|file| evidence_findings(file, policy, &options));
                findings.collect::<Result<Vec<_>, _>>()?.concat()
            }
            Self::Export(..) => {
                export::check(&export_args(path, policy), on_line)?
                    .report
                    .findings
            }
            Self::Receipt(receipt) => {
                let file = embedded::from_receipt(&String::from_utf8(receipt.encode())?)?;
                let mut findings = evidence_findings(&file, policy, &options)?;
                // No receipt shows the genesis entry, and `candor verify` asks none to.
                findings.retain(|finding| finding.code != "genesis-not-shown");
                findings
            }
            Self::Report(page) => {
                let bundle = Bundle::parse(page)?;
                let mut expected = Expected::default();
                expected.index.allow_unchecked = true;
                findings_unless_refuted(
                    candor_report::verify(page, &bundle, policy, &expected, &options)?.report,
                )?
            }
            Self::TlogProof(proof) => {
                let mut findings = evidence_findings(&proof.evidence, policy, &options)?;
                findings.extend(proof.mismatch());
                findings
            }
        })
    }
}

fn evidence_findings(
    file: &EvidenceFile,
    policy: &Policy,
    options: &AuditOptions,
) -> Result<Vec<Finding>, Error> {
    let (report, _) = verify_evidence_file(file, policy, &ExpectedEvidence::default(), options);
    findings_unless_refuted(report)
}

fn findings_unless_refuted(report: Report) -> Result<Vec<Finding>, Error> {
    // A claim can be refuted without a finding.
    if report.outcome == Outcome::Tampered && Outcome::of(&report.findings) != report.outcome {
        return Err("it fails verification: one of its claims is refuted".into());
    }
    Ok(report.findings)
}

fn export_args(dir: &Path, policy: &Policy) -> ExportArgs {
    ExportArgs {
        dir: dir.to_owned(),
        trust: Trust {
            policy: "the client's policy".into(),
            families: Vec::new(),
            configured: Some(policy.to_text()),
        },
        since: Vec::new(),
        from: None,
        to: None,
        tenant: None,
        origin: None,
        require: Vec::new(),
        verdict: VerdictArgs::default(),
    }
}

/// Says why a kind has no renewal, and what to do instead.
fn not_renewable(kind: Kind) -> Error {
    let advice = match kind {
        Kind::Anchors | Kind::Head | Kind::Timestamp => {
            "whose value is what others saw at the time: keep it, and let `candor audit ledger` \
             compare it with today's ledger"
        }
        Kind::Backup => "which is a copy of the ledger: take a new one with `candor backup create`",
        Kind::Checkpoint => {
            "which shows no entry: `candor prove checkpoint --since OLD --out NEW` proves that the \
             latest one extends it"
        }
        Kind::Feed => {
            "which later checkpoints cover as it continues: run `candor ops feed` again, or export \
             the range with `candor prove range`"
        }
        Kind::Ledger => "which each new checkpoint covers: copy it from a node again",
        // `Kind::Misbehaviour`: all other kinds can be renewed.
        _ => "whose point is what the old keys signed: keep it, and have it time-stamped",
    };
    format!("it is {kind}, {advice}").into()
}
