//! Finds the few records of a kind that decide whether a use has what it requires. Reading all of
//! them for each use would take quadratic time.

use std::collections::BTreeMap;

use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::Role;
use candor_ledger::time::Micros;

use super::approvals::Approvals;
use super::approvals::duties::Author;
use super::due::is_in_order;
use super::reading::Reading;
use super::{deadline, with_allowance};
use crate::record::schema::{RecordKind, field};
use crate::record::view::Record;

const MICROS_PER_DAY: u64 = 86_400_000_000;

/// The records of a case, by kind.
pub(super) struct Evidence<'a>(BTreeMap<&'a str, Vec<Series<'a>>>);

/// The records of one kind and one [`source`].
struct Series<'a> {
    by_seq: Vec<Record<'a>>,
    by_occurrence: Vec<Item<'a>>,
}

/// A record, with the bounds at which a search of `by_occurrence` can start or stop.
struct Item<'a> {
    record: Record<'a>,
    occurred: Micros,
    /// The newest entry up to this item.
    newest_so_far: Seq,
    /// The newest entry, and the earliest time of recording, from this item on.
    newest_ahead: Seq,
    first_recorded_ahead: Micros,
}

/// Returns all that decides what a record counts for, besides its kind and its times.
pub(super) fn source<'a>(record: Record<'a>, approvals: &Approvals) -> (&'a str, [bool; 4]) {
    let author = Author::of(record);
    let roles = approvals.roles();
    let traits = [
        roles.permits(author.actor, Role::Review, author.seq),
        author.is_ingested,
        is_unreadable(record),
        record.has(field::OCCURRED),
    ];
    (author.actor, traits)
}

/// Returns whether a review states an action that is not known.
pub(super) fn is_unreadable(review: Record<'_>) -> bool {
    review.has(field::REVIEW_ACTION) && review.get(field::REVIEW_ACTION).is_none()
}

impl<'a> Evidence<'a> {
    pub(super) fn new(records: &[Record<'a>], approvals: &Approvals) -> Self {
        let mut alike = BTreeMap::<_, Vec<_>>::new();
        for record in records {
            let key = (record.body.kind.as_str(), source(*record, approvals));
            alike.entry(key).or_default().push(*record);
        }

        let mut by_kind = BTreeMap::<_, Vec<_>>::new();
        for ((kind, _), members) in alike {
            by_kind.entry(kind).or_default().push(Series::new(members));
        }
        Self(by_kind)
    }

    /// Returns records of a kind, oldest first, that give the same answer as all of them would, to
    /// whether one came within `hours` of a use. That holds for each [`source`] on its own.
    pub(super) fn for_use(
        &self,
        kind: &str,
        model_use: Record<'_>,
        hours: Option<u32>,
        reading: Reading,
    ) -> Vec<Record<'a>> {
        let mut found = Vec::new();
        for series in self.0.get(kind).into_iter().flatten() {
            // That reading has another order, and only old reports need it.
            if reading == Reading::V1 {
                found.extend_from_slice(&series.by_seq);
            } else {
                let deciding = series.deciding(model_use, hours, reading);
                found.extend(deciding.into_iter().flatten());
            }
        }

        found.sort_by_key(|record| record.entry.seq);
        found.dedup_by_key(|record| record.entry.seq);
        found
    }

    /// Returns whether an outcome states only the day of a use, and was recorded within `hours` after
    /// it. A date is stored as midnight, but says no less than an outcome without a time.
    pub(super) fn has_outcome_of_day(&self, model_use: Record<'_>, hours: Option<u32>) -> bool {
        let occurred = model_use.occurred();
        let midnight = Micros(occurred.0 - occurred.0 % MICROS_PER_DAY);
        let limit = hours.map_or(Micros(u64::MAX), |hours| {
            with_allowance(deadline(occurred, hours))
        });
        let is_earlier = |item: &Item<'_>| {
            (item.occurred, item.record.entry.seq) < (midnight, model_use.entry.seq)
        };

        let outcomes = self.0.get(RecordKind::Outcome.name()).into_iter().flatten();
        outcomes
            .map(|series| &series.by_occurrence)
            .filter_map(|items| items.get(items.partition_point(is_earlier)))
            .any(|item| item.occurred == midnight && item.record.entry.time <= limit)
    }
}

impl<'a> Series<'a> {
    fn new(mut by_seq: Vec<Record<'a>>) -> Self {
        by_seq.sort_by_key(|record| record.entry.seq);

        let to_item = |record: &Record<'a>| Item {
            record: *record,
            occurred: record.occurred(),
            newest_so_far: record.entry.seq,
            newest_ahead: record.entry.seq,
            first_recorded_ahead: record.entry.time,
        };
        let mut by_occurrence: Vec<_> = by_seq.iter().map(to_item).collect();
        by_occurrence.sort_by_key(|item| item.occurred);

        let mut newest = Seq(0);
        for item in &mut by_occurrence {
            newest = newest.max(item.newest_so_far);
            item.newest_so_far = newest;
        }

        let mut newest = Seq(0);
        let mut first_recorded = Micros(u64::MAX);
        for item in by_occurrence.iter_mut().rev() {
            newest = newest.max(item.newest_ahead);
            first_recorded = first_recorded.min(item.first_recorded_ahead);
            item.newest_ahead = newest;
            item.first_recorded_ahead = first_recorded;
        }

        Self {
            by_seq,
            by_occurrence,
        }
    }

    /// Returns the first record and the first after the use. Then, of those that are in order, the
    /// one that occurred first, and the one that did among those that were recorded in time.
    fn deciding(
        &self,
        model_use: Record<'_>,
        hours: Option<u32>,
        reading: Reading,
    ) -> [Option<Record<'a>>; 4] {
        let seq = model_use.entry.seq;
        let occurred = model_use.occurred();
        let first = self.by_seq.first().copied();
        let position = self.by_seq.partition_point(|other| other.entry.seq <= seq);
        let next = self.by_seq.get(position).copied();

        // Nothing before these bounds is in order.
        let (from_second, from_seq) = match first.and_then(Record::kind) {
            Some(RecordKind::Review) => (occurred.as_seconds(), seq),
            Some(RecordKind::Outcome) => (occurred.as_seconds(), Seq(0)),
            _ => (0, Seq(0)),
        };
        let start = self.by_occurrence.partition_point(|item| {
            item.occurred.as_seconds() < from_second || item.newest_so_far < from_seq
        });
        let ahead = self.by_occurrence.get(start..).unwrap_or_default();
        let candidates = || {
            ahead
                .iter()
                .take_while(|item| item.newest_ahead >= from_seq)
        };

        let is_valid = |record: Record<'_>| is_in_order(record, model_use, reading);
        let earliest = candidates()
            .map(|item| item.record)
            .find(|record| is_valid(*record));
        let timely = hours.and_then(|hours| {
            let limit = with_allowance(deadline(occurred, hours));
            candidates()
                .take_while(|item| item.first_recorded_ahead <= limit)
                .map(|item| item.record)
                .find(|record| record.entry.time <= limit && is_valid(*record))
        });
        [first, next, earliest, timely]
    }
}
