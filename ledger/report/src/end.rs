//! Decides whether evidence proves where it ends. Any other file is an extract.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::fingerprint::Pattern;
use candor_ledger::internal::{is_end, parts_digest, revocation};

/// Returns whether a file's entries only revoke answers, as those that accompany a case do.
pub(crate) fn is_revocation_file(entries: &[Entry]) -> bool {
    !entries.is_empty()
        && entries
            .iter()
            .all(|entry| revocation::reason(entry).is_some())
}

/// Returns whether these files, each given by its subject's entries, are all that was issued
/// together, and lack nothing before their ends. It relies on a verdict that the entries are genuine.
pub(crate) fn is_whole(files: &[Vec<Entry>]) -> bool {
    let (revocations, cases): (Vec<_>, Vec<_>) = files
        .iter()
        .partition(|entries| is_revocation_file(entries));
    let starts = cases.iter().filter_map(|entries| entries.first());
    let parts: BTreeSet<_> = starts
        .chain(revocations.into_iter().flatten())
        .map(|entry| entry.seq)
        .collect();

    let digest = parts_digest(&parts);
    !cases.is_empty() && cases.iter().all(|entries| reaches_end(entries, digest))
}

fn reaches_end(entries: &[Entry], parts: [u8; 32]) -> bool {
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
        return false;
    };

    // Each write of a `result-only` fingerprint is another caller's, and owes nothing to those before.
    let is_start = first.n == 1
        || matches!(&first.body, Body::Write(write) if write.fields.pattern() == Pattern::ResultOnly);
    let has_no_gap = entries.iter().zip(first.n..).all(|(entry, n)| entry.n == n);
    let names_these_parts = match &last.body {
        Body::RecordRead(read) => read.digest == parts,
        _ => true,
    };
    is_start && has_no_gap && is_end(last) && names_these_parts
}
