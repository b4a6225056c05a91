//! Decides which records of a case are about other persons than the one being erased.
//!
//! A `person_link` that has a parent and no span of its own gives a further name for the persons of
//! that parent. It holds only within its case.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::tenant;
use candor_records::schema::{CaptureMethod, RecordKind, field};
use candor_records::view::Record;

/// The most ancestors in which a span's person is looked for. Parents may form a cycle.
const ANCESTORS_MAX: usize = 64;

/// The names by which one case knows a person.
pub(crate) struct Names<'c> {
    pseudonyms: BTreeSet<&'c str>,
    /// The names for which a link says that the person's is another.
    aliases: BTreeSet<&'c str>,
    by_span: BTreeMap<&'c str, Record<'c>>,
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

    pub(crate) fn has_aliases(&self) -> bool {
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
