//! Follows the records that repeat another observer's call, and marks their segments.

use std::collections::BTreeSet;
use std::sync::Arc;

use candor_ledger::entry::Entry;
use candor_records::action::Observer;
use candor_records::case::Case;
use candor_records::schema::RecordKind;
use candor_records::view::Record;
use datafusion::arrow::array::Array as _;

use super::segment::Segment;
use super::snapshot::Snapshot;

/// The kinds of the records that can make a copy of themselves or of another.
const KINDS: [&str; 3] = [
    RecordKind::AgentStep.name(),
    RecordKind::Inference.name(),
    RecordKind::Tool.name(),
];

/// The number of cases whose entries are in memory at once.
const BATCH_CASES: usize = 2_000;

/// The results of [`Case::copies`] for the entries up to some point.
#[derive(Default)]
pub(super) struct Copies {
    /// In order.
    seqs: Arc<[u64]>,
    /// The first entry that was not examined.
    next: u64,
    /// Whether anything but the proxy has observed a call. Until then, no case needs to be read.
    has_reports: bool,
}

impl Copies {
    /// Examines the snapshot's new entries, and replaces each part whose marks are outdated.
    pub(super) fn apply(&mut self, snapshot: &mut Snapshot) -> anyhow::Result<()> {
        let mut changes = Vec::new();
        for part in snapshot.parts().filter(|part| part.seqs.end > self.next) {
            if !part.outline.may_have_kind(&KINDS) {
                continue;
            }

            // A file's values are stored, so they must not depend on what this process has seen.
            let from = if part.path().is_some() { 0 } else { self.next };
            self.has_reports =
                self.has_reports || part.derive("reports", &(), || has_reports(part, from))?;
            if self.has_reports {
                let compute = || changes_by(part, from, snapshot);
                changes.extend(part.derive("copies", &snapshot.first.0, compute)?);
            }
        }

        let is_outdated =
            |(seq, is_copy): &(u64, bool)| self.seqs.binary_search(seq).is_ok() != *is_copy;
        if changes.iter().any(is_outdated) {
            let mut seqs: BTreeSet<_> = self.seqs.iter().copied().collect();
            for (seq, is_copy) in changes {
                if is_copy {
                    seqs.insert(seq);
                } else {
                    seqs.remove(&seq);
                }
            }
            self.seqs = seqs.into_iter().collect();
        }

        self.next = snapshot.tail.seqs.end;
        snapshot.copies = Arc::clone(&self.seqs);
        snapshot.segments = snapshot
            .segments
            .iter()
            .map(|part| self.mark(part))
            .collect();
        snapshot.tail = self.mark(&snapshot.tail);
        Ok(())
    }

    fn mark(&self, part: &Arc<Segment>) -> Arc<Segment> {
        let position = |seq| self.seqs.partition_point(|other| *other < seq);
        let copies = self
            .seqs
            .get(position(part.seqs.start)..position(part.seqs.end))
            .unwrap_or_default();
        if copies == part.copies {
            return Arc::clone(part);
        }
        Arc::new(part.with_copies(copies))
    }
}

/// Whether a part's entries from `from` on have a call that MCP, a span or a callback observed.
fn has_reports(part: &Segment, from: u64) -> anyhow::Result<bool> {
    let rows = part.read(&["kind", "source_seq"])?;
    let kinds = rows.texts("kind");
    let numbers = rows.column("source_seq");

    let mut seqs = Vec::new();
    for (row, seq) in rows
        .seqs()
        .iter()
        .enumerate()
        .filter(|(_, seq)| **seq >= from)
    {
        match kinds.get(row).and_then(RecordKind::parse) {
            Some(RecordKind::Tool) => seqs.push(*seq),
            Some(RecordKind::Inference) if numbers.is_null(row) => seqs.push(*seq),
            _ => {}
        }
    }

    for line in part.lines_at(&seqs)?.texts("line").values() {
        let entry = Entry::parse(line.as_bytes())?;
        let observer =
            Record::of(&entry).and_then(|record| Observer::from_fields(&record.body.record));
        if observer.is_some_and(|observer| observer != Observer::Proxy) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the copies, and the records that count in their place, of the cases to which a part's
/// entries from `from` on add a call. The flag is set for a copy.
fn changes_by(part: &Segment, from: u64, snapshot: &Snapshot) -> anyhow::Result<Vec<(u64, bool)>> {
    let rows = part.read(&["decision", "kind"])?;
    let ids = rows.texts("decision");
    let kinds = rows.texts("kind");
    let with_new_calls = rows
        .seqs()
        .iter()
        .enumerate()
        .filter(|(row, seq)| {
            **seq >= from && kinds.get(*row).is_some_and(|kind| KINDS.contains(&kind))
        })
        .filter_map(|(row, _)| ids.get(row).map(str::to_owned));

    let cases = snapshot.cases(with_new_calls.collect(), part.seqs.end)?;
    let mut cases: Vec<_> = cases.into_values().filter(|seqs| seqs.len() > 1).collect();
    cases.sort_unstable();

    let mut changes = Vec::new();
    for batch in cases.chunks(BATCH_CASES) {
        let lines = snapshot.lines_at(batch.concat())?;
        for seqs in batch {
            let entries = seqs
                .iter()
                .filter_map(|seq| lines.get(seq))
                .map(|line| Entry::parse(line.as_bytes()))
                .collect::<Result<Vec<_>, _>>()?;

            let copies = Case::new(&entries).copies();
            changes.extend(copies.values().flatten().map(|counted| (counted.0, false)));
            changes.extend(copies.keys().map(|copy| (copy.0, true)));
        }
    }
    Ok(changes)
}
