//! Decides where each record goes, and how long it waits for that. It does no I/O.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use candor_journal::Unresolved;
use candor_ledger::time::Micros;
use candor_records::record::action::{Link, Observer};

use super::index::{Index, Key, SightingId, State};
use super::model_call::{self, Originals};
use super::placement::{Placement, link, person_link};
use super::sighting::{Activity, Keys, SECOND, Sighting};
use super::span_tree::{SpanTree, nearest_persons};
use super::tool_call::{self, Requests};
use crate::journal::JournaledRecord;

/// The time in which another gateway's call can be expected in the ledger.
const SHORT_WAIT: u64 = 3 * SECOND;

/// The same for a call that first waits for the turn before it.
const MEDIUM_WAIT: u64 = 5 * SECOND;

/// The same for another gateway's report, which has to wait itself.
const LONG_WAIT: u64 = 7 * SECOND;

/// The most by which a wait is extended. Beyond 16 seconds in all, it would hold up the journal.
const EXTENSION_MAX: u64 = 8 * SECOND;

/// The most calls that are examined for that.
const NEARBY_CALLS_MAX: usize = 32;

/// The wait from the end of a call while `candor mcp` exits. Clients kill it after two seconds.
const EXIT_WAIT: u64 = SECOND + SECOND / 4;

/// A span waits long only if a call was proxied within this time of it.
const PROXY_NEARBY: u64 = 10 * SECOND;

/// The most waiting MCP calls with which a returned result is compared.
const CONFIRMED_MAX: usize = 4;

/// The most model calls whose original is still looked for after they were sent.
const UNMATCHED_MAX: usize = 256;

/// The most person links to remember. One that is forgotten is only recorded again.
const PERSON_LINKS_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Placer {
    pub(super) index: Index,
    pub(super) is_exiting: bool,
    /// Whether the ledger is too old for a record with several persons.
    pub(super) has_one_person: bool,
    /// The case, the further name and the known names of each person link that was made.
    person_links: HashSet<(String, String, BTreeSet<String>)>,
    /// The latest model calls that were sent without an original.
    unmatched: VecDeque<SightingId>,
    /// By trace, for one round.
    trees: HashMap<Option<String>, SpanTree>,
}

/// The batches that are offered at once.
pub(super) struct Round {
    /// For each record of each batch, its sighting if it has one.
    batches: Vec<Vec<Option<SightingId>>>,
    /// Whether an earlier process may have sent one of its reports.
    pub(super) may_repeat: bool,
}

/// The waits that a report has completed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Waited {
    None,
    Short,
    Medium,
    Long,
}

/// A placement, with the further names of persons that it reveals for calls.
#[derive(Default)]
struct Decision {
    placement: Placement,
    names: Vec<(BTreeSet<String>, Sighting)>,
}

impl From<Placement> for Decision {
    fn from(placement: Placement) -> Self {
        Self {
            placement,
            names: Vec::new(),
        }
    }
}

impl Round {
    pub(super) fn ids(&self) -> Vec<SightingId> {
        self.batches.iter().flatten().flatten().copied().collect()
    }
}

impl Placer {
    /// Adds the records that are new to the index, where they wait.
    pub(super) fn note(&mut self, batches: &[Unresolved], keys: &impl Keys, now: Micros) -> Round {
        self.index.trim();

        let mut round = Round {
            batches: Vec::new(),
            may_repeat: false,
        };
        for batch in batches {
            let ids = batch.records.iter().map(|record| {
                let mut sighting = Sighting::from_pending(record, keys)?;
                sighting.arrived = now.0;
                let id = self.index.id_of(&sighting);
                if self.index.get(id).is_none() {
                    round.may_repeat |= batch.may_be_recorded && !sighting.is_proxied();
                    self.index.insert(sighting, State::Waiting);
                }
                Some(id)
            });
            let ids = ids.collect();
            round.batches.push(ids);
        }
        round
    }

