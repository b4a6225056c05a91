//! `verify`, of both programs: recognises a file or directory by its content, and passes it to its
//! verifier.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;
use std::process::ExitCode;

use candor_ledger::escape::escaped;
use candor_ledger::evidence::EVIDENCE_LEN_MAX;
use candor_ledger::export::EXPORT_FILE;
use candor_ledger::ids::Seq;
use candor_ledger::policy::Policy;
use candor_ledger::text;
use candor_ledger::verify::{Fault, Finding, Outcome};
use candor_report::TimelinePage;
use serde_json::json;

use self::kind::Kind;
use self::notes::UnpinnedPolicy;
use self::verdict::Verdict;
use crate::args::{ExportArgs, Output, Requirement, VerifyArgs};
use crate::directory::is_served;
use crate::misbehaviour::Judgement;
use crate::read::{self, ReadError};
use crate::report::TextReport;
use crate::trust::TrustSummary;
use crate::verify::CheckedEvidence;
use crate::{
    COULD_NOT_CHECK, CommandResult, complete, export, ledger, misbehaviour, saved_heads, verify,
};

mod args;
mod backup;
mod embedded;
mod feed;
mod kind;
mod notes;
mod renewable;
mod verdict;

pub use args::FileArgs;
pub use renewable::Renewable;

/// Enough to see the second line of a file that starts with the longest entry or checkpoint.
const START_LEN: u64 = 1 << 20;

const MEMBER_ONLY: &str = "this is the JSON output of a command: only the signed text inside it is \
     verified, not its other members";

/// Verifies a file, prints the report, and returns one of the [`crate::EXIT_STATUS`] values.
pub fn run(args: FileArgs, output: Output) -> ExitCode {
    ExitCode::from(verify(args, output).unwrap_or_else(|error| {
        eprintln!("candor: could not check: {error}");
        COULD_NOT_CHECK
    }))
}

pub(crate) fn verify(args: FileArgs, output: Output) -> CommandResult {
    let status = args.resolve().and_then(|args| {
        let (policy, trust) = TrustSummary::read(&args.trust)?;
        let mut check = FileCheck {
            args,
            policy,
            trust,
            output,
        };
        if check.path().is_dir() {
            check.verify_directory()
        } else {
            check.verify_file()
        }
    });

    if let Err(error) = &status
        && output == Output::Json
    {
        let report = json!({
            "report": verdict::REPORT,
            "outcome": Outcome::CouldNotCheck.as_str(),
            "exit_code": COULD_NOT_CHECK,
            "error": error.to_string(),
        });
        read::print(&format!("{report:#}\n"));
    }
    status
}

struct FileCheck {
    args: VerifyArgs,
    policy: Policy,
    trust: TrustSummary,
    output: Output,
}

impl FileCheck {
    fn verify_directory(&mut self) -> CommandResult {
        let kind = Kind::detect_directory(self.path()).map_err(|problem| self.error(problem))?;
        if let Some(status) = self.refuse_bad_flags_or_policy(kind)? {
            return Ok(status);
        }

        let dir = self.path();
        let args = &self.args;
        let verdict = match kind {
            Kind::Export => {
                let args = ExportArgs {
                    dir: dir.to_owned(),
                    trust: args.trust.clone(),
                    since: args.since.clone(),
                    from: None,
                    to: None,
                    tenant: args.tenant.clone(),
                    origin: args.origin.clone(),
                    require: args.require.clone(),
                    verdict: args.verdict,
                };
                return export::run(&args, self.output);
            }
            Kind::Ledger => {
                let mut ledger = complete::ledger_args(args, dir)?;
                ledger.since.clone_from(&args.since);
                ledger.archive.clone_from(&args.archive);
                ledger.max_unwitnessed = args.max_unwitnessed;
                ledger.accept_expiries_before = args.index.accept_expiries_before;
                return ledger::run_with(&ledger, args.verdict, &args.demands(), self.output);
            }
            Kind::Backup => backup::verify(args, &self.policy)?,
            // The only other kind of directory is `Kind::Anchors`.
            _ => notes::verify_anchors(dir, self.policy_without_genesis_pin()?)?,
        };
        Ok(self.print(kind, verdict))
    }

