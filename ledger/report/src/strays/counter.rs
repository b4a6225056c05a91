//! Counts the events of a period that are outside a report's cases.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::index::Event;
use candor_ledger::time::Micros;
use candor_records::judge::findings::{Cause, FindingState, Step};
use candor_records::judge::mandate::Approvals;
use candor_records::record::view::Record;

use super::counts::{Count, EventCounts, Resolution, StrayGroup};
use super::labels::{Fit, Labels, Reason, Sort};
use crate::scope::Scope;

/// The groups that a report names. Further ones are merged, so that they cannot fill the file.
const GROUPS_MAX: usize = 200;

/// Sorts the records of a period into a report's counts.
pub struct EventCounter<'a> {
    scope: &'a Scope,
    period: RangeInclusive<Micros>,
    cases: BTreeSet<&'a str>,
    other_scopes: Count,
    /// The records that may be strays.
    candidates: BTreeMap<Labels, Vec<Candidate>>,
    /// The sorts of records of which some state a category.
    categorised: BTreeSet<Sort>,
    /// The tenant's [writers](Labels::writers), at any time.
    writers: BTreeSet<String>,
}

struct Candidate {
    seq: Seq,
    case: Option<String>,
    /// Whether it is an event with a time in the period.
    is_listed: bool,
}

impl<'a> EventCounter<'a> {
    /// Starts counting for a report with these cases. Returns `None` if the period is invalid.
    pub fn new(scope: &'a Scope, cases: &'a [String]) -> Option<Self> {
        Some(Self {
            scope,
            period: scope.period()?,
            cases: cases.iter().map(String::as_str).collect(),
            other_scopes: Count::default(),
            candidates: BTreeMap::new(),
            categorised: BTreeSet::new(),
            writers: BTreeSet::new(),
        })
    }

    /// Counts one of the tenant's entries, if it belongs to the period.
    pub fn add(&mut self, entry: &Entry) {
        let Some((record, labels)) = Record::of(entry).zip(Labels::of(entry)) else {
            return;
        };
        self.add_known(&labels);

        let event = Event::of(entry);
        let time = event.map_or_else(|| record.occurred(), |event| event.time);
        if !self.period.contains(&time) && !self.period.contains(&entry.time) {
            return;
        }

        let case = match &entry.subject {
            Subject::Decision(id) => Some(id.as_str()),
            _ => None,
        };
        // The verifier counts these from the report's own entries.
        if labels.is_event && case.is_some_and(|id| self.cases.contains(id)) {
            return;
        }

        let is_listed = labels.is_event && self.period.contains(&time);
        if labels.fit(self.scope, true) == Fit::Other {
            return self.other_scopes.add(Count::of_one(is_listed));
        }
        self.candidates.entry(labels).or_default().push(Candidate {
            seq: entry.seq,
            case: case.map(str::to_owned),
            is_listed,
        });
    }

    /// Takes note of a sort of records that the tenant has at any time.
    pub fn add_known(&mut self, labels: &Labels) {
        self.writers.extend(labels.writers());
        self.categorised.extend(labels.categorised_sorts());
    }

    /// Returns the counts, and the cases to judge for [`EventCounts::breaches`]. `steps` are those
    /// of all findings, in the ledger's order.
    pub fn finish(self, steps: &[Step], approvals: &Approvals) -> (EventCounts, BTreeSet<String>) {
        let writers: Vec<_> = self.writers.iter().map(String::as_str).collect();
        let mut valid_steps = BTreeMap::<_, Vec<_>>::new();
        for step in steps {
            if step.counts(approvals, &writers) {
                valid_steps.entry(&step.finding).or_default().push(step);
            }
        }

        let mut other_scopes = self.other_scopes;
        let mut groups = BTreeMap::new();
        let mut suspects = BTreeSet::new();
        for (labels, candidates) in self.candidates {
            let has_categories = self.categorised.contains(&labels.sort());
            let fit = labels.fit(self.scope, has_categories);
            for candidate in candidates {
                let count = Count::of_one(candidate.is_listed);
                let reason = reason_for(&labels, fit, candidate.is_listed);
                if fit != Fit::Other && reason != Some(Reason::NoRoom) {
                    suspects.extend(candidate.case);
                }
                let Some(reason) = reason else {
                    other_scopes.add(count);
                    continue;
                };

                let finding = labels.finding(reason);
                let steps = valid_steps.get(&finding).into_iter().flatten().copied();
                let mut step = FindingState::of(steps, &Cause::basis(candidate.seq)).closed_by;
                if reason == Reason::NoRoom {
                    step = None;
                }

                let key = (step.map(|step| step.seq), reason, finding.clone());
                let group = groups.entry(key).or_insert_with(|| StrayGroup {
                    reason,
                    names: labels.describe(reason),
                    finding,
                    count: Count::default(),
                    resolution: step.map(resolution),
                });
                group.count.add(count);
            }
        }

        suspects.retain(|id| !self.cases.contains(id.as_str()));
        let counts = EventCounts {
            other_scopes,
            strays: merge_surplus(groups.into_values().collect()),
            ..EventCounts::default()
        };
        (counts, suspects)
    }
}

/// Returns why a record outside the report's cases is a stray, if it is one.
fn reason_for(labels: &Labels, fit: Fit, is_listed: bool) -> Option<Reason> {
    match fit {
        Fit::Other => None,
        // Ordinary delays carry some events across the start of every period.
        _ if labels.is_event && !is_listed => labels.is_late.then_some(Reason::Late),
        Fit::Near(reason) => Some(reason),
        Fit::Exact => Some(Reason::NoRoom),
    }
}

fn resolution(step: &Step) -> Resolution {
    Resolution {
        entry: step.seq.0,
        time: step.time.0,
        text: step.to_string(),
    }
}

/// Orders the groups, the open and the largest first, and merges those beyond [`GROUPS_MAX`].
fn merge_surplus(mut groups: Vec<StrayGroup>) -> Vec<StrayGroup> {
    groups.sort_by_key(|group| {
        let size = std::cmp::Reverse(group.count.total());
        (group.resolution.is_some(), size)
    });

    let mut merged = BTreeMap::new();
    for group in groups.split_off(groups.len().min(GROUPS_MAX)) {
        let count = group.count;
        let step = group.resolution.as_ref().map(|resolution| resolution.entry);
        let sum = merged.entry((step, group.reason)).or_insert(StrayGroup {
            names: String::new(),
            finding: String::new(),
            count: Count::default(),
            ..group
        });
        sum.count.add(count);
    }
    groups.extend(merged.into_values());
    groups
}