    /// Rewrites each batch whose records all have their place, and lets the others wait unchanged.
    pub(super) fn place(
        &mut self,
        round: &Round,
        batches: &mut [Unresolved],
        keys: &impl Keys,
        now: Micros,
    ) {
        let mut ids = round.ids();
        ids.sort_by_key(|id| self.index.get(*id).map(|(sighting, _)| order(sighting)));

        // Model calls are matched first, because the rest of each trace follows them.
        for id in &ids {
            if let Some((report, waited)) = self.waiting(*id, now)
                && let Some(decision) = self.match_model_call(&report, waited)
            {
                self.settle(*id, &report, decision, keys);
            }
        }

        self.trees.clear();
        for id in ids {
            let Some((sighting, waited)) = self.waiting(id, now) else {
                continue;
            };
            let decision = if sighting.is_proxied() {
                self.confirm_mcp_call(&sighting, keys);
                Some(self.place_proxied(&sighting))
            } else {
                self.place_report(&sighting, waited)
            };
            if let Some(decision) = decision {
                self.settle(id, &sighting, decision, keys);
            }
        }

        for (batch, ids) in batches.iter_mut().zip(&round.batches) {
            let is_waiting =
                |id: &SightingId| matches!(self.index.get(*id), Some((_, State::Waiting)));
            batch.must_wait = ids.iter().flatten().any(is_waiting);
            if !batch.must_wait {
                batch.records = self.rewrite(std::mem::take(&mut batch.records), ids);
            }
        }

        if let Some(batch) = batches.iter_mut().find(|batch| !batch.must_wait) {
            batch.records.extend(self.link_crossed_calls(keys));
        }
    }

    /// Links the reports that were on their way to the ledger at the same time as their originals,
    /// so that neither gateway saw the other's record.
    fn link_crossed_calls(&mut self, keys: &impl Keys) -> Vec<JournaledRecord> {
        let mut links = Vec::new();
        for id in std::mem::take(&mut self.unmatched) {
            let Some((report, _)) = self
                .index
                .get(id)
                .filter(|(report, _)| self.index.counts(report))
            else {
                continue;
            };

            let new_links = model_call::late_links(&self.index, report);
            if new_links.is_empty() {
                self.unmatched.push_back(id);
            }
            self.note_links(&new_links, keys);
            links.extend(new_links);
        }
        links
    }

    fn note_links(&mut self, links: &[JournaledRecord], keys: &impl Keys) {
        for link in links
            .iter()
            .filter_map(|link| Sighting::from_pending(link, keys))
        {
            self.index.insert(link, State::Recorded);
        }
    }

    /// Returns a sighting that has no place yet. A span has the persons of its ancestors.
    fn waiting(&self, id: SightingId, now: Micros) -> Option<(Sighting, Waited)> {
        let (sighting, State::Waiting) = self.index.get(id)? else {
            return None;
        };
        let is_past_exit_wait =
            sighting.observer == Observer::Mcp && now.0.abs_diff(sighting.end) >= EXIT_WAIT;
        let waited = match now.0.abs_diff(self.start_of_wait(sighting, now)) {
            _ if self.is_exiting && is_past_exit_wait => Waited::Long,
            SHORT_WAIT.. if self.is_exiting => Waited::Long,
            LONG_WAIT.. => Waited::Long,
            MEDIUM_WAIT.. => Waited::Medium,
            SHORT_WAIT.. => Waited::Short,
            _ => Waited::None,
        };

        let mut sighting = sighting.clone();
        if sighting.observer == Observer::Telemetry {
            sighting.persons = nearest_persons(&self.index, &sighting);
        }
        Some((sighting, waited))
    }

    /// The wait starts again while the calls of that time still trickle in. That happens when each
    /// turn of a quick conversation waits for the one before it at another gateway.
    fn start_of_wait(&self, report: &Sighting, now: Micros) -> u64 {
        if self.is_exiting || report.is_proxied() {
            return report.arrived;
        }

        let late_calls = self
            .calls_near(report)
            .take(NEARBY_CALLS_MAX)
            .filter(|call| call.is_late());
        let latest = late_calls.map(|call| call.arrived.min(now.0)).max();
        latest
            .unwrap_or(0)
            .clamp(report.arrived, report.arrived + EXTENSION_MAX)
    }

    fn calls_near(&self, report: &Sighting) -> impl Iterator<Item = &Sighting> {
        let from = report.start.saturating_sub(PROXY_NEARBY);
        let until = report.end.saturating_add(PROXY_NEARBY);
        self.index.find_ending(Key::ProxiedCalls, from..=until)
    }

