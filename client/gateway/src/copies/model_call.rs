//! Matches the reports of model calls with the proxy's records.

use std::cmp::Reverse;

use candor_records::record::action::{Link, Marks, is_unique_id};

use super::index::{Index, Key};
use super::placement::{LINKS_MAX, Placement, link};
use super::sighting::{Activity, CLOCK_TOLERANCE, SECOND, Sighting};
use super::span_tree::prefer_own_trace;
use crate::candidates::prefer;
use crate::journal::JournaledRecord;

/// The most by which the ends of two records in one case may differ, if no ID joins them.
pub(super) const SAME_CASE_TOLERANCE: u64 = 5 * SECOND;

/// A response ID that returns after this time comes from somebody's cache.
const ID_LIFETIME: u64 = 600 * SECOND;

/// How strongly a report and a call are known to be the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// Enough to count them once, but not to join their cases.
    Weak,
    /// Model, tokens and time agree, and neither answer nor person contradicts it.
    Usage,
    Id,
    /// The call's `traceparent` names the span.
    Parent,
}

/// The proxied calls that fit a report best, the nearest in time first.
pub(super) struct Originals<'i> {
    calls: Vec<&'i Sighting>,
    evidence: Evidence,
}

impl<'i> Originals<'i> {
    pub(super) fn find(index: &'i Index, report: &Sighting) -> Option<Self> {
        let mut rated: Vec<_> = related(index, report)
            .into_iter()
            .filter(|call| call.is_proxied())
            .filter_map(|call| Some((evidence(report, call)?, call)))
            .collect();

        // Each call explains one report of a layer. Nested spans of one trace may repeat its ID.
        rated.retain(|(evidence, call)| {
            !rivals(index, report, call).any(|rival| {
                rival.case == call.case && (*evidence < Evidence::Id || rival.trace != report.trace)
            })
        });

        let evidence = rated.iter().map(|(evidence, _)| *evidence).max()?;
        let mut calls: Vec<_> = rated
            .into_iter()
            .filter(|(other, _)| *other == evidence)
            .map(|(_, call)| call)
            .collect();
        calls.sort_by_key(|call| (call.end.abs_diff(report.end), &call.id));
        calls.dedup_by_key(|call| &call.id);

        prefer(&mut calls, |call| is_simultaneous(report, call));
        prefer(&mut calls, |call| call.case == report.case);
        prefer(&mut calls, |call| {
            !call.persons.is_disjoint(&report.persons)
        });
        prefer_own_trace(index, report, &mut calls, |call| &call.case);
        Some(Self { calls, evidence })
    }

    /// Returns the original, unless the report may be of another case or person.
    pub(super) fn certain(&self) -> Option<&'i Sighting> {
        let first = *self.calls.first()?;
        let is_alike =
            |call: &&Sighting| call.case == first.case && !call.is_about_others_than(first);
        (self.evidence > Evidence::Weak && self.calls.iter().all(is_alike)).then_some(first)
    }

    /// Whether no call that is still on its way could fit better.
    pub(super) fn is_final(&self, report: &Sighting) -> bool {
        self.evidence >= Evidence::Id
            && self
                .certain()
                .is_some_and(|call| call.case == report.case || call.trace == report.trace)
    }

    /// Returns `None` if other reports have explained all the calls, so that this one counts.
    pub(super) fn placement(&self, index: &Index, report: &Sighting) -> Option<Placement> {
        let unexplained = self
            .calls
            .iter()
            .copied()
            .find(|call| rivals(index, report, call).next().is_none());
        let call = match unexplained {
            Some(call) => call,
            None if self.evidence >= Evidence::Id => self.certain()?,
            None => return None,
        };

        let mut placement = Placement::default();
        if self.certain().is_some() {
            placement = Placement::beside(call, report);
        } else {
            let calls = self.calls.iter().take(LINKS_MAX);
            placement.links = calls
                .map(|call| link(Link::PossiblySameCall, report, call))
                .collect();
        }

        // A report of another model stays a record of its own, so that it is judged.
        if adds_no_model(report, call) {
            placement.same_call_as = Some(call.id.clone());
        } else {
            let mut placed = report.clone();
            placement.apply(&mut placed);
            placement.links.push(link(Link::SameCall, &placed, call));
        }
        Some(placement)
    }
}

/// Returns another span of the same call that has its place, such as a framework's around a client's.
pub(super) fn other_span<'i>(index: &'i Index, report: &Sighting) -> Option<&'i Sighting> {
    let by_id = report
        .response_ids
        .iter()
        .flat_map(|id| index.find(Key::Response(id)));
    let by_id = by_id.filter(|other| {
        other.case == report.case || (other.trace.is_some() && other.trace == report.trace)
    });

    let nested = index
        .children(report)
        .chain(index.parent(report))
        .filter(|other| {
            let has_two_ids = !report.response_ids.is_empty() && !other.response_ids.is_empty();
            report.tokens.is_some() && other.tokens == report.tokens && !has_two_ids
        });
    by_id.chain(nested).find(|other| {
        other.activity == Activity::ModelCall
            && !other.is_proxied()
            && !index.is_waiting(other)
            && adds_no_model(report, other)
            && (other.tokens.is_some() || report.tokens.is_none())
    })
}

