//! Follows the retractions in the replica, and marks the segments whose records they retract.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_ledger::entry::Entry;
use candor_records::record::retraction::{KIND, Retraction};

use super::segment::Segment;
use super::seq_set::SeqSet;
use super::snapshot::Snapshot;

/// The number of listed entries that are in memory at once.
const BATCH_ENTRIES: usize = 50_000;

/// The retracted records that the entries up to some point name.
#[derive(Default)]
pub(super) struct Retractions {
    seqs: Arc<SeqSet>,
    /// The first entry that was not examined.
    next: u64,
}

impl Retractions {
    /// Examines the snapshot's new entries, and replaces each part that lacks a mark.
    pub(super) fn apply(&mut self, snapshot: &mut Snapshot) -> anyhow::Result<()> {
        let mut retracted = Vec::new();
        for part in snapshot.parts().filter(|part| part.seqs.end > self.next) {
            if part.outline.may_have_kind(&[KIND]) {
                // A file's value is stored, so it must not depend on what this process has seen.
                let from = if part.path().is_some() { 0 } else { self.next };
                let compute = || retracted_by(part, from, snapshot);
                retracted.extend(part.derive("retractions", &snapshot.first.0, compute)?);
            }
        }

        if !retracted.is_empty() {
            let parts = snapshot.parts().map(|part| part.seqs.clone());
            let changes: BTreeMap<_, _> = retracted.into_iter().map(|seq| (seq, true)).collect();
            Arc::make_mut(&mut self.seqs).change(parts, &changes);
        }

        self.next = snapshot.tail.seqs.end;
        snapshot.retracted = Arc::clone(&self.seqs);
        if !self.seqs.is_empty() {
            let segments = snapshot
                .segments
                .iter()
                .map(|part| self.mark_retracted(part));
            snapshot.segments = segments.collect::<anyhow::Result<_>>()?;
            snapshot.tail = self.mark_retracted(&snapshot.tail)?;
        }
        Ok(())
    }

    /// Returns the part with its retracted records marked.
    fn mark_retracted(&self, part: &Arc<Segment>) -> anyhow::Result<Arc<Segment>> {
        match self.seqs.of_part(part.seqs.start) {
            // Nothing undoes a retraction, so the lists only grow.
            Some(retracted) if retracted.len() != part.retracted.len() => {
                Ok(Arc::new(part.with_retracted(retracted)?))
            }
            _ => Ok(Arc::clone(part)),
        }
    }
}

/// Returns the records that a part's entries from `from` on retract.
fn retracted_by(part: &Segment, from: u64, snapshot: &Snapshot) -> anyhow::Result<Vec<u64>> {
    let rows = part.read(&["kind"])?;
    let kinds = rows.texts("kind");
    let seqs = rows
        .seqs()
        .iter()
        .copied()
        .enumerate()
        .filter(|(row, seq)| *seq >= from && kinds.get(*row) == Some(KIND));
    let lines = part.lines_at(&seqs.map(|(_, seq)| seq).collect::<Vec<_>>())?;

    let mut retracted = Vec::new();
    let mut batch = Vec::new();
    let mut listed_count = 0;
    for line in lines.texts("line").values() {
        let entry = Entry::parse(line.as_bytes())?;
        listed_count += Retraction::of(&entry).map_or(0, |retraction| retraction.listed().count());
        batch.push(entry);
        if listed_count >= BATCH_ENTRIES {
            retracted.extend(covered_records(&std::mem::take(&mut batch), snapshot)?);
            listed_count = 0;
        }
    }
    retracted.extend(covered_records(&batch, snapshot)?);
    Ok(retracted)
}

/// Returns the listed records that these retractions really cover. Reads the entries that
/// retractions list, because a list may name anything.
fn covered_records(entries: &[Entry], snapshot: &Snapshot) -> anyhow::Result<Vec<u64>> {
    let listed = || {
        let retractions = entries.iter().filter_map(Retraction::of);
        retractions
            .flat_map(|retraction| retraction.listed().map(move |seq| (retraction, seq.0)))
            .filter(|(_, seq)| *seq >= snapshot.first.0)
    };
    let mut seqs: Vec<_> = listed().map(|(_, seq)| seq).collect();
    seqs.sort_unstable();
    seqs.dedup();

    let lines = snapshot.lines_at(seqs)?;
    let mut covered = Vec::new();
    for (retraction, seq) in listed() {
        if let Some(line) = lines.get(&seq)
            && retraction.covers(&Entry::parse(line.as_bytes())?)
        {
            covered.push(seq);
        }
    }
    Ok(covered)
}
