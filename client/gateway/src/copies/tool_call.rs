//! Matches MCP calls and the spans of tools with the tools that models have requested.
//!
//! MCP does not carry the ID that the model gave a call, and many spans do not either. They get it
//! from the open request for that tool with those arguments.

use std::ops::RangeInclusive;

use candor_records::judge::mandate::is_alias_of;
use candor_records::record::action::{Link, Observer, is_unique_id, names_tool};

use super::index::{Index, Key};
use super::placement::{LINKS_MAX, Placement, link};
use super::sighting::{Activity, CLOCK_TOLERANCE, SECOND, Sighting};
use super::span_tree::prefer_own_trace;
use crate::candidates::prefer;

/// The longest time between a model's request for a tool and its call.
pub(super) const REQUEST_LIFETIME: u64 = 600 * SECOND;

/// A model's request for a tool.
#[derive(Clone, Copy)]
pub(super) struct Request<'i> {
    requester: &'i Sighting,
    id: &'i str,
    name: &'i str,
    /// The proxy's record, once the result has returned to the model.
    pub(super) returned: Option<&'i Sighting>,
}

/// The requests that fit a report best, the oldest first.
pub(super) struct Requests<'i>(Vec<Request<'i>>);

impl<'i> Requests<'i> {
    pub(super) fn find(index: &'i Index, report: &Sighting) -> Self {
        let unique_id = report.call_id.as_deref().filter(|id| is_unique_id(id));
        let mut requests =
            unique_id.map_or_else(Vec::new, |id| Request::all(index, id, 0..=u64::MAX));
        if requests.is_empty()
            && let Some(arguments) = &report.marks.arguments
        {
            let period = report.start.saturating_sub(REQUEST_LIFETIME)
                ..=report.start.saturating_add(CLOCK_TOLERANCE);
            requests = Request::all(index, arguments, period);
            requests.retain(|request| request.is_open_for(index, report));
        }
        requests.sort_by_key(|request| request.requester.end);

        prefer(&mut requests, |request| {
            names_tool(request.name, report.name(), report.server.as_deref())
        });
        prefer(&mut requests, |request| {
            !request.requester.persons.is_disjoint(&report.persons)
        });
        prefer_own_trace(index, report, &mut requests, |request| {
            &request.requester.case
        });
        prefer(&mut requests, |request| {
            request.has_result_of(report) == Some(true)
        });
        // Clocks may differ, so this comes last.
        prefer(&mut requests, |request| request.surrounds(report));
        Self(requests)
    }

    /// Returns the request, unless the report may be of another case or person.
    pub(super) fn certain(&self) -> Option<Request<'i>> {
        let first = *self.0.first()?;
        let is_alike = |Request { requester, .. }: &Request<'_>| {
            requester.case == first.requester.case
                && !requester.is_about_others_than(first.requester)
        };
        self.0.iter().all(is_alike).then_some(first)
    }

    /// Leaves a report where it is, with links by which an erasure of any requester reaches it.
    pub(super) fn uncertain_placement(&self, index: &Index, report: &Sighting) -> Placement {
        let requests = self.0.iter().rev().take(LINKS_MAX);
        let mut links: Vec<_> = requests
            .map(|request| link(Link::PossiblySameCall, report, request.requester))
            .collect();

        // It counts until the proxy has a record of its own.
        let is_free = |returned: &&Sighting| {
            let links = index.find(Key::CopiesOf(&returned.id));
            let mut linked = links.filter_map(|link| {
                index
                    .find(Key::Span(Some(&link.case), link.parent.as_ref()?))
                    .next()
            });
            !linked.any(|other| other.is_rival_of(report))
        };
        let returned = self
            .0
            .iter()
            .filter_map(|request| request.returned)
            .find(is_free);
        links.extend(returned.map(|returned| link(Link::SameCall, report, returned)));
        Placement {
            links,
            ..Placement::default()
        }
    }
}