    fn match_model_call(&self, report: &Sighting, waited: Waited) -> Option<Decision> {
        if report.is_proxied() || report.activity != Activity::ModelCall {
            return None;
        }
        if let Some(other) = model_call::other_span(&self.index, report) {
            return Some(as_step_of(other, report).into());
        }

        let originals = Originals::find(&self.index, report)?;
        if waited == Waited::None && !originals.is_final(report) {
            return None;
        }

        let mut decision = Decision::from(originals.placement(&self.index, report)?);
        decision.names.extend(
            originals
                .certain()
                .map(|call| (report.persons.clone(), call.clone())),
        );
        Some(decision)
    }

    fn place_report(&mut self, report: &Sighting, waited: Waited) -> Option<Decision> {
        let is_call = matches!(report.activity, Activity::ModelCall | Activity::ToolCall);
        let can_gain = !report.has_case() || (is_call && report.observer != Observer::Mcp);
        if can_gain && waited == Waited::None {
            return None;
        }

        let is_last_chance =
            !can_gain || waited == Waited::Long || !self.expects_more(report, waited);
        let mut fallback = Placement::default();
        match report.activity {
            Activity::ModelCall => {
                if let Some(other) = model_call::other_span(&self.index, report) {
                    return Some(as_step_of(other, report).into());
                }
            }
            Activity::ToolCall => {
                let requests = Requests::find(&self.index, report);
                if let Some(request) = requests.certain() {
                    return Some(request.placement(&self.index, report).into());
                }
                if let Some(placement) = self.follow_nested_tool(report) {
                    return Some(placement.into());
                }
                fallback = requests.uncertain_placement(&self.index, report);
            }
            _ => {}
        }

        let mut decision = self.follow_trace(report);
        if decision.placement.case.is_none() {
            if !is_last_chance {
                return None;
            }
            decision.placement = fallback;
        }
        decision.placement.is_omitted =
            report.activity == Activity::PersonSpan && !self.adds_person(report);
        Some(decision)
    }

    /// Whether a longer wait may still show where a report belongs.
    fn expects_more(&self, report: &Sighting, waited: Waited) -> bool {
        let mut trace = self.index.find(Key::Trace(report.trace.as_deref()));
        match report.activity {
            Activity::PersonSpan if trace.all(|span| span.activity == Activity::PersonSpan) => true,
            // Other spans may be waiting for the matched calls of its batch.
            Activity::ModelCall if waited >= Waited::Medium => false,
            _ => !report.has_case() && self.calls_near(report).next().is_some(),
        }
    }

    /// Whether a trace has records, none of which names a span's persons. Other requests of a web
    /// server leave nothing in the ledger.
    fn adds_person(&self, span: &Sighting) -> bool {
        let trace = self.index.find(Key::Trace(span.trace.as_deref()));
        let records: Vec<_> = trace
            .filter(|other| other.activity != Activity::PersonSpan)
            .collect();
        !records.is_empty()
            && !records
                .iter()
                .any(|other| span.persons.is_subset(&other.persons))
    }

    fn follow_nested_tool(&self, report: &Sighting) -> Option<Placement> {
        let other =
            tool_call::nested(&self.index, report).find(|other| !self.index.is_waiting(other))?;
        if report.observer == Observer::Telemetry
            && tool_call::states_all_of(&self.index, other, report)
        {
            return Some(as_step_of(other, report));
        }

        let mut placement = Placement::beside(other, report);
        placement.call_id = Some(other.call_id.clone()?);
        Some(placement)
    }

    fn follow_trace(&mut self, span: &Sighting) -> Decision {
        let index = &self.index;
        let tree = self
            .trees
            .entry(span.trace.clone())
            .or_insert_with(|| SpanTree::new(index, span.trace.as_deref()));

        // The trace of a callback, or of an MCP session, has no tree.
        let mut decision = Decision::default();
        if span.observer != Observer::Telemetry && span.parent.is_none() {
            return decision;
        }

        if !span.has_case()
            && let Some(call) = tree.home(index, span)
        {
            decision.placement = Placement::beside(call, span);
        }
        let calls = tree.calls_below(span).into_iter();
        decision.names = calls
            .map(|call| (span.persons.clone(), call.clone()))
            .collect();
        decision
    }

