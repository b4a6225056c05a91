//! Finds the decisions that repeat an earlier one of their case. They are marked like copies.

use std::collections::BTreeSet;

use candor_records::case::Case;
use candor_records::schema::RecordKind;

use super::segment::Segment;
use super::snapshot::{Selection, Snapshot};

/// A repeat counts again once the decision before it is retracted.
pub(super) const KINDS: [&str; 2] = [
    RecordKind::Decision.name(),
    RecordKind::ImportRetraction.name(),
];

/// Returns the decisions that a part's entries from `from` on affect. The flag is set for a repeat.
pub(super) fn changes_by(
    part: &Segment,
    from: u64,
    snapshot: &Snapshot,
) -> anyhow::Result<Vec<(u64, bool)>> {
    let from = from.max(part.seqs.start);
    let rows = part.read(&["decision", "kind"])?;
    let ids = rows.texts("decision");
    let kinds = rows.texts("kind");

    let mut affected = BTreeSet::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        if *seq >= from && kinds.get(row).is_some_and(|kind| KINDS.contains(&kind)) {
            affected.extend(ids.get(row).map(str::to_owned));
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

    // Without a retraction, nothing before the previous decision matters.
    let mut settled = BTreeSet::new();
    for (id, seqs) in &mut cases {
        let previous = decisions
            .get(id)
            .into_iter()
            .flatten()
            .rfind(|seq| **seq < from);
        if let Some(previous) = previous
            && !seqs.iter().any(|seq| snapshot.retracted.contains(*seq))
        {
            seqs.retain(|seq| seq >= previous);
            settled.insert(*previous);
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
        let open = seqs.filter(|seq| !settled.contains(&seq.0));
        changes.extend(open.map(|seq| (seq.0, repeats.contains_key(&seq))));
    }
    Ok(changes)
}
