//! The recent sightings: those of this journal, and those read from the ledger.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::RangeInclusive;

use candor_records::record::action::{Link, Observer};

use super::placement::Placement;
use super::sighting::{Activity, Sighting};

/// The number of sightings to remember, at about a kilobyte each.
const CAPACITY: usize = 30_000;

/// The most results of a lookup, so that a common value cannot make matching quadratic.
const RESULTS_MAX: usize = 256;

/// A value by which sightings are looked up.
#[derive(Clone, Copy, Hash)]
pub(super) enum Key<'k> {
    /// The [anchors](Sighting::is_anchor) of a trace.
    Anchors(Option<&'k str>),
    /// The tool calls with this mark of their arguments.
    Arguments(&'k str),
    /// The tool calls with this ID.
    CallId(&'k str),
    /// The children of a span, by trace and span.
    Children(Option<&'k str>, &'k str),
    /// The steps and links that refer to a record.
    CopiesOf(&'k str),
    /// The links of a record, by its case and ID.
    LinksOf(&'k str, &'k str),
    ProxiedCalls,
    /// The model calls that requested a tool with this ID, or this mark of its arguments.
    Requests(&'k str),
    Response(&'k str),
    /// The proxy's records of the tools that a model call requested.
    ResultsFor(&'k str),
    Span(Option<&'k str>, &'k str),
    Tokens((i64, i64)),
    Trace(Option<&'k str>),
}

/// Identifies a record in the journal and in the ledger alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct SightingId(u64);

pub(super) enum State {
    /// It has no place yet.
    Waiting,
    /// It has its place, and may or may not have reached the ledger.
    Placed(Box<Placement>),
    Recorded,
}

#[derive(Default)]
pub(super) struct Index {
    hasher: RandomState,
    sightings: HashMap<SightingId, (Sighting, State)>,
    /// The hash of a key, and the end and ID of a sighting that has it.
    postings: BTreeSet<(u64, u64, SightingId)>,
    oldest_first: VecDeque<SightingId>,
}

impl Index {
    pub(super) fn id_of(&self, sighting: &Sighting) -> SightingId {
        // A sender's span IDs are unique only within their trace. The time keeps a record of the
        // gateway's own from being taken for another writer's with the same ID.
        let scope = match sighting.observer {
            Observer::Proxy => (Some(&sighting.case), sighting.start),
            Observer::Mcp => (None, sighting.start),
            _ => (sighting.trace.as_ref(), 0),
        };
        SightingId(
            self.hasher
                .hash_one((sighting.observer, scope, &sighting.id)),
        )
    }

    pub(super) fn get(&self, id: SightingId) -> Option<&(Sighting, State)> {
        self.sightings.get(&id)
    }

    /// Adds a sighting, or replaces what was known of its record.
    pub(super) fn insert(&mut self, sighting: Sighting, state: State) {
        let id = self.id_of(&sighting);
        if !self.remove(id) {
            self.oldest_first.push_back(id);
        }
        for key in keys(&sighting) {
            self.postings
                .insert((self.hasher.hash_one(key), sighting.end, id));
        }
        self.sightings.insert(id, (sighting, state));
    }

    /// Forgets the oldest sightings beyond the capacity, except for those that wait.
    pub(super) fn trim(&mut self) {
        let excess = self.oldest_first.len().saturating_sub(CAPACITY);
        let oldest: Vec<_> = self.oldest_first.drain(..excess).collect();
        for id in oldest {
            if let Some((_, State::Waiting)) = self.get(id) {
                self.oldest_first.push_back(id);
            } else {
                self.remove(id);
            }
        }
    }

    /// Returns the sightings with a key, the latest first.
    pub(super) fn find<'i>(&'i self, key: Key<'_>) -> impl Iterator<Item = &'i Sighting> + use<'i> {
        self.find_ending(key, 0..=u64::MAX)
    }

    /// Like [`Self::find`], for those that ended in a period.
    pub(super) fn find_ending<'i>(
        &'i self,
        key: Key<'_>,
        period: RangeInclusive<u64>,
    ) -> impl Iterator<Item = &'i Sighting> + use<'i> {
        let hash = self.hasher.hash_one(key);
        let first = (hash, *period.start(), SightingId(0));
        let last = (hash, *period.end(), SightingId(u64::MAX));
        let postings = self.postings.range(first..=last).rev().take(RESULTS_MAX);
        postings
            .filter_map(|(.., id)| self.get(*id))
            .map(|(sighting, _)| sighting)
    }

    pub(super) fn is_waiting(&self, sighting: &Sighting) -> bool {
        matches!(self.get(self.id_of(sighting)), Some((_, State::Waiting)))
    }

    /// Whether this process has placed it.
    pub(super) fn is_own(&self, sighting: &Sighting) -> bool {
        matches!(self.get(self.id_of(sighting)), Some((_, State::Placed(_))))
    }

    /// Whether a report has its place, and counts there.
    pub(super) fn counts(&self, report: &Sighting) -> bool {
        let mut links = self.find(Key::LinksOf(&report.case, &report.id));
        !self.is_waiting(report)
            && report.same_call_as.is_none()
            && !links.any(|link| link.activity == Activity::Link(Link::SameCall))
    }

    pub(super) fn parent<'i>(&'i self, child: &Sighting) -> Option<&'i Sighting> {
        self.find(Key::Span(child.trace.as_deref(), child.parent.as_ref()?))
            .next()
    }

    pub(super) fn children<'i>(
        &'i self,
        parent: &Sighting,
    ) -> impl Iterator<Item = &'i Sighting> + use<'i> {
        self.find(Key::Children(parent.trace.as_deref(), &parent.id))
    }

    fn remove(&mut self, id: SightingId) -> bool {
        let Some((sighting, _)) = self.sightings.remove(&id) else {
            return false;
        };
        for key in keys(&sighting) {
            self.postings
                .remove(&(self.hasher.hash_one(key), sighting.end, id));
        }
        true
    }
}

fn keys(sighting: &Sighting) -> Vec<Key<'_>> {
    let parent = sighting.parent.as_deref();
    let mut keys = Vec::from_iter(sighting.same_call_as.as_deref().map(Key::CopiesOf));
    match sighting.activity {
        Activity::Link(_) => {
            keys.extend(parent.map(|report| Key::LinksOf(&sighting.case, report)));
            return keys;
        }
        Activity::ModelCall => {
            keys.extend(sighting.response_ids.iter().map(|id| Key::Response(id)));
            keys.extend(sighting.tokens.map(Key::Tokens));
            if sighting.is_proxied() {
                keys.push(Key::ProxiedCalls);
                for (id, arguments) in &sighting.marks.requests {
                    keys.extend([Key::Requests(id), Key::Requests(arguments)]);
                }
            }
        }
        Activity::ToolCall => {
            if sighting.is_proxied() {
                keys.extend(parent.map(Key::ResultsFor));
            }
            keys.extend(sighting.call_id.as_deref().map(Key::CallId));
            keys.extend(sighting.marks.arguments.as_deref().map(Key::Arguments));
        }
        Activity::PersonSpan | Activity::Other => {}
    }

    let trace = sighting.trace.as_deref();
    if trace.is_some() {
        keys.extend([Key::Trace(trace), Key::Span(trace, &sighting.id)]);
        keys.extend(parent.map(|parent| Key::Children(trace, parent)));
        if sighting.is_anchor() {
            keys.push(Key::Anchors(trace));
        }
    }
    keys
}