    fn verify_file(&mut self) -> CommandResult {
        let path = &self.path().to_owned();
        let mut input = self.open_input()?;
        let mut start = Vec::new();
        input
            .by_ref()
            .take(START_LEN)
            .read_to_end(&mut start)
            .map_err(|error| self.error(error))?;
        let kind = Kind::detect_from_start(&start).map_err(|problem| self.error(problem))?;

        // Standard input cannot be read twice, so put the start back in front of it.
        let input = start.as_slice().chain(input);
        let Some(kind) = kind else {
            let bytes = read::read_limited(input, path, EVIDENCE_LEN_MAX)?;
            let text = text::read(&bytes).map_err(|error| self.error(error))?;
            // A browser shows a page differently if other white space precedes it.
            if candor_report::is_html(&text) {
                return self.verify_text(text.trim_ascii_start());
            }
            return self.verify_text(text.trim_start());
        };

        if let Some(status) = self.refuse_bad_flags_or_policy(kind)? {
            return Ok(status);
        }

        let verdict = if kind == Kind::Feed {
            let require_complete = self.args.requires(Requirement::Complete);
            feed::verify(
                BufReader::new(input),
                &self.policy,
                self.policy_without_genesis_pin()?,
                require_complete,
            )
            .map_err(|error| self.error(error))?
        } else {
            // The only other kind that the start reveals is `Kind::Timestamp`.
            let token = read::read_limited(input, path, EVIDENCE_LEN_MAX)?;
            let checkpoint = self.args.checkpoint.as_deref();
            notes::verify_timestamp(&token, path, checkpoint, self.policy_without_genesis_pin()?)?
        };
        Ok(self.print(kind, verdict))
    }

    fn verify_text(&mut self, text: &str) -> CommandResult {
        let (kind, member) = Kind::detect_text(text).map_err(|problem| self.error(problem))?;
        let caveat = member.is_some().then(|| MEMBER_ONLY.to_owned());
        let text = member.as_deref().unwrap_or(text);
        if !candor_report::is_html(text) {
            notes::require_dash(text).map_err(|problem| self.error(problem))?;
        }
        if let Some(status) = self.refuse_bad_flags_or_policy(kind)? {
            return Ok(status);
        }

        let args = &self.args;
        let mut verdict = match kind {
            Kind::Receipt | Kind::Timeline | Kind::TlogProof => {
                return self.verify_embedded(kind, text, caveat);
            }
            Kind::Checkpoint => notes::verify_lone_checkpoint(
                text,
                self.policy_without_genesis_pin()?,
                &saved_heads::options(&args.since)?,
            ),
            Kind::Head => notes::verify_head(text, &self.policy),
            Kind::Misbehaviour => self.judge_misbehaviour(text)?,
            // Evidence, a complete answer or a report.
            _ => return verify::run(text, args, &self.policy, &self.trust, self.output),
        };
        verdict.caveats.extend(caveat);
        Ok(self.print(kind, verdict))
    }

    /// Verifies the evidence inside a receipt, a tlog-proof or a timeline page.
    fn verify_embedded(&self, kind: Kind, text: &str, caveat: Option<String>) -> CommandResult {
        let mut mismatch = None;
        let file = match kind {
            Kind::Receipt => embedded::from_receipt(text),
            Kind::TlogProof => embedded::from_tlog_proof(text, &mut mismatch),
            // `Kind::Timeline`.
            _ => TimelinePage::evidence(text).map_err(Into::into),
        };
        let file = file.map_err(|error| self.error(error))?;

        let lacks_genesis = kind == Kind::Receipt && file.evidence.entry(Seq(0)).is_none();
        let unpinned = if lacks_genesis {
            Some(self.policy_without_genesis_pin()?)
        } else {
            None
        };
        let policy = match &unpinned {
            Some(unpinned) => &unpinned.policy,
            None => &self.policy,
        };
        let mut checked = CheckedEvidence::new(&file, &self.args, policy, self.output)?;

        if kind == Kind::Timeline {
            checked.verified.check_page(text, &file);
        }

        let report = &mut checked.verified.report;
        if let Some(unpinned) = unpinned {
            report.caveats.extend(unpinned.caveat);
        }
        if let Some(finding) = mismatch {
            report.findings.push(finding);
            report.outcome = Outcome::Tampered;
        }

        // A tlog-proof has a head, so only the advice on keys and members applies to it.
        let is_witnessed = report
            .findings
            .iter()
            .all(|finding| finding.code != "not-witnessed");
        if kind == Kind::Receipt || (kind == Kind::TlogProof && is_witnessed) {
            report.caveats.extend(verdict::advice(&report.findings));
        }

        report.caveats.extend(caveat);
        Ok(embedded::print(
            kind,
            &file.evidence,
            &checked,
            &self.args,
            &self.trust,
            self.output,
        ))
    }