    /// Ends the wait of this journal's MCP call whose result a proxied request has just returned.
    fn confirm_mcp_call(&mut self, returned: &Sighting, keys: &impl Keys) {
        if returned.activity != Activity::ToolCall {
            return;
        }

        let confirmed = tool_call::reports_of(&self.index, returned)
            .into_iter()
            .filter(|report| report.observer == Observer::Mcp && self.index.is_waiting(report))
            // Its trace will tell apart two persons with equal results.
            .filter(|report| report.parent.is_none() || report.trace == returned.trace)
            .take(CONFIRMED_MAX)
            .find_map(|report| {
                let request = Requests::find(&self.index, report).certain()?;
                let is_confirmed =
                    request.returned?.id == returned.id && request.has_result_of(report)?;
                is_confirmed.then(|| (report.clone(), request.placement(&self.index, report)))
            });
        if let Some((report, placement)) = confirmed {
            self.settle(self.index.id_of(&report), &report, placement.into(), keys);
        }
    }

    /// Links a proxied record to the reports that were placed before it.
    fn place_proxied(&self, call: &Sighting) -> Decision {
        let mut decision = Decision::default();
        decision
            .names
            .extend(call.user.clone().map(|user| ([user].into(), call.clone())));

        let links = &mut decision.placement.links;
        match call.activity {
            Activity::ModelCall => {
                for (report, is_certain) in model_call::early_reports(&self.index, call) {
                    links.push(link(Link::SameCall, report, call));
                    if is_certain {
                        decision.names.push((report.persons.clone(), call.clone()));
                    } else {
                        links.push(link(Link::PossiblySameCall, report, call));
                    }
                }
            }
            Activity::ToolCall => decision.placement = tool_call::place_returned(&self.index, call),
            _ => {}
        }
        decision
    }

    /// Stores a decision about a sighting, of which `seen` may have more persons than its record.
    fn settle(&mut self, id: SightingId, seen: &Sighting, decision: Decision, keys: &impl Keys) {
        let Some(mut sighting) = self.index.get(id).map(|(sighting, _)| sighting.clone()) else {
            return;
        };
        let Decision {
            mut placement,
            names,
        } = decision;

        placement.persons.extend(seen.persons.iter().cloned());
        placement
            .persons
            .retain(|person| !sighting.persons.contains(person));
        if self.has_one_person && placement.persons.len() + sighting.persons.len() > 1 {
            placement.persons.clear();
        }

        if sighting.activity == Activity::ModelCall
            && !sighting.is_proxied()
            && placement.same_call_as.is_none()
        {
            self.unmatched.push_front(id);
            self.unmatched.truncate(UNMATCHED_MAX);
        }

        self.note_links(&placement.links, keys);
        if self.person_links.len() > PERSON_LINKS_MAX {
            self.person_links.clear();
        }
        for (persons, call) in names {
            for person in persons.difference(&call.persons) {
                if self.person_links.insert((
                    call.case.clone(),
                    person.clone(),
                    call.persons.clone(),
                )) {
                    placement.links.push(person_link(person, &call));
                }
            }
        }

        placement.apply(&mut sighting);
        self.index
            .insert(sighting, State::Placed(Box::new(placement)));
    }

    fn rewrite(
        &self,
        records: Vec<JournaledRecord>,
        ids: &[Option<SightingId>],
    ) -> Vec<JournaledRecord> {
        let mut rewritten = Vec::with_capacity(records.len());
        for (mut record, id) in records.into_iter().zip(ids) {
            match id.and_then(|id| self.index.get(id)) {
                // Links go first: after a crash, a record that the ledger has is not placed again.
                Some((sighting, State::Placed(placement))) => {
                    rewritten.extend(placement.links.iter().cloned());
                    if !placement.is_omitted {
                        placement.rewrite(&mut record, &sighting.marks);
                        rewritten.push(record);
                    }
                }
                // It was sent before, and perhaps to another case than it would go to now.
                Some((_, State::Recorded)) => {}
                _ => rewritten.push(record),
            }
        }
        rewritten
    }
}

/// Orders a round so that each record comes after those whose place it may follow.
fn order(sighting: &Sighting) -> (Observer, u8) {
    let rank = match sighting.activity {
        Activity::ModelCall => 0,
        Activity::ToolCall if sighting.marks.arguments.is_some() => 1,
        Activity::PersonSpan => 3,
        _ => 2,
    };
    (sighting.observer, rank)
}

fn as_step_of(other: &Sighting, report: &Sighting) -> Placement {
    Placement {
        call_id: report.call_id.clone().or(other.call_id.clone()),
        same_call_as: Some(other.counted_id().to_owned()),
        ..Placement::beside(other, report)
    }
}
