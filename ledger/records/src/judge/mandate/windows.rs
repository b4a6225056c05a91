//! Links decisions to model calls, by their models and their times of recording.

use std::borrow::Cow;
use std::collections::BTreeMap;

use candor_ledger::time::Micros;

use super::approvals::Approvals;
use super::reading::Reading;
use super::{deadline, with_allowance};
use crate::record::schema::field;
use crate::record::view::{LATE_HOURS, Record, Revision, value_text};

/// A use, with the time up to which further records can complete it.
#[derive(Clone, Copy)]
pub(super) struct Window<'a> {
    pub(super) record: Record<'a>,
    pub(super) end: Micros,
}

/// Some uses in the ledger's order, among which a search need not read all.
pub(super) struct Windows<'a> {
    members: Vec<Window<'a>>,
    /// The latest end up to each member.
    latest_ends: Vec<Micros>,
    /// The earliest time of recording from each member on.
    earliest_times: Vec<Micros>,
}

impl<'a> Window<'a> {
    /// The window ends after a day, or at the mandate's first deadline. Otherwise a new decision
    /// could take the place of a call whose review is overdue.
    pub(super) fn new(record: Record<'a>, approvals: &Approvals, reading: Reading) -> Self {
        if reading == Reading::V1 || reading.believes(record) {
            let end = Micros::MAX;
            return Self { record, end };
        }

        let approval = approvals.latest(record, record.get(field::CATEGORY), reading);
        let hours = approval
            .ok()
            .and_then(|event| event.terms()?.shortest_deadline_hours());
        let due = hours.map_or(Micros::MAX, |hours| deadline(record.occurred(), hours));
        let end = with_allowance(due.min(deadline(record.entry.time, LATE_HOURS)));
        Self { record, end }
    }

    /// Returns whether `other` was recorded before the use, or before the window ended.
    pub(super) fn admits(self, other: Record<'_>) -> bool {
        other.entry.seq <= self.record.entry.seq || other.entry.time <= self.end
    }
}

impl<'a> Windows<'a> {
    pub(super) fn new(mut members: Vec<Window<'a>>) -> Self {
        members.sort_by_key(|member| member.record.entry.seq);

        let mut latest = Micros(0);
        let mut latest_ends = Vec::new();
        for member in &members {
            latest = latest.max(member.end);
            latest_ends.push(latest);
        }

        let mut earliest = Micros(u64::MAX);
        let mut earliest_times = Vec::new();
        for member in members.iter().rev() {
            earliest = earliest.min(member.record.entry.time);
            earliest_times.push(earliest);
        }
        earliest_times.reverse();

        Self {
            members,
            latest_ends,
            earliest_times,
        }
    }

    /// Groups uses of one kind by their [`model_names`] and a further key.
    pub(super) fn grouped<K: Ord>(keyed: impl Iterator<Item = (K, Window<'a>)>) -> Vec<Self> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (key, window) in keyed {
            let key = (model_names(window.record), key);
            groups.entry(key).or_default().push(window);
        }
        groups.into_values().map(Self::new).collect()
    }

    /// Returns the first member that a window admits.
    pub(super) fn first_admitted(&self, window: Window<'_>) -> Option<Record<'a>> {
        let candidates = self.members.iter().take(self.admitted_end(window));
        candidates
            .map(|member| member.record)
            .find(|record| window.admits(*record))
    }

    /// Returns a decision's calls, or a call's decisions, among the members of one
    /// [group](Self::grouped). Either end is found at once.
    pub(super) fn linked(
        &self,
        window: Window<'a>,
        revision: Revision,
    ) -> impl DoubleEndedIterator<Item = Record<'a>> {
        let time = window.record.entry.time;
        let closed = self.latest_ends.partition_point(|end| *end < time);
        let start = closed.min(self.count_before(window));

        let first = self.members.first();
        let end = if first.is_some_and(|first| is_same_model(window.record, first.record, revision))
        {
            self.admitted_end(window)
        } else {
            start
        };

        let candidates = self.members.get(start..end).unwrap_or_default();
        candidates
            .iter()
            .filter(move |member| window.admits(member.record) && member.admits(window.record))
            .map(|member| member.record)
    }

    fn count_before(&self, window: Window<'_>) -> usize {
        let seq = window.record.entry.seq;
        self.members
            .partition_point(|member| member.record.entry.seq < seq)
    }

    /// Returns the position from which a window admits no member.
    fn admitted_end(&self, window: Window<'_>) -> usize {
        let times = &self.earliest_times;
        let timely = times.partition_point(|time| *time <= window.end);
        timely.max(self.count_before(window))
    }
}

/// Returns all that a use says about which model it was.
pub(super) fn model_names(record: Record<'_>) -> [Option<Cow<'_, str>>; 4] {
    [
        record.get(field::MODEL).map(Cow::Borrowed),
        record.get(field::MODEL_VERSION).map(Cow::Borrowed),
        record.get(field::OBSERVED_MODEL).map(Cow::Borrowed),
        record.field(field::MODEL_CHECKSUM.name()).map(value_text),
    ]
}

fn is_same_model(left: Record<'_>, right: Record<'_>, revision: Revision) -> bool {
    if left.get(field::MODEL).is_none() && right.get(field::MODEL).is_none() {
        return left.get(field::MODEL_VERSION) == right.get(field::MODEL_VERSION);
    }

    // Two deployments of one model share some spellings, but can have different mandates.
    let left = left.model_spellings(revision);
    let right = right.model_spellings(revision);
    left.first().is_some_and(|name| right.contains(name))
        || right.first().is_some_and(|name| left.contains(name))
}