    /// Judges a watcher's or a client's proof. It never succeeds: a valid one shows tampering.
    fn judge_misbehaviour(&self, text: &str) -> Result<Verdict, ReadError> {
        let (outcome, reason) = match judge_proof_of_client(text, &self.policy) {
            Some(judgement) => judgement,
            None => {
                misbehaviour::judge_text(text, &self.policy).map_err(|error| self.error(error))?
            }
        };
        let (fault, code) = match outcome {
            Outcome::Tampered => (Fault::Tampered, "log-misbehaved"),
            Outcome::PolicyNotMet => (Fault::PolicyNotMet, "signature-missing"),
            Outcome::Proved | Outcome::CouldNotCheck => (Fault::NotUnderstood, "not-readable"),
        };

        let reason = reason.replace("pass --save", "run `candor audit misbehaviour` with --save");
        let mut verdict = Verdict::new("the statements that the log signed are consistent");
        let finding = Finding::new(fault, code, "the proof", escaped(&reason).to_string());
        verdict.findings.push(finding);
        Ok(verdict)
    }

    /// Fails if a flag does not apply to this kind, and with `--verbose` prints the kind. If the
    /// policy came with the data, prints a refusal and returns its exit status. `None` means that
    /// verification can proceed.
    fn refuse_bad_flags_or_policy(&mut self, kind: Kind) -> Result<Option<u8>, ReadError> {
        self.args.adapt_to(kind)?;
        if self.output == Output::Text && self.args.verdict.verbose {
            let mut page = TextReport::default();
            page.line("file", kind);
            read::print(&page.text);
        }

        // The verifier of exports reports this itself.
        if kind == Kind::Export || !self.is_policy_inside() {
            return Ok(None);
        }

        // Its operator has no other copy of the policy, and wants to know whether the data is intact.
        if kind == Kind::Ledger && is_served(self.path()) {
            return Ok(None);
        }

        let problem = "the trust policy is inside the data to verify, so whoever made that chose the \
                       keys: use your own policy";
        let finding = Finding::new(
            Fault::PolicyNotMet,
            "policy-of-the-export",
            "--trust",
            problem,
        );
        let mut verdict = Verdict::new("the file verifies under keys that you chose");
        verdict.findings.push(finding);
        Ok(Some(self.print(kind, verdict)))
    }

    /// Returns whether the policy is inside the directory, or inside the export of the file.
    fn is_policy_inside(&self) -> bool {
        let path = self.path().canonicalize().unwrap_or_default();
        let export = path.parent().filter(|dir| dir.join(EXPORT_FILE).exists());
        export::is_inside(&self.args.trust.policy, export.unwrap_or(&path))
    }

    fn print(&self, kind: Kind, verdict: Verdict) -> u8 {
        verdict.print(kind, &self.args, &self.trust, self.output)
    }

    fn open_input(&self) -> Result<Box<dyn Read>, ReadError> {
        match self.path().to_str() {
            Some("-") => Ok(Box::new(io::stdin())),
            Some(address) if address.contains("://") => Err(self.error(
                "this command works offline: for a node use `candor audit ledger`, and for a \
                 backup in a bucket `candor backup verify`",
            )),
            _ => Ok(Box::new(
                File::open(self.path()).map_err(|error| self.error(error))?,
            )),
        }
    }

    /// Returns the policy for files that cannot show the genesis entry, which its pin would demand.
    fn policy_without_genesis_pin(&self) -> Result<UnpinnedPolicy, ReadError> {
        UnpinnedPolicy::new(&self.policy, &self.args.trust)
    }

    fn path(&self) -> &Path {
        &self.args.evidence
    }

    fn error(&self, problem: impl Into<Box<dyn std::error::Error>>) -> ReadError {
        ReadError::new(self.path(), problem)
    }
}

/// Judges the proof of misbehaviour that a client writes, or returns `None` for any other text.
#[cfg(feature = "online")]
fn judge_proof_of_client(text: &str, policy: &Policy) -> Option<Judgement> {
    let proof: candor_client::Misbehaviour = serde_json::from_str(text).ok()?;
    let is_accepted = |note: &String| {
        let note = candor_ledger::note::Note::parse(note.as_bytes());
        note.is_ok_and(|note| policy.check(&note).accepted().is_some())
    };
    let (outcome, reason) = match proof.check(policy) {
        Some(contradiction) => return Some((Outcome::Tampered, contradiction)),
        None if proof.notes.iter().all(is_accepted) => {
            (Outcome::CouldNotCheck, "the file proves nothing")
        }
        None => (Outcome::PolicyNotMet, "your keys do not accept its notes"),
    };
    Some((outcome, reason.to_owned()))
}

#[cfg(not(feature = "online"))]
fn judge_proof_of_client(text: &str, _: &Policy) -> Option<Judgement> {
    let reason = "a client wrote this proof, which needs a build with the feature `online`";
    text.contains("\"candor.misbehaviour.v1\"")
        .then(|| (Outcome::CouldNotCheck, reason.to_owned()))
}
