//! A consistent view of the replica, and lookups that skip the segments without a match.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use candor_client::VerifiedCheckpoint;
use candor_ledger::entry::tenant;
use candor_ledger::ids::Seq;

use super::derived::Derived;
use super::filter::{Filter, KeyColumn};
use super::segment::Segment;

/// The replica at one checkpoint.
#[derive(Clone)]
pub(crate) struct Snapshot {
    /// The first entry. It is not 0 if older entries were pruned.
    pub(crate) first: Seq,
    /// The files, which all have the same number of entries.
    pub(crate) segments: Arc<[Arc<Segment>]>,
    pub(crate) tail: Arc<Segment>,
    /// The retracted records, in order.
    pub(crate) retracted: Arc<[u64]>,
    /// The records that repeat another observer's call, in order.
    pub(crate) copies: Arc<[u64]>,
    pub(crate) checkpoint: Arc<VerifiedCheckpoint>,
    pub(crate) derived: Arc<Derived>,
}

/// By case, the entries that its judgement depends on, in order.
pub(crate) type Cases = HashMap<String, Vec<u64>>;

impl Snapshot {
    /// Describes the checkpoint that query results are based on.
    pub(crate) fn as_of(&self) -> String {
        super::as_of(&self.checkpoint, self.first)
    }

    /// Returns the console's directory.
    pub(crate) fn directory(&self) -> &Path {
        &self.derived.replica
    }

    pub(crate) fn tenant(&self) -> &str {
        &self.derived.tenant
    }

    /// Returns a snapshot in which to judge another tenant's cases. It marks no retractions.
    pub(crate) fn for_tenant(&self, tenant: &str) -> Self {
        let derived = Arc::new(self.derived.for_tenant(tenant));
        let convert = |part: &Arc<Segment>| Arc::new(part.with_derived(&derived));
        Self {
            first: self.first,
            segments: self.segments.iter().map(convert).collect(),
            tail: convert(&self.tail),
            retracted: Arc::default(),
            copies: Arc::default(),
            checkpoint: Arc::clone(&self.checkpoint),
            derived,
        }
    }

    /// Returns the files, and then the tail.
    pub(crate) fn parts(&self) -> impl DoubleEndedIterator<Item = &Arc<Segment>> {
        self.segments.iter().chain([&self.tail])
    }

    /// Finds the entries of these cases, up to but not including `end`.
    pub(crate) fn cases(&self, ids: Vec<String>, end: u64) -> anyhow::Result<Cases> {
        let filter = Filter::from_values(ids.iter().map(String::as_str));
        let mut cases: Cases = ids.into_iter().map(|id| (id, Vec::new())).collect();

        for part in self.parts().take_while(|part| part.seqs.start < end) {
            if !cases.is_empty() && part.may_have(KeyColumn::Decision, &filter)? {
                each_judged(part, |id, seq| {
                    if seq < end
                        && let Some(seqs) = cases.get_mut(id)
                    {
                        seqs.push(seq);
                    }
                })?;
            }
        }
        Ok(cases)
    }

    /// Returns the lines of these entries, by sequence number.
    pub(crate) fn lines_at(&self, mut seqs: Vec<u64>) -> anyhow::Result<HashMap<u64, String>> {
        seqs.sort_unstable();

        let mut lines = HashMap::with_capacity(seqs.len());
        let mut rest = seqs.as_slice();
        for part in self.parts() {
            let (in_part, later) = rest.split_at(rest.partition_point(|seq| *seq < part.seqs.end));
            rest = later;
            if !in_part.is_empty() {
                let rows = part.lines_at(in_part)?;
                let texts = rows.texts("line");
                let line = |(row, seq): (usize, &u64)| Some((*seq, texts.get(row)?.to_owned()));
                lines.extend(rows.seqs().iter().enumerate().filter_map(line));
            }
        }
        Ok(lines)
    }
}

/// Calls `visit` with the case and the sequence number of each entry that a judgement depends on.
/// The tenant's register is no case.
pub(crate) fn each_judged(part: &Segment, mut visit: impl FnMut(&str, u64)) -> anyhow::Result<()> {
    let rows = part.read_with_retracted(&["decision", "kind", "op"])?;
    let ids = rows.texts("decision");
    let kinds = rows.texts("kind");
    let operations = rows.texts("op");

    for (row, seq) in rows.seqs().iter().enumerate() {
        let is_judged = kinds.get(row).is_some_and(|kind| kind != tenant::KIND)
            || operations.get(row) == Some("value.erase");
        if is_judged && let Some(id) = ids.get(row) {
            visit(id, *seq);
        }
    }
    Ok(())
}
