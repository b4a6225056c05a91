//! Reconciles the acknowledged requests with the ledger, entry by entry.

use std::path::Path;

use anyhow::{Context as _, ensure};
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Entry, Op};
use candor_ledger::ids::{RequestId, Seq};
use candor_node::env::offline::{entry_files, read_entry_file};

/// The ledger's entries, counted by origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reconciliation {
    /// All entries.
    pub entries: u64,
    /// Acknowledged requests. Each has an entry, and a set exactly one.
    pub acknowledged: u64,
    /// Additional entries from retries of acknowledged gets, since every disclosure is recorded.
    pub again: u64,
    /// Entries of requests whose response was lost.
    pub failed: u64,
    /// Internal entries: genesis, seals, membership changes and expiries.
    pub internal: u64,
}

/// Reads all entries of an idle node. Checks that they form a chain, that each acknowledged request
/// has an entry, and that a set has only one.
///
/// # Errors
/// Reports the first entry that is missing, duplicated or invalid.
pub(crate) fn count(
    ledger: &Path,
    mut acknowledged: Vec<RequestId>,
) -> anyhow::Result<Reconciliation> {
    acknowledged.sort_unstable();
    let total = acknowledged.len();
    acknowledged.dedup();
    ensure!(
        acknowledged.len() == total,
        "a request ID was acknowledged twice"
    );

    let mut has_entry = vec![false; total];
    let mut reconciliation = Reconciliation::default();
    let mut prev = ChainHash::EMPTY;
    for path in entry_files(ledger)? {
        let bytes = read_entry_file(&path)?;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let line = line.strip_suffix(b"\n").context("incomplete last line")?;
            let entry =
                Entry::parse(line).with_context(|| format!("entry {}", reconciliation.entries))?;
            let follows = entry.seq == Seq(reconciliation.entries) && entry.prev == prev;
            ensure!(
                follows,
                "entry {} does not link to the previous one",
                reconciliation.entries
            );
            prev = ChainHash::of(line);
            reconciliation.entries += 1;

            let Some(id) = entry.request_id else {
                reconciliation.internal += 1;
                continue;
            };
            let Ok(at) = acknowledged.binary_search(&id) else {
                reconciliation.failed += 1;
                continue;
            };

            let seen = has_entry.get_mut(at).context("index out of range")?;
            if *seen {
                let is_read = matches!(entry.op(), Op::CacheReadHit | Op::CacheReadMiss);
                ensure!(is_read, "request {id} has two entries of `{}`", entry.op());
                reconciliation.again += 1;
                continue;
            }
            *seen = true;
            reconciliation.acknowledged += 1;
        }
    }

    let lost = has_entry.iter().filter(|seen| !**seen).count();
    ensure!(lost == 0, "{lost} acknowledged requests have no entry");
    Ok(reconciliation)
}
