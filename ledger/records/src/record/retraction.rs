//! Retractions take records that were added by mistake out of figures and verdicts.
//!
//! A retraction is a record about the same decision, so every proof of a case includes it. Its list
//! of entries is only its writer's statement: readers decide with [`Retraction::covers`].

use std::collections::BTreeMap;

use candor_ledger::canonical::Value;
use candor_ledger::entry::{Entry, Subject, tenant};
use candor_ledger::ids::Seq;

use crate::record::schema::{RecordKind, field};
use crate::record::view::Record;

/// The kind of a retraction's record.
pub const KIND: &str = candor_ledger::rules::privileged::RETRACTION_KIND;

/// The field that lists the retracted entries.
pub const ENTRIES_FIELD: &str = field::RETRACTED_ENTRIES.name();

/// Kinds that have an effect beyond figures, or that account for what was done with a case.
const BINDING_KINDS: [RecordKind; 8] = [
    RecordKind::Access,
    RecordKind::ClusterEvent,
    RecordKind::Erasure,
    RecordKind::FindingStep,
    RecordKind::Hold,
    RecordKind::ImportRetraction,
    RecordKind::Model,
    RecordKind::Removal,
];

/// The same, of the kinds that only Candor's own programs write.
const OWN_KINDS: [RecordKind; 7] = [
    RecordKind::ConsoleTask,
    RecordKind::ContentSearch,
    RecordKind::PersonLink,
    RecordKind::SemanticBlock,
    RecordKind::SemanticCheck,
    RecordKind::SemanticPrompt,
    RecordKind::Unfit,
];

/// A record that retracts others.
#[derive(Clone, Copy, Debug)]
pub struct Retraction<'e>(Record<'e>);

impl<'e> Retraction<'e> {
    /// Returns the entry's retraction. One with a `capture` counts for nothing: a gateway wrote it
    /// with its own rights, for a caller who may not have them.
    pub fn of(entry: &'e Entry) -> Option<Self> {
        let record = Record::of(entry)?;
        (record.is_a(RecordKind::ImportRetraction) && !record.has(field::CAPTURE))
            .then_some(Self(record))
    }

    /// Returns the earlier entries that it lists.
    pub fn listed(self) -> impl Iterator<Item = Seq> + 'e {
        let items = self.0.get(field::RETRACTED_ENTRIES);
        items
            .unwrap_or_default()
            .iter()
            .filter_map(Value::as_u64)
            .map(Seq)
            .filter(move |seq| *seq < self.0.entry.seq)
    }

    /// Returns whether it retracts this entry.
    pub fn covers(self, entry: &Entry) -> bool {
        self.can_cover(entry) && self.listed().any(|seq| seq == entry.seq)
    }

    /// Adds the entries that it retracts to `retracted`, unless an earlier retraction has.
    pub(crate) fn apply(self, entries: &BTreeMap<Seq, &Entry>, retracted: &mut BTreeMap<Seq, Seq>) {
        let listed = self.listed().filter_map(|seq| entries.get(&seq));
        for entry in listed.filter(|entry| self.can_cover(entry)) {
            retracted.entry(entry.seq).or_insert(self.0.entry.seq);
        }
    }

    /// Returns whether it also covers records that no import added. One from before that was possible
    /// must not gain that effect, so it takes a field.
    pub(crate) fn is_live(self) -> bool {
        self.0.get(field::CANDOR_LIVE) == Some(true)
    }

    fn can_cover(self, entry: &Entry) -> bool {
        let retraction = self.0.entry;
        (&retraction.tenant, &retraction.subject) == (&entry.tenant, &entry.subject)
            && (is_retractable(entry) || (self.is_live() && !is_binding(entry)))
    }
}

/// Returns whether an entry is a retraction.
pub(crate) fn is_retraction(entry: &Entry) -> bool {
    Retraction::of(entry).is_some()
}

/// Returns whether an import has added a record. A gateway marks those that it ingests.
pub fn is_imported(record: Record<'_>) -> bool {
    record.get(field::SOURCE_ID).is_some() && !record.has(field::CAPTURE)
}

/// Returns whether an import added a record without a time, so that its event may be of any age.
pub(crate) fn is_undated_import(record: Record<'_>) -> bool {
    is_imported(record) && record.get(field::OCCURRED).is_none()
}

/// Returns whether an entry is an imported record that can be retracted. See also [`is_binding`].
pub fn is_retractable(entry: &Entry) -> bool {
    Record::of(entry).is_some_and(is_imported) && !is_binding(entry)
}

/// Returns whether no retraction covers an entry, such as a legal hold or an event of a model. Those
/// are undone by a record of their own kind.
pub fn is_binding(entry: &Entry) -> bool {
    let Some(record) = Record::of(entry) else {
        return true;
    };

    let is_among = |kinds: &[RecordKind]| kinds.iter().any(|kind| record.is_a(*kind));
    !matches!(entry.subject, Subject::Decision(_))
        || record.body.kind.starts_with("candor.")
        || is_among(&BINDING_KINDS)
        || (is_among(&OWN_KINDS) && !is_imported(record))
}

/// Returns the entry from which a case is somebody else's, if its records about the `former` person
/// are all retracted, and it was recorded again for another.
///
/// For example, a clerk files a decision under Olga, retracts it, and records it for Piet. A review
/// that follows names nobody, and is about Piet.
pub fn recorded_again(case: &[&Entry], is_former: impl Fn(&Entry) -> bool) -> Option<Seq> {
    let retracted = retracted(case);
    let mut last_former = None;
    for entry in case.iter().filter(|entry| is_former(entry)) {
        retracted.get(&entry.seq)?;
        last_former = last_former.max(Some(entry.seq));
    }

    let last_former = last_former?;
    let is_new_start = |entry: &&&Entry| {
        entry.seq > last_former
            && !retracted.contains_key(&entry.seq)
            && !tenant::persons(entry).is_empty()
    };
    case.iter().find(is_new_start).map(|entry| entry.seq)
}

/// Returns the retracted records among these entries, each with its first retraction.
pub fn retracted(entries: &[&Entry]) -> BTreeMap<Seq, Seq> {
    let mut retracted = BTreeMap::new();
    if !entries.iter().any(|entry| is_retraction(entry)) {
        return retracted;
    }

    let by_seq: BTreeMap<_, _> = entries.iter().map(|entry| (entry.seq, *entry)).collect();
    for retraction in by_seq.values().filter_map(|entry| Retraction::of(entry)) {
        retraction.apply(&by_seq, &mut retracted);
    }
    retracted
}

/// Returns the entries without the retracted records.
pub fn standing<'e>(entries: &[&'e Entry]) -> Vec<&'e Entry> {
    let retracted = retracted(entries);
    entries
        .iter()
        .copied()
        .filter(|entry| !retracted.contains_key(&entry.seq))
        .collect()
}
