//! Decides which records of a case are about other persons than the one being erased.
//!
//! A `person_link` that has a parent and no span of its own gives a further name for the persons of
//! that parent. It holds only within its case.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, tenant};
use candor_records::record::retraction;
use candor_records::record::schema::{CaptureMethod, RecordKind, field};
use candor_records::record::view::Record;

/// The most ancestors in which a span's person is looked for. Parents may form a cycle.
const ANCESTORS_MAX: usize = 64;

/// The names by which one case knows a person.
pub(crate) struct Names<'c> {
    pseudonyms: BTreeSet<&'c str>,
    /// The names for which a link says that the person's is another.
    aliases: BTreeSet<&'c str>,
    by_span: BTreeMap<&'c str, Record<'c>>,
}

/// The records of a case, by whom they are about.
pub(crate) struct Partition<'c> {
    pub(crate) own: Vec<Record<'c>>,
    pub(crate) others: Vec<Record<'c>>,
    /// Whether the case knows the person by another name too.
    pub(crate) has_aliases: bool,
}

impl<'c> Partition<'c> {
    /// Without a person, all records are the target's own.
    pub(crate) fn new(records: Vec<Record<'c>>, pseudonyms: Option<&[String]>) -> Self {
        let Some(pseudonyms) = pseudonyms else {
            return Self {
                own: records,
                others: Vec::new(),
                has_aliases: false,
            };
        };

        let names = Names::new(pseudonyms.iter().map(String::as_str).collect(), &records);
        let entries: Vec<_> = records.iter().map(|record| record.entry).collect();
        let is_named =
            |entry: &Entry| Record::of(entry).is_some_and(|record| names.has_any(&persons(record)));
        let handed_over = retraction::recorded_again(&entries, is_named);
        let (others, own) = records.iter().copied().partition(|record: &Record<'c>| {
            names.is_about_another(*record)
                || handed_over.is_some_and(|first| record.entry.seq >= first)
        });
        Self {
            own,
            others,
            has_aliases: names.has_aliases(),
        }
    }
}

impl<'c> Names<'c> {
    pub(crate) fn new(pseudonyms: BTreeSet<&'c str>, records: &[Record<'c>]) -> Self {
        let by_span: BTreeMap<_, _> = records
            .iter()
            .filter_map(|record| Some((record.get(field::SPAN_ID)?, *record)))
            .collect();
        let aliases = records
            .iter()
            .filter(|record| record.is_a(RecordKind::PersonLink) && !record.has(field::SPAN_ID))
            .filter(|link| !persons(**link).is_disjoint(&pseudonyms))
            .filter_map(|link| by_span.get(link.get(field::PARENT_SPAN_ID)?))
            .flat_map(|call| persons(*call))
            .collect();
        Self {
            pseudonyms,
            aliases,
            by_span,
        }
    }

    fn has_aliases(&self) -> bool {
        !self.aliases.is_empty()
    }

    pub(crate) fn has_any(&self, persons: &BTreeSet<&str>) -> bool {
        !persons.is_disjoint(&self.pseudonyms) || !persons.is_disjoint(&self.aliases)
    }

    /// A span that names nobody is about the persons of its nearest ancestor that names any.
    pub(crate) fn is_about_another(&self, record: Record<'c>) -> bool {
        let is_link = record.is_a(RecordKind::PersonLink) && !record.has(field::SPAN_ID);
        let parent =
            |child: &Record<'c>| self.by_span.get(child.get(field::PARENT_SPAN_ID)?).copied();
        let is_foreign = |persons: BTreeSet<&str>| !self.has_any(&persons);

        // A further name of this person is no other person.
        if is_link && parent(&record).is_some_and(|call| !is_foreign(persons(call))) {
            return false;
        }

        std::iter::successors(Some(record), parent)
            .take(if is_span(record) { ANCESTORS_MAX } else { 1 })
            .map(persons)
            .find(|persons| !persons.is_empty())
            .is_some_and(is_foreign)
    }
}

pub(crate) fn persons(record: Record<'_>) -> BTreeSet<&str> {
    tenant::persons_of(&record.body.record).collect()
}

fn is_span(record: Record<'_>) -> bool {
    record.get(field::CAPTURE) == Some(CaptureMethod::Telemetry)
}
