//! Follows the records that repeat a decision, a stray or another observer's call, and marks their segments.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use candor_ledger::entry::Entry;
use candor_records::case::copies::CopyFinder;
use candor_records::record::action::Observer;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use datafusion::arrow::array::Array as _;

use super::repeats;
use super::segment::Segment;
use super::seq_set::SeqSet;
use super::snapshot::{Cases, Selection, Snapshot};
use crate::long_cases::{LONG_CASE_ENTRIES, LongCases};

/// The kinds of the records that can make a copy of themselves or of another.
const KINDS: [&str; 3] = [
    RecordKind::AgentStep.name(),
    RecordKind::Inference.name(),
    RecordKind::Tool.name(),
];

/// The copies among the entries up to some point.
#[derive(Default)]
pub(super) struct Copies {
    seqs: Arc<SeqSet>,
    /// The first entry that was not examined.
    next: u64,
    /// Whether anything but the proxy has observed a call. Until then, no case needs to be read.
    has_reports: bool,
    /// The calls of long cases, up to `next`.
    long_cases: LongCases<CopyFinder>,
    /// The cases that can get no further repeat.
    streams: LongCases<u64>,
}

impl Copies {
    /// Examines the snapshot's new entries, and replaces each part whose marks are outdated.
    pub(super) fn apply(&mut self, snapshot: &mut Snapshot) -> anyhow::Result<()> {
        // After a failure they would be ahead of `next`.
        let mut long_cases = std::mem::take(&mut self.long_cases);
        let mut streams = std::mem::take(&mut self.streams);
        let mut changes = BTreeMap::<u64, bool>::new();
        for part in snapshot.parts().filter(|part| part.seqs.end > self.next) {
            // A file's values are stored, so they must not depend on what this process has seen.
            let from = if part.path().is_some() { 0 } else { self.next };
            if part.outline.may_have_kind(&repeats::KINDS) {
                let compute = || repeats::changes_by(part, from, snapshot, &mut streams);
                changes.extend(part.derive("repeats", &snapshot.first.0, compute)?);
            }
            if part.outline.may_have_kind(&[RecordKind::Review.name()]) {
                let filings = part.derive("filings", &(), || filings_in(part, from))?;
                changes.extend(filings.into_iter().map(|seq| (seq, true)));
            }
            if !part.outline.may_have_kind(&KINDS) {
                continue;
            }

            self.has_reports =
                self.has_reports || part.derive("reports", &(), || has_reports(part, from))?;
            if self.has_reports {
                // If the changes are stored, the long cases miss this part's calls.
                let mut known = std::mem::take(&mut long_cases);
                let compute = || {
                    let changes = changes_by(part, from, snapshot, &mut known);
                    long_cases = known;
                    changes
                };
                changes.extend(part.derive("copies", &snapshot.first.0, compute)?);
            }
        }

        if !changes.is_empty() {
            let parts = snapshot.parts().map(|part| part.seqs.clone());
            Arc::make_mut(&mut self.seqs).change(parts, &changes);
        }

        self.next = snapshot.tail.seqs.end;
        self.long_cases = long_cases;
        self.streams = streams;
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
        match self.seqs.of_part(part.seqs.start) {
            Some(copies) if Arc::ptr_eq(copies, &part.copies) => Arc::clone(part),
            None if part.copies.is_empty() => Arc::clone(part),
            copies => Arc::new(part.with_copies(copies.cloned().unwrap_or_default())),
        }
    }
}

/// Returns a part's reviews from `from` on that repeat a stray in its chat.
fn filings_in(part: &Segment, from: u64) -> anyhow::Result<Vec<u64>> {
    let rows = part.read_with_retracted(&["kind"])?;
    let kinds = rows.texts("kind");
    let mut seqs = Vec::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        if *seq >= from && kinds.get(row) == Some(RecordKind::Review.name()) {
            seqs.push(*seq);
        }
    }

    let mut filings = Vec::new();
    for line in part.lines_at(&seqs)?.texts("line").values() {
        // Searching is much faster than parsing.
        if line.contains(field::CANDOR_STRAY.name()) {
            let entry = Entry::parse(line.as_bytes())?;
            if Record::of(&entry).is_some_and(|record| record.has(field::CANDOR_STRAY)) {
                filings.push(entry.seq.0);
            }
        }
    }
    Ok(filings)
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

/// Returns the records of the calls that a part's entries from `from` on belong or link to. The flag
/// is set for a copy.
fn changes_by(
    part: &Segment,
    from: u64,
    snapshot: &Snapshot,
    long_cases: &mut LongCases<CopyFinder>,
) -> anyhow::Result<Vec<(u64, bool)>> {
    let rows = part.read(&["decision", "kind"])?;
    let ids = rows.texts("decision");
    let kinds = rows.texts("kind");

    let mut added = Cases::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        let is_call = kinds.get(row).is_some_and(|kind| KINDS.contains(&kind));
        if let Some(id) = ids.get(row)
            && is_call
            && *seq >= from
        {
            added.entry(id.to_owned()).or_default().push(*seq);
        }
    }

    // Of a known case, only the added records are read.
    let mut known = HashMap::new();
    let mut cases = Vec::new();
    let mut unknown = Vec::new();
    for (id, seqs) in added {
        if let Some(finder) = long_cases.take(&id) {
            known.insert(id.clone(), finder);
            cases.push((id, seqs));
        } else {
            unknown.push(id);
        }
    }
    let found = snapshot.find(Selection::Records, unknown, part.seqs.end)?;
    cases.extend(found.into_iter().filter(|(_, seqs)| seqs.len() > 1));

    let first_added = from.max(part.seqs.start);
    let mut changes = Vec::new();
    for case in snapshot.read_cases(&cases) {
        let (id, entries) = case?;
        let records = || entries.iter().filter_map(Record::of);
        let (mut finder, earlier) = known.remove(id).unwrap_or_default();
        records().for_each(|record| finder.push(record));

        let added = records().filter(|record| record.entry.seq.0 >= first_added);
        let affected = added.flat_map(|record| finder.affected_by(record));
        changes.extend(affected.map(|(seq, is_copy)| (seq.0, is_copy)));

        let len = earlier + entries.len();
        if len >= LONG_CASE_ENTRIES {
            long_cases.keep(id.to_owned(), finder, len);
        }
    }
    Ok(changes)
}
