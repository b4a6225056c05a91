//! Tells lookups from their attempts.

use std::collections::BTreeSet;

use super::{Body, Entry};

/// Returns the entries of one subject without the earlier attempts of each lookup.
///
/// Each attempt that reaches the leader has an entry. A client repeats a lookup, with the same
/// request ID, if the response does not arrive. Attempts with different outcomes all stay.
pub fn without_repeated_lookups<'e>(
    oldest_first: impl DoubleEndedIterator<Item = &'e Entry>,
) -> Vec<&'e Entry> {
    let mut seen = BTreeSet::new();
    let is_last_attempt = |entry: &&'e Entry| {
        let outcome = match &entry.body {
            Body::ReadAsOf(read) => Outcome::Past(read.as_of.0),
            Body::ReadHit(hit) => Outcome::Hit(hit.version),
            Body::ReadMiss(_) => Outcome::Miss,
            _ => return true,
        };
        seen.insert((entry.request_id, entry.actor.as_str(), outcome))
    };

    let mut entries: Vec<_> = oldest_first.rev().filter(is_last_attempt).collect();
    entries.reverse();
    entries
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Hit(u64),
    Miss,
    Past(u64),
}
