//! Remembers what a span needs to know of the ancestors that were in other exports.
//!
//! An exporter sends each span soon after it ends, so the children of a long span come before it,
//! and those that outlast their parent come after it. This is memory only: without it, readers
//! find the same case through the trace, and only the tree is flatter.

use std::collections::{HashMap, VecDeque};

/// The most spans that are remembered.
const SPANS_MAX: usize = 50_000;

/// The most ancestors of a span that are examined. Parents may form a cycle.
pub(crate) const ANCESTORS_MAX: usize = 64;

/// The IDs of a trace and of a span in it.
pub(crate) type SpanKey = (Vec<u8>, Vec<u8>);

#[derive(Default)]
pub(crate) struct Ancestry {
    spans: HashMap<SpanKey, SpanEntry>,
    oldest_first: VecDeque<SpanKey>,
}

#[derive(Default)]
struct SpanEntry {
    /// `None` for a span that is known only as the parent of a record.
    received: Option<ReceivedSpan>,
    /// Whether a record has it as its parent.
    has_child: bool,
}

pub(crate) struct ReceivedSpan {
    pub(crate) parent: Option<Vec<u8>>,
    /// Its `candor.decision`.
    pub(crate) decision: Option<String>,
    /// Whether it is no step of an AI program, and so has no record.
    pub(crate) is_skipped: bool,
}

impl Ancestry {
    pub(crate) fn add(&mut self, key: SpanKey, received: ReceivedSpan) {
        self.entry(key).received = Some(received);
    }

    /// Forgets the oldest spans beyond the limit. Call it between two exports.
    pub(crate) fn trim(&mut self) {
        let excess = self.oldest_first.len().saturating_sub(SPANS_MAX);
        for key in self.oldest_first.drain(..excess) {
            self.spans.remove(&key);
        }
    }

    /// Returns the case that a span or its nearest ancestor names.
    pub(crate) fn decision(&self, key: &SpanKey) -> Option<&str> {
        self.lineage(key)
            .find_map(|(_, received)| received?.decision.as_deref())
    }

    /// Returns the nearest ancestor that has a record, or that may still arrive.
    pub(crate) fn parent(&self, key: &SpanKey) -> Option<Vec<u8>> {
        let mut ancestors = self.lineage(key).skip(1);
        let (id, _) =
            ancestors.find(|(_, received)| received.is_none_or(|received| !received.is_skipped))?;
        Some(id)
    }

    pub(crate) fn note_child_of(&mut self, key: SpanKey) {
        self.entry(key).has_child = true;
    }

    /// Whether a record of an earlier export has this span as its parent.
    pub(crate) fn has_child(&self, key: &SpanKey) -> bool {
        self.spans.get(key).is_some_and(|entry| entry.has_child)
    }

    /// Gives a skipped span a record after all if it leads on to an ancestor or a case, and returns
    /// whether it does.
    pub(crate) fn promote(&mut self, key: &SpanKey) -> bool {
        let leads_on = self.parent(key).is_some() || self.decision(key).is_some();
        if let Some(received) = self
            .spans
            .get_mut(key)
            .and_then(|entry| entry.received.as_mut())
        {
            received.is_skipped = !leads_on;
        }
        leads_on
    }

    fn entry(&mut self, key: SpanKey) -> &mut SpanEntry {
        if !self.spans.contains_key(&key) {
            self.oldest_first.push_back(key.clone());
        }
        self.spans.entry(key).or_default()
    }

    /// Returns the IDs of a span and its ancestors, up to the first that has not arrived.
    fn lineage(
        &self,
        (trace, id): &SpanKey,
    ) -> impl Iterator<Item = (Vec<u8>, Option<&ReceivedSpan>)> {
        let find = move |id: &Vec<u8>| {
            let entry = self.spans.get(&(trace.clone(), id.clone()));
            (id.clone(), entry.and_then(|entry| entry.received.as_ref()))
        };
        std::iter::successors(Some(find(id)), move |(_, received)| {
            (*received)?.parent.as_ref().map(find)
        })
        .take(ANCESTORS_MAX)
    }
}
