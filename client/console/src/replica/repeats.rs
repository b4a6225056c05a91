//! Finds the decisions that repeat an earlier one of their case. They are marked like copies.

use std::collections::BTreeSet;

use candor_records::case::Case;
use candor_records::case::repeats::RECORDS_MAX;
use candor_records::record::schema::RecordKind;

use super::segment::Segment;
use super::snapshot::{Selection, Snapshot};
use crate::long_cases::LongCases;

/// A repeat counts again once the decision before it is retracted.
pub(super) const KINDS: [&str; 2] = [
    RecordKind::Decision.name(),
    RecordKind::ImportRetraction.name(),
];

/// Returns the decisions that a part's entries from `from` on affect. The flag is set for a repeat.
/// `streams` has, for long cases, the last entry that can be one.
pub(super) fn changes_by(
    part: &Segment,
    from: u64,
    snapshot: &Snapshot,
    streams: &mut LongCases<u64>,
) -> anyhow::Result<Vec<(u64, bool)>> {
    let from = from.max(part.seqs.start);
    let rows = part.read(&["decision", "kind"])?;
    let ids = rows.texts("decision");
    let kinds = rows.texts("kind");

    let mut affected = BTreeSet::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        let Some(id) = ids.get(row) else { continue };
        let is_affected = match kinds.get(row).and_then(RecordKind::parse) {
            Some(RecordKind::Decision) => streams.get(id).is_none_or(|last| seq <= last),
            Some(RecordKind::ImportRetraction) => true,
            _ => false,
        };
        if is_affected && *seq >= from {
            affected.insert(id.to_owned());
        }
    }

    // Nearly every case has one decision, and none of its lines is read.
    let mut decisions = snapshot.find(
        Selection::Decisions,
        Vec::from_iter(affected),
        part.seqs.end,
    )?;
    decisions.retain(|_, seqs| seqs.len() > 1);
    let mut cases = snapshot.find(
        Selection::Records,
        decisions.keys().cloned().collect(),
        part.seqs.end,
    )?;

    for (id, seqs) in &mut cases {
        if let Some(last) = seqs.get(RECORDS_MAX - 1) {
            streams.keep(id.clone(), *last, RECORDS_MAX);
        }
        if !seqs.iter().any(|seq| snapshot.retracted.contains(*seq)) {
            seqs.truncate(RECORDS_MAX);
        }
    }

    let mut changes = Vec::new();
    for case in snapshot.read_cases(&Vec::from_iter(cases)) {
        let (_, entries) = case?;
        let case = Case::new(&entries);
        let repeats = case.repeats();
        let seqs = case
            .records_of(RecordKind::Decision)
            .map(|record| record.entry.seq);
        changes.extend(seqs.map(|seq| (seq.0, repeats.contains_key(&seq))));
    }
    Ok(changes)
}
