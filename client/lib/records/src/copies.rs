//! Finds the records of a case that repeat a call, so that every reader counts it once.
//!
//! This decides only what is counted. A copy is still shown, and still judged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use candor_ledger::ids::Seq;

use crate::action::{ActionId, Link, Observer, names_tool, record_id};
use crate::schema::{RecordKind, field};
use crate::view::Record;

/// The most calls under one key with which a record is compared.
const CANDIDATES_MAX: usize = 64;

/// A value that the records of one call may share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key<'e> {
    Id(ActionId<'e>),
    /// Also a short one, which repeats.
    CallId(&'e str),
    Arguments(&'e str),
}

#[derive(Clone, Copy)]
struct Report<'e> {
    record: Record<'e>,
    observer: Observer,
}

/// The records of one call.
struct Call<'e> {
    counted: Report<'e>,
    observers: BTreeSet<Observer>,
    tool_call_id: Option<&'e str>,
    copies: Vec<Seq>,
}

/// Returns each copy with the record that counts in its place, unless another case has that. The
/// records are in the ledger's order.
pub(crate) fn find(records: &[Record<'_>]) -> BTreeMap<Seq, Option<Seq>> {
    let reports: Vec<_> = records.iter().copied().filter_map(Report::new).collect();
    let linked: BTreeSet<_> = records
        .iter()
        .filter(|record| Link::from_fields(&record.body.record) == Some(Link::SameCall))
        .filter_map(|link| link.get(field::PARENT_SPAN_ID))
        .collect();

    let mut copies = BTreeMap::new();
    for call in group(&reports) {
        let counted = call.counted.record;
        copies.extend(
            call.copies
                .iter()
                .map(|seq| (*seq, Some(counted.entry.seq))),
        );

        // No statement takes a proxied call out of the count.
        if !call.observers.contains(&Observer::Proxy)
            && record_id(&counted.body.record).is_some_and(|id| linked.contains(id))
        {
            copies.insert(counted.entry.seq, None);
        }
    }
    copies
}

fn group<'e>(reports: &[Report<'e>]) -> Vec<Call<'e>> {
    let mut calls: Vec<Call<'e>> = Vec::new();
    let mut by_key = BTreeMap::<Key<'e>, VecDeque<usize>>::new();
    for report in reports {
        let keys = report.keys();
        let known = keys.iter().find_map(|key| {
            let mut positions = by_key.get(key)?.iter().copied();
            positions.find(|position| {
                calls
                    .get(*position)
                    .is_some_and(|call| call.admits(*report, *key))
            })
        });

        let position = known.unwrap_or(calls.len());
        match calls.get_mut(position) {
            Some(call) => call.add(*report),
            None => calls.push(Call::new(*report)),
        }

        for key in keys {
            let positions = by_key.entry(key).or_default();
            positions.push_front(position);
            positions.truncate(CANDIDATES_MAX);
        }
    }
    calls
}

impl<'e> Report<'e> {
    fn new(record: Record<'e>) -> Option<Self> {
        if !record.is_a(RecordKind::Inference) && !record.is_a(RecordKind::Tool) {
            return None;
        }
        let observer = Observer::from_fields(&record.body.record)?;
        Some(Self { record, observer })
    }

    /// Returns the keys, the most reliable first.
    fn keys(self) -> Vec<Key<'e>> {
        let body = self.record.body;
        let ids = ActionId::from_record(&body.kind, &body.record);
        let mut keys: Vec<_> = ids.into_iter().map(Key::Id).collect();

        // An MCP call's parent is the client's span of it.
        if self.observer == Observer::Mcp {
            keys.extend(
                self.record
                    .get(field::PARENT_SPAN_ID)
                    .map(ActionId::Span)
                    .map(Key::Id),
            );
        }
        if self.record.is_a(RecordKind::Tool) {
            keys.extend(self.record.get(field::CALL_ID).map(Key::CallId));
            keys.extend(self.record.get(field::ARGS_HASH).map(Key::Arguments));
        }
        keys
    }

    fn names_tool_of(self, other: Self) -> bool {
        let names = self
            .record
            .get(field::TOOL)
            .zip(other.record.get(field::TOOL));
        names
            .is_some_and(|(name, tool)| names_tool(name, tool, other.record.get(field::MCP_SERVER)))
    }
}

impl<'e> Call<'e> {
    fn new(report: Report<'e>) -> Self {
        Self {
            counted: report,
            observers: BTreeSet::from([report.observer]),
            tool_call_id: report.record.get(field::CALL_ID),
            copies: Vec::new(),
        }
    }

    /// Whether a record that shares `key` with the call is of that call.
    fn admits(&self, report: Report<'_>, key: Key<'_>) -> bool {
        let counted = self.counted;
        if report.record.body.kind != counted.record.body.kind {
            return false;
        }

        // An observer sees a call once, so its second record is of a second call.
        let is_new_observer = !self.observers.contains(&report.observer);
        let is_same_tool = || report.names_tool_of(counted) || counted.names_tool_of(report);
        match key {
            Key::Id(ActionId::Span(_)) | Key::CallId(_) => is_new_observer && is_same_tool(),
            // Several layers of one program may each have a span.
            Key::Id(_) => is_new_observer || report.observer == Observer::Telemetry,
            Key::Arguments(_) => {
                let lacks_id = self.tool_call_id.is_none() || !report.record.has(field::CALL_ID);
                is_new_observer && lacks_id && is_same_tool()
            }
        }
    }

    fn add(&mut self, mut report: Report<'e>) {
        self.observers.insert(report.observer);
        self.tool_call_id = self.tool_call_id.or(report.record.get(field::CALL_ID));
        if report.observer < self.counted.observer {
            std::mem::swap(&mut report, &mut self.counted);
        }
        self.copies.push(report.record.entry.seq);
    }
}
