//! L4: every observed note verifies under the trust policy.
//!
//! It uses the product's verifier, which other tests compare with independent implementations.
//! Without a policy, the verdict is unknown.

use candor_ledger::note::Note;
use candor_ledger::policy::Policy;

use super::note::ParsedReceipt;
use super::{CheckResult, Findings, Run};

/// The checker's name in results.
pub(super) const NAME: &str = "signatures";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    let policy = run.policy.as_deref().map(Policy::parse);
    match policy {
        None => findings.inconclusive("there is no policy".to_owned()),
        Some(Err(error)) => findings.inconclusive(format!("the policy cannot be read: {error}")),
        Some(Ok(policy)) => check_notes(run, &policy, &mut findings),
    }
    findings.finish(NAME, "notes")
}

fn check_notes(run: &Run, policy: &Policy, findings: &mut Findings) {
    let observed = run.checkpoints.iter().map(|observed| observed.note.clone());
    let issued = run
        .receipts
        .iter()
        .filter_map(|issued| Some(ParsedReceipt::read(&issued.receipt)?.note));

    // Deduplicate, since notes repeat often and each takes milliseconds to verify.
    let distinct: std::collections::BTreeSet<String> = observed.chain(issued).collect();
    for note in distinct {
        findings.count_item();
        let size = note.lines().nth(1).unwrap_or_default().to_owned();
        match Note::parse(note.as_bytes()) {
            Err(error) => findings.violated(format!("the note of size {size}: {error}")),
            Ok(note) => {
                let verdict = policy.check(&note);
                findings.require(verdict.accepted().is_some(), || {
                    let reason: Vec<_> = verdict.refusals.iter().map(ToString::to_string).collect();
                    format!("the note of size {size}: {}", reason.join("; "))
                });
            }
        }
    }
}