impl<'i> Request<'i> {
    /// Returns the requests of a period that have `value` as their ID or mark of their arguments.
    fn all(index: &'i Index, value: &str, period: RangeInclusive<u64>) -> Vec<Self> {
        let mut requests = Vec::new();
        for requester in index.find_ending(Key::Requests(value), period) {
            for ((id, arguments), name) in requester
                .marks
                .requests
                .iter()
                .zip(&requester.requested_tools)
            {
                if id != value && arguments != value {
                    continue;
                }

                // A client may give the call an ID of its own.
                let mut results: Vec<_> = index
                    .find(Key::ResultsFor(&requester.id))
                    .filter(|tool| {
                        tool.call_id.as_ref() == Some(id)
                            || (tool.name() == name
                                && tool.marks.arguments.as_ref() == Some(arguments))
                    })
                    .collect();
                prefer(&mut results, |tool| tool.call_id.as_ref() == Some(id));
                requests.push(Self {
                    requester,
                    id,
                    name,
                    returned: results.pop(),
                });
            }
        }
        requests
    }

    pub(super) fn has_result_of(self, report: &Sighting) -> Option<bool> {
        self.returned?.has_output_of(report)
    }

    pub(super) fn placement(self, index: &Index, report: &Sighting) -> Placement {
        let mut placement = Placement::beside(self.requester, report);
        let returned_id = self.returned.and_then(|tool| tool.call_id.clone());
        placement.call_id = report
            .call_id
            .clone()
            .or(returned_id)
            .or(Some(self.id.to_owned()));

        // In a case of its own it stays a record, because that case has its own mandate.
        let is_elsewhere = report.has_case() && report.case != self.requester.case;
        if is_elsewhere {
            placement.links.extend(
                self.returned
                    .map(|returned| link(Link::SameCall, report, returned)),
            );
        } else if report.observer == Observer::Telemetry {
            let counted = self
                .records(index)
                .find(|other| states_all_of(index, other, report));
            placement.same_call_as = counted.map(|other| other.counted_id().to_owned());
        } else if report.parent.is_none() {
            placement.trace.clone_from(&self.requester.trace);
            placement.parent = Some(self.requester.id.clone());
        }
        placement
    }

    fn is_open_for(self, index: &Index, report: &Sighting) -> bool {
        let has_other_id = report.call_id.is_some()
            && report.call_id.as_deref() != Some(self.id)
            && self
                .returned
                .is_none_or(|tool| tool.call_id != report.call_id);
        let had_returned = self
            .returned
            .is_some_and(|tool| tool.start.saturating_add(CLOCK_TOLERANCE) < report.start);
        !has_other_id
            && !had_returned
            && may_belong_to(report, self.requester)
            && is_alias_of(self.name, report.name())
            && !self.records(index).any(|other| other.is_rival_of(report))
    }

    /// Whether a call ran between the request and the return of its result.
    fn surrounds(self, report: &Sighting) -> bool {
        self.requester.start <= report.start
            && self.returned.is_none_or(|tool| report.start <= tool.start)
    }

    /// Returns the records of the call that have their place.
    fn records(self, index: &'i Index) -> impl Iterator<Item = &'i Sighting> {
        // A short ID may be used again by the next turn.
        let mut period = 0..=u64::MAX;
        if !is_unique_id(self.id) {
            let start = self.requester.start;
            period = start..=self.returned.map_or(u64::MAX, |tool| tool.end.max(start));
        }
        index
            .find_ending(Key::CallId(self.id), period)
            .filter(move |other| other.case == self.requester.case && !index.is_waiting(other))
    }
}

/// Returns the spans of the same call around or inside a report: those of a framework, an MCP client
/// and its server. Only MCP's count, because any other tool may well call itself.
pub(super) fn nested<'i>(
    index: &'i Index,
    report: &'i Sighting,
) -> impl Iterator<Item = &'i Sighting> {
    let parent = if report.is_mcp() {
        index.parent(report)
    } else {
        None
    };
    let children = index.children(report).filter(|child| child.is_mcp());
    children
        .chain(parent)
        .filter(|other| other.activity == Activity::ToolCall && other.name() == report.name())
}

