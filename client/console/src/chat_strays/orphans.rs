//! Finds the reviews that belong to no case at all, as after a typing error in their ID.

use std::collections::BTreeSet;

use candor_ledger::entry::Entry;
use candor_records::case::Case;
use candor_records::record::action::Observer;
use candor_records::record::schema::RecordKind;

use super::effect::read_cases;
use crate::replica::Snapshot;

/// An ID that has reviews, and neither a decision, a call nor a chat.
pub(crate) struct Orphan {
    pub(crate) id: String,
    /// The first entry under the ID.
    pub(crate) first: u64,
    /// Those that are not retracted, oldest first.
    pub(crate) reviews: Vec<Entry>,
}

/// Reads the orphans among [these cases](super::Strays::orphan_ids).
pub(crate) fn read(snapshot: &Snapshot, ids: BTreeSet<String>) -> anyhow::Result<Vec<Orphan>> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }

    let to_orphan = |(id, entries): (String, Vec<Entry>)| {
        let case = Case::new(&entries);
        // An agent's spans or tool calls are a case, even without a model's record.
        let mut records = case.records();
        let is_case = records.any(|record| Observer::from_fields(&record.body.record).is_some());

        let reviews = case.records_of(RecordKind::Review);
        let reviews: Vec<_> = reviews.map(|review| review.entry.clone()).collect();
        let first = entries.first()?.seq.0;
        (!is_case && !reviews.is_empty()).then_some(Orphan { id, first, reviews })
    };
    let cases = read_cases(snapshot, ids)?.into_iter();
    Ok(cases.filter_map(to_orphan).collect())
}
