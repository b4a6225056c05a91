//! Finds what evidence leaves out. Its claims cannot show that, because its sender chose them.

use super::contents::Contents;
use super::{ExpectedEvidence, Fault, Finding, quoted};
use crate::audit::contents::packing::Dependencies;
use crate::audit::evidence::Claim;
use crate::audit::evidence::disclosed::is_export;
use crate::audit::evidence::end::is_end;
use crate::entry::{Body, Entry, Subject, tenant};
use crate::format::fingerprint::Pattern;

/// Returns a finding if an entry is missing between those of the subject that a file shows.
pub(super) fn find_gap(
    entries: &[&Entry],
    claims: &[Claim],
    expected: &ExpectedEvidence,
) -> Option<Finding> {
    let mut neighbours = entries.iter().zip(entries.iter().skip(1));
    let (before, after) =
        neighbours.find(|(before, after)| after.n.saturating_sub(before.n) > 1)?;

    // Any file may carry the log's first entry and its changes of members.
    if after.subject == Subject::Ledger {
        return None;
    }
    // An extract is genuine, but no answer for somebody who asks about its case.
    if expected.subject.is_none() && is_personal_extract(entries, claims) {
        return None;
    }

    let problem = format!(
        "an entry is missing before it: the file goes from event {} of its subject to event {}; \
         ask for evidence with all of them",
        before.n, after.n
    );
    Some(entries_missing(after, problem))
}

/// Returns a finding unless a file with contents has all that its subject had at their export.
pub(super) fn find_missing_turn(entries: &[&Entry], contents: &Contents) -> Option<Finding> {
    let mut numbered = entries.iter().zip(1..);
    if let Some((entry, _)) = numbered.find(|(entry, number)| entry.n != *number) {
        return Some(entries_missing(entry, "an entry is missing before it"));
    }

    let last = entries.last()?;
    if !is_export(last) && !is_end(last) {
        let problem = "an entry is missing after it: evidence with contents ends with the entry \
             that records their export";
        return Some(entries_missing(last, problem));
    }

    let readable = Dependencies::new(entries.iter().copied()).readable();
    let (seq, role) = readable
        .into_iter()
        .find(|(seq, role)| contents.get(*seq, role).is_none())?;
    let problem = format!(
        "its content {} is neither in the file nor erased",
        quoted(role)
    );
    Some(Finding::at(
        Fault::PolicyNotMet,
        "contents-missing",
        seq,
        problem,
    ))
}

/// Returns whether the entries are about a `result-only` fingerprint. Strangers share one, so a file
/// has only those of one result.
pub(super) fn is_result_only(entries: &[&Entry]) -> bool {
    entries.iter().any(|entry| {
        matches!(&entry.body, Body::Write(write) if write.fields.pattern() == Pattern::ResultOnly)
    })
}

fn entries_missing(neighbour: &Entry, problem: impl Into<String>) -> Finding {
    Finding::at(
        Fault::PolicyNotMet,
        "entries-missing",
        neighbour.seq,
        problem,
    )
}

/// Returns whether the file has the form in which a person gets their part of a shared case: it
/// claims only single entries, and every record names that person.
fn is_personal_extract(entries: &[&Entry], claims: &[Claim]) -> bool {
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
        && claims
            .iter()
            .all(|claim| matches!(claim, Claim::Entry { .. }))
}