/// Returns the reports that may be of a tool whose result has passed the proxy, the likeliest first.
pub(super) fn reports_of<'i>(index: &'i Index, returned: &Sighting) -> Vec<&'i Sighting> {
    let unique_id = returned.call_id.as_deref().filter(|id| is_unique_id(id));
    let mut reports: Vec<_> = unique_id
        .into_iter()
        .flat_map(|id| index.find(Key::CallId(id)))
        .collect();

    if let Some(arguments) = &returned.marks.arguments {
        let earliest = returned.start.saturating_sub(REQUEST_LIFETIME);
        let requested = index
            .parent(returned)
            .map_or(earliest, |call| call.start.min(returned.start));
        let period = requested..=returned.start.saturating_add(CLOCK_TOLERANCE);

        let mut alike: Vec<_> = index
            .find_ending(Key::Arguments(arguments), period)
            .filter(|report| {
                may_belong_to(report, returned) && is_alias_of(returned.name(), report.name())
            })
            .filter(|report| {
                report.call_id.is_none()
                    || report.call_id == returned.call_id
                    || report.parent == returned.parent
            })
            .filter(|report| {
                report.case == returned.case || report.has_output_of(returned) != Some(false)
            })
            .collect();
        alike.sort_by_key(|report| {
            (
                report.call_id != returned.call_id,
                report.end.abs_diff(returned.start),
            )
        });
        reports.extend(alike);
    }

    reports.retain(|report| !report.is_proxied());
    reports
}

/// Makes the proxy's record of a tool a step if MCP has the call, and links reports in other cases.
pub(super) fn place_returned(index: &Index, returned: &Sighting) -> Placement {
    let is_explained = |report: &Sighting| {
        index
            .find(Key::CopiesOf(&report.id))
            .any(|copy| copy.is_rival_of(returned))
    };

    let mut placement = Placement::default();
    let mut matched: Vec<&Sighting> = Vec::new();
    for report in reports_of(index, returned) {
        let is_second = matched
            .iter()
            .any(|other| other.id == report.id || other.is_rival_of(report));
        if is_second || !index.counts(report) || is_explained(report) {
            continue;
        }

        if report.case != returned.case {
            // A cached answer repeats the ID of a call that has its case.
            if report.has_case() && report.observer == Observer::Mcp {
                continue;
            }
            placement.links.push(link(Link::SameCall, report, returned));
        } else if report.observer == Observer::Mcp && states_all_of(index, report, returned) {
            placement.same_call_as = Some(report.id.clone());
        }
        matched.push(report);
    }
    placement
}

/// Whether judging `counted` shows any violation that judging `copy` would.
pub(super) fn states_all_of(index: &Index, counted: &Sighting, copy: &Sighting) -> bool {
    // Agents put the server's name before a tool's, and replace characters that providers reject.
    let has_server_prefix = counted.server.as_ref().is_some_and(|server| {
        let plain = |name: &str| name.replace(|char: char| !char.is_ascii_alphanumeric(), "");
        plain(copy.name().trim_start_matches("mcp_")) == plain(server) + &plain(counted.name())
    });

    // Another writer's record must not give a tool another name.
    (copy.name() == counted.name() || (has_server_prefix && index.is_own(counted)))
        && (copy.server.is_none() || copy.server == counted.server)
        && (copy.is_refused || !counted.is_refused)
}

/// A guess never joins two cases, persons or callers. A collector sends the spans of many callers.
fn may_belong_to(report: &Sighting, call: &Sighting) -> bool {
    let is_same_caller =
        report.observer != Observer::Mcp || report.caller.is_none() || report.caller == call.caller;
    is_same_caller
        && !report.is_about_others_than(call)
        && (!report.has_case() || report.case == call.case)
}
