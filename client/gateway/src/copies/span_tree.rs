//! The spans of a trace, and the proxied calls below each of them.

use std::collections::{BTreeSet, HashMap};

use super::index::{Index, Key};
use super::sighting::{Activity, Sighting};
use crate::candidates::prefer;

/// The most ancestors of a span that are examined. Parents may form a cycle.
const ANCESTORS_MAX: usize = 64;

/// The calls by which one trace belongs to cases.
pub(super) struct SpanTree {
    anchors: Vec<Sighting>,
    /// By span, the positions of the anchors below it.
    below: HashMap<String, Vec<usize>>,
}

impl SpanTree {
    pub(super) fn new(index: &Index, trace: Option<&str>) -> Self {
        let anchors: Vec<_> = index.find(Key::Anchors(trace)).cloned().collect();
        let mut below = HashMap::<_, Vec<_>>::new();
        for (position, anchor) in anchors.iter().enumerate() {
            for span in lineage(index, anchor).skip(1) {
                below.entry(span.id.clone()).or_default().push(position);
            }
        }
        Self { anchors, below }
    }

    /// Returns the calls below a span, unless they are about different persons.
    pub(super) fn calls_below(&self, span: &Sighting) -> Vec<&Sighting> {
        let mut calls = self.anchors_below(span);
        let fullest = calls.iter().max_by_key(|call| call.persons.len());
        if fullest
            .is_some_and(|fullest| calls.iter().any(|call| call.is_about_others_than(fullest)))
        {
            calls.clear();
        }
        calls
    }

    /// Returns a call in whose case a span belongs: the only case below its nearest ancestor that
    /// has any. That ancestor must have ended, because a batch serves many persons in one trace.
    pub(super) fn home(&self, index: &Index, span: &Sighting) -> Option<&Sighting> {
        let ancestor =
            lineage(index, span).find(|ancestor| !self.anchors_below(ancestor).is_empty())?;
        let calls = self.calls_below(ancestor);
        let first = *calls.first()?;

        let is_stranger = span.is_about_others_than(first)
            && !span.persons.is_subset(&nearest_persons(index, ancestor));
        (!is_stranger && calls.iter().all(|call| call.case == first.case)).then_some(first)
    }

    fn anchors_below(&self, span: &Sighting) -> Vec<&Sighting> {
        // The spans between the root and a call may be none that are recorded.
        if span.parent.is_none() {
            return self.anchors.iter().collect();
        }
        let positions = self.below.get(&span.id).into_iter().flatten();
        positions
            .filter_map(|position| self.anchors.get(*position))
            .collect()
    }
}

/// Returns the persons of a span, or else those that its nearest ancestor states.
pub(super) fn nearest_persons(index: &Index, span: &Sighting) -> BTreeSet<String> {
    if !span.persons.is_empty() {
        return span.persons.clone();
    }

    let trace = index.find(Key::Trace(span.trace.as_deref()));
    let requests =
        trace.filter(|root| root.activity == Activity::PersonSpan && root.parent.is_none());
    lineage(index, span)
        .chain(requests)
        .find(|ancestor| !ancestor.persons.is_empty())
        // One that has moved has the persons of a call, which say nothing about its other children.
        .filter(|ancestor| !ancestor.has_case() || ancestor.case == span.case)
        .map(|ancestor| ancestor.persons.clone())
        .unwrap_or_default()
}

/// Keeps the candidates in a case to which the report's trace has led already, if there are any.
pub(super) fn prefer_own_trace<T>(
    index: &Index,
    report: &Sighting,
    candidates: &mut Vec<T>,
    case_of: impl Fn(&T) -> &str,
) {
    let anchors = index.find(Key::Anchors(report.trace.as_deref()));
    let cases: BTreeSet<_> = anchors.map(|anchor| anchor.case.as_str()).collect();
    prefer(candidates, |candidate| cases.contains(case_of(candidate)));
}

fn lineage<'i>(index: &'i Index, span: &'i Sighting) -> impl Iterator<Item = &'i Sighting> {
    std::iter::successors(Some(span), |child| index.parent(child)).take(ANCESTORS_MAX)
}
