//! The findings and remarks for a policy that retires signature algorithms.

use std::collections::BTreeSet;

use super::{Fault, Finding, NoteReport};
use crate::audit::anchoring::report::Observations;
use crate::format::ids::TreeSize;
use crate::trust::policy::{Policy, VerifiedHead};
use crate::trust::signature::Algorithm;

/// Judges an accepted checkpoint without the signatures that no longer count for its first `needed`
/// entries. Returns a caveat if there are such signatures, and the others are enough.
pub fn judge_retired(
    policy: &Policy,
    seen: &Observations,
    needed: TreeSize,
    note: &NoteReport,
) -> Result<Option<String>, Box<Finding>> {
    let lapsed = seen.lapsed(policy, needed);
    if lapsed.is_empty() {
        return Ok(None);
    }

    let counts =
        |algorithm: &Algorithm| !lapsed.contains(algorithm) && !policy.distrusts(*algorithm);
    let unmet = if !Algorithm::SUITE_1.iter().any(counts) {
        "none of the log's signatures counts"
    } else if !policy.has_quorum_without(&lapsed, (&note.vouched, &note.witnessed)) {
        "the quorum is not met"
    } else {
        let cause = cause(&lapsed);
        return Ok(Some(format!("{cause}: the verdict relies on the others")));
    };
    Err(Box::new(retired(&note.place, &lapsed, unmet)))
}

/// Returns a finding if a head that stands alone rests on signatures that do not count.
pub fn head_retired(policy: &Policy, verified: &VerifiedHead) -> Option<Finding> {
    if policy.distrusts(Algorithm::Ed25519) {
        let problem = "a head key is of `ed25519`, which you distrust";
        let code = "all-families-distrusted";
        return Some(Finding::new(Fault::PolicyNotMet, code, "head", problem));
    }

    let size = verified.head.size;
    let mut seen = Observations::default();
    seen.add_head(size, &verified.cosignatures);

    let lapsed = seen.lapsed(policy, size);
    let unmet = if lapsed.contains(&Algorithm::Ed25519) {
        "the head key does not count"
    } else if verified.witnessed && seen.witnessed(policy) < Some(size) {
        "too few witnesses count"
    } else {
        return None;
    };
    Some(retired("head", &lapsed, unmet))
}

fn retired(place: &str, lapsed: &BTreeSet<Algorithm>, unmet: &str) -> Finding {
    let problem = format!("{}, so {unmet}", cause(lapsed));
    Finding::new(Fault::PolicyNotMet, "algorithm-retired", place, problem)
}

fn cause(lapsed: &BTreeSet<Algorithm>) -> String {
    let names: Vec<_> = lapsed
        .iter()
        .map(|algorithm| format!("`{algorithm}`"))
        .collect();
    format!(
        "your policy retires {}, and no outside evidence shows that these entries existed before \
         the date",
        names.join(", ")
    )
}