/// Returns the reports of a proxied call that were recorded before it, each with whether it is
/// certain.
pub(super) fn early_reports<'i>(index: &'i Index, call: &Sighting) -> Vec<(&'i Sighting, bool)> {
    let mut rated: Vec<_> = related(index, call)
        .into_iter()
        .filter(|report| !report.is_proxied() && index.counts(report))
        .filter_map(|report| Some((evidence(report, call)?, report)))
        .filter(|(evidence, _)| *evidence > Evidence::Weak)
        .collect();
    rated.sort_by_key(|(evidence, report)| (Reverse(*evidence), report.end.abs_diff(call.end)));

    let mut reports: Vec<(&Sighting, bool)> = Vec::new();
    for (evidence, report) in rated {
        if !reports
            .iter()
            .any(|(other, _)| other.id == report.id || other.is_rival_of(report))
        {
            reports.push((
                report,
                evidence >= Evidence::Id || has_same_distinctive_answer(report, call),
            ));
        }
    }
    reports
}

/// Returns the links of a report that was sent before its original could be seen.
pub(super) fn late_links(index: &Index, report: &Sighting) -> Vec<JournaledRecord> {
    let Some(originals) = Originals::find(index, report) else {
        return Vec::new();
    };

    let is_unexplained = |call: &Sighting| index.find(Key::CopiesOf(&call.id)).next().is_none();
    match originals.certain() {
        Some(call) if originals.evidence >= Evidence::Id => {
            vec![link(Link::SameCall, report, call)]
        }
        Some(call) if is_unexplained(call) => {
            vec![
                link(Link::SameCall, report, call),
                link(Link::PossiblySameCall, report, call),
            ]
        }
        _ => Vec::new(),
    }
}

/// Returns the model calls that have anything in common with one. Some occur twice.
fn related<'i>(index: &'i Index, sighting: &Sighting) -> Vec<&'i Sighting> {
    let mut related: Vec<_> = index
        .children(sighting)
        .chain(index.parent(sighting))
        .collect();
    for id in &sighting.response_ids {
        related.extend(index.find(Key::Response(id)));
    }
    if let Some((id, _)) = sighting.marks.requests.first() {
        related.extend(index.find(Key::Requests(id)));
    }
    if let Some(tokens) = sighting.tokens {
        let from = sighting.start.saturating_sub(SAME_CASE_TOLERANCE);
        let until = sighting.end.saturating_add(SAME_CASE_TOLERANCE);
        related.extend(index.find_ending(Key::Tokens(tokens), from..=sighting.end));
        related.extend(index.find_ending(Key::Tokens(tokens), sighting.end..=until));
    }

    related.retain(|other| other.activity == Activity::ModelCall);
    related
}

fn evidence(report: &Sighting, call: &Sighting) -> Option<Evidence> {
    let is_same_model = call.names.iter().any(|name| name == report.name());
    if call.trace == report.trace && call.parent.as_ref() == Some(&report.id) && is_same_model {
        return Some(Evidence::Parent);
    }

    let is_about_others = report.is_about_others_than(call);
    let shares_id = report
        .response_ids
        .iter()
        .any(|id| call.response_ids.contains(id))
        || (tool_id(report).is_some() && tool_id(report) == tool_id(call));
    if shares_id {
        let is_stale = report.start > 0 && report.end.abs_diff(call.end) > ID_LIFETIME;
        return Some(if is_stale && is_about_others {
            Evidence::Weak
        } else {
            Evidence::Id
        });
    }

    let has_other_id =
        !report.response_ids.is_empty() || (tool_id(report).is_some() && tool_id(call).is_some());
    let has_other_case = report.has_case() && call.has_case() && report.case != call.case;
    let is_same_usage = report.tokens.is_some() && report.tokens == call.tokens;
    if has_other_id
        || has_other_case
        || !is_same_model
        || !is_same_usage
        || !is_simultaneous(report, call)
    {
        return None;
    }

    let has_other_answer =
        report.marks != Marks::default() && report.marks.output != call.marks.output;
    if has_other_answer || (is_about_others && !has_same_distinctive_answer(report, call)) {
        return Some(Evidence::Weak);
    }
    Some(Evidence::Usage)
}

/// Returns the ID of the first tool that the model requested, if it is unique.
fn tool_id(call: &Sighting) -> Option<&str> {
    let (id, _) = call.marks.requests.first()?;
    is_unique_id(id).then_some(id)
}

fn has_same_distinctive_answer(report: &Sighting, call: &Sighting) -> bool {
    (report.has_distinctive_output || call.has_distinctive_output)
        && report.has_output_of(call) == Some(true)
}

fn is_simultaneous(report: &Sighting, call: &Sighting) -> bool {
    let tolerance = if report.case == call.case {
        SAME_CASE_TOLERANCE
    } else {
        CLOCK_TOLERANCE
    };
    let is_within = report.start <= call.start && call.end <= report.end;
    is_within || report.end.abs_diff(call.end) <= tolerance
}

fn adds_no_model(report: &Sighting, call: &Sighting) -> bool {
    report.names.iter().all(|name| call.names.contains(name))
}

/// Returns the other reports from the same layer that are known as copies of a call.
fn rivals<'i>(
    index: &'i Index,
    report: &'i Sighting,
    call: &Sighting,
) -> impl Iterator<Item = &'i Sighting> + use<'i> {
    index
        .find(Key::CopiesOf(&call.id))
        .filter(|copy| copy.is_rival_of(report))
}
