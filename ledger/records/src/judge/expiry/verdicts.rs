//! The record before a declaration of expiry, which counts its cases by today's judge.
//!
//! A declaration's own counts cannot follow the judge: a checker of an earlier release would call
//! them forged. Such a checker passes this record by.

use std::collections::BTreeMap;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::ValueExt as _;
use candor_ledger::internal::expiry::{CACHED, Count, Declaration, REQUESTS, VIOLATION};

use crate::record::view::{Record, Revision};

/// The verdicts of the subjects of one declaration.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdicts {
    /// The number of the judge's revision, which may be of a later release.
    pub judge: u64,
    /// The position of the declaration's first list.
    pub first_list: Seq,
    /// The declaration's counts, with the verdicts of that judge.
    pub counts: Vec<Count>,
}

/// The revisions that such a record can name, with their numbers. The last is today's.
const JUDGES: [(u64, Revision); 1] = [(7, Revision::V7)];

impl Verdicts {
    /// The kind of the record, and the ID of its subject.
    pub const KIND: &str = "candor.expiry.verdicts";

    /// Counts the subjects by today's judge. The arguments are those of [`super::count`].
    pub fn count<'c, 'e>(
        context: impl IntoIterator<Item = &'c Entry>,
        first_list: Seq,
        expiring: impl IntoIterator<Item = &'e Entry>,
    ) -> Self {
        let [.., (judge, revision)] = JUDGES;
        Self {
            judge,
            first_list,
            counts: super::count_by(Some(revision), context, first_list, expiring),
        }
    }

    /// Returns the subject of a tenant's records.
    pub fn subject() -> Subject {
        Subject::Decision(Self::KIND.to_owned())
    }

    /// Reads an entry, if it is such a record.
    pub fn of(entry: &Entry) -> Option<Self> {
        let record = Record::of(entry).filter(|record| record.is(Self::KIND))?;
        let fields = &record.body.record;
        let counts = fields.get("counts")?.as_array()?.iter().map(Count::read);
        let verdicts = Self {
            judge: fields.get("judge")?.as_u64()?,
            first_list: Seq(fields.get("first_list")?.as_u64()?),
            counts: counts.collect::<Option<_>>()?,
        };
        (entry.subject == Self::subject() && verdicts.first_list < entry.seq).then_some(verdicts)
    }

    /// Returns the verdicts of the declaration at the position `at`, among its tenant's entries in
    /// their order. A declaration of release 0.6.0 or earlier has none.
    pub fn find<'e>(
        entries: impl IntoIterator<Item = &'e Entry>,
        declaration: &Declaration,
        at: Seq,
    ) -> Option<Self> {
        let first_list = declaration.lists.first()?;
        let between = |entry: &&Entry| (first_list..at).contains(&entry.seq);
        let mut candidates = entries.into_iter().filter(between).filter_map(Self::of);
        candidates.find(|verdicts| {
            verdicts.first_list == first_list
                && subjects(&verdicts.counts) == subjects(&declaration.counts)
        })
    }

    /// Returns the record's fields.
    pub fn to_object(&self) -> Object {
        let counts: Vec<_> = self.counts.iter().map(Count::to_value).collect();
        Object::from([
            ("counts", counts.into()),
            ("first_list", Value::number(self.first_list.0)),
            ("judge", Value::number(self.judge)),
        ])
    }

    /// Returns the number of cases that are violations.
    pub fn violations(&self) -> u64 {
        let violations = self
            .counts
            .iter()
            .filter(|count| count.verdict == VIOLATION);
        violations.map(|count| count.subjects).sum()
    }

    /// Returns its judge, unless that is of a later release.
    pub(super) fn revision(&self) -> Option<Revision> {
        let known = JUDGES.iter().find(|(number, _)| *number == self.judge);
        known.map(|(_, revision)| *revision)
    }
}

/// Sums counts by all that no judge changes: the model, the month, and whether they are of cases.
fn subjects(counts: &[Count]) -> BTreeMap<[&str; 3], u64> {
    let mut sums = BTreeMap::new();
    for count in counts {
        let sort = match count.verdict.as_str() {
            sort @ (CACHED | REQUESTS) => sort,
            _ => "case",
        };
        *sums.entry([&*count.model, &count.month, sort]).or_default() += count.subjects;
    }
    sums
}
