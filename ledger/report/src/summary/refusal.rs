//! Says in everyday words why a file is not proved. The findings themselves follow in full.

use candor_ledger::verify::{Finding, Outcome};

/// Returns the first line of a verdict that is no success.
pub(super) fn describe(outcome: Outcome, findings: &[Finding]) -> String {
    let (lead, usual) = match outcome {
        Outcome::Tampered => ("No", "it contradicts what was signed"),
        Outcome::PolicyNotMet => ("Not accepted", "it falls short of what you require"),
        Outcome::CouldNotCheck | Outcome::Proved => {
            ("Unknown", "a part of it is missing or unreadable")
        }
    };

    // Of equally grave findings, the first is the cause of the others.
    let gravest = findings.iter().rev().max_by_key(|finding| finding.fault);
    let reason = gravest.and_then(|finding| reason(finding.code));
    format!("{lead}: {}", reason.unwrap_or(usual))
}

fn reason(code: &str) -> Option<&'static str> {
    Some(match code {
        "entry-not-committed" | "range-not-committed" | "chain-broken" => {
            "a record differs from the one that was signed"
        }
        "content-changed" | "value-changed" => {
            "a text in it differs from the one that was recorded"
        }
        "statement-changed" => "it was changed after it was issued",
        "text-changed" => "its page was edited, or saved again by a browser",
        "entries-missing" | "entry-hidden" => "records are missing from it",
        "signature-bad" => "a signature is false",
        "history-rewritten" | "not-consistent" | "pin-contradicted" | "two-histories" => {
            "it tells another history than one that was signed before"
        }
        "rolled-back" => "it lacks records that you have seen before",
        "rule-broken" => "the ledger broke one of its own rules",
        "log-misbehaved" => "the ledger signed statements that contradict each other",
        "signature-missing" | "keyset-not-named" | "quorum-not-met" | "keyset-retired" => {
            "the keys that you trust did not sign it"
        }
        "not-witnessed" => "the witnesses that you require have not signed all of it",
        "not-issued" => "without a valid receipt, anybody could have changed its names and texts",
        "too-old" => "it is older than you allow",
        "other-origin" | "other-tenant" | "other-subject" | "other-name" | "other-request" => {
            "it is about something else than you asked for"
        }
        "not-complete" | "index-not-recomputed" => "it does not prove that nothing is missing",
        "range-not-covered" => "it does not cover the whole time that you asked for",
        "not-dated" => "no outsider has dated all of it",
        "contents-missing" | "contents-not-proved" => "it does not prove all of its texts",
        _ => return None,
    })
}
