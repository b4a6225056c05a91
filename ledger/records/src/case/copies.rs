//! Finds the records of a case that repeat a call, so that every reader counts it once.
//!
//! This decides only what is counted. A copy is still shown, and still judged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use candor_ledger::ids::Seq;

use crate::record::action::{ActionId, Link, Observer, names_tool, record_id};
use crate::record::schema::{RecordKind, field};
use crate::record::view::Record;

/// The most calls under one key with which a record is compared.
const CANDIDATES_MAX: usize = 64;

/// Groups the records of a case by call, as they arrive.
#[derive(Default)]
pub struct CopyFinder {
    calls: Vec<Call>,
    /// Positions in `calls`, newest first.
    by_key: BTreeMap<Key, VecDeque<usize>>,
    by_record: BTreeMap<Seq, usize>,
    /// By the ID that a link would name.
    by_record_id: BTreeMap<String, Vec<usize>>,
    /// The IDs of the records whose call is counted in another case.
    linked: BTreeSet<String>,
}

/// A value that the records of one call may share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Response(String),
    Span(String),
    ToolCall(String),
    /// Also a short one, which repeats.
    CallId(String),
    Arguments(String),
}

/// What one observer has recorded of a call.
struct Report {
    seq: Seq,
    observer: Observer,
    is_tool: bool,
    id: Option<String>,
    tool: Option<String>,
    server: Option<String>,
    /// Whether it has a `call_id` of any type, and whether that is text.
    has_call_id: bool,
    has_text_call_id: bool,
}

/// The records of one call.
struct Call {
    counted: Report,
    observers: BTreeSet<Observer>,
    has_call_id: bool,
    copies: Vec<Seq>,
}

/// Returns each copy with the record that counts in its place, unless another case has that. The
/// records are in the ledger's order.
pub(crate) fn find(records: &[Record<'_>]) -> BTreeMap<Seq, Option<Seq>> {
    let finder = CopyFinder::new(records);
    let mut copies = BTreeMap::new();
    for call in &finder.calls {
        let counted = call.counted.seq;
        copies.extend(call.copies.iter().map(|seq| (*seq, Some(counted))));
        if finder.is_counted_elsewhere(call) {
            copies.insert(counted, None);
        }
    }
    copies
}

impl CopyFinder {
    /// Starts with these records, which are in the ledger's order.
    pub fn new(records: &[Record<'_>]) -> Self {
        let mut finder = Self::default();
        for record in records {
            finder.push(*record);
        }
        finder
    }

    /// Adds the case's next record. One that it already has changes nothing.
    pub fn push(&mut self, record: Record<'_>) {
        self.linked.extend(linked_id(record).map(str::to_owned));
        let Some(report) = Report::new(record) else {
            return;
        };
        if self.by_record.contains_key(&report.seq) {
            return;
        }

        let keys = keys_of(record, report.observer);
        let known = keys.iter().find_map(|key| {
            let mut positions = self.by_key.get(key)?.iter().copied();
            positions.find(|position| {
                let call = self.calls.get(*position);
                call.is_some_and(|call| call.admits(&report, key))
            })
        });

        let position = known.unwrap_or(self.calls.len());
        self.by_record.insert(report.seq, position);
        if let Some(id) = report.id.clone() {
            self.by_record_id.entry(id).or_default().push(position);
        }
        match self.calls.get_mut(position) {
            Some(call) => call.add(report),
            None => self.calls.push(Call::new(report)),
        }

        for key in keys {
            let positions = self.by_key.entry(key).or_default();
            positions.push_front(position);
            positions.truncate(CANDIDATES_MAX);
        }
    }

    /// Returns the records of the calls that a record belongs or links to. The flag is set for a copy.
    pub fn affected_by(&self, record: Record<'_>) -> Vec<(Seq, bool)> {
        let own = self.by_record.get(&record.entry.seq);
        let linked = linked_id(record).and_then(|id| self.by_record_id.get(id));
        let positions = own.into_iter().chain(linked.into_iter().flatten());

        let mut records = Vec::new();
        for call in positions.filter_map(|position| self.calls.get(*position)) {
            records.push((call.counted.seq, self.is_counted_elsewhere(call)));
            records.extend(call.copies.iter().map(|seq| (*seq, true)));
        }
        records
    }

    /// Returns all records of a record's call, the counted one first.
    pub(crate) fn same_call(&self, seq: Seq) -> Vec<Seq> {
        let position = self.by_record.get(&seq);
        match position.and_then(|position| self.calls.get(*position)) {
            Some(call) => [&[call.counted.seq], call.copies.as_slice()].concat(),
            None => vec![seq],
        }
    }

    /// No statement takes a proxied call out of the count.
    fn is_counted_elsewhere(&self, call: &Call) -> bool {
        let id = call.counted.id.as_ref();
        !call.observers.contains(&Observer::Proxy) && id.is_some_and(|id| self.linked.contains(id))
    }
}

/// If the record is a link to a call in another case, returns the ID of the copy.
fn linked_id(record: Record<'_>) -> Option<&str> {
    if Link::from_fields(&record.body.record) != Some(Link::SameCall) {
        return None;
    }
    record.get(field::PARENT_SPAN_ID)
}

/// Returns a record's keys, the most reliable first.
fn keys_of(record: Record<'_>, observer: Observer) -> Vec<Key> {
    let to_key = |id: ActionId<'_>| match id {
        ActionId::Response(id) => Key::Response(id.to_owned()),
        ActionId::Span(id) => Key::Span(id.to_owned()),
        ActionId::ToolCall(id) => Key::ToolCall(id.to_owned()),
    };
    let ids = ActionId::from_record(&record.body.kind, &record.body.record);
    let mut keys: Vec<_> = ids.into_iter().map(to_key).collect();

    // An MCP call's parent is the client's span of it.
    if observer == Observer::Mcp {
        let parent = record.get(field::PARENT_SPAN_ID);
        keys.extend(parent.map(|id| Key::Span(id.to_owned())));
    }
    if record.is_a(RecordKind::Tool) {
        let id = record.get(field::CALL_ID);
        let arguments = record.get(field::ARGS_HASH);
        keys.extend(id.map(|id| Key::CallId(id.to_owned())));
        keys.extend(arguments.map(|hash| Key::Arguments(hash.to_owned())));
    }
    keys
}

impl Report {
    fn new(record: Record<'_>) -> Option<Self> {
        let is_tool = record.is_a(RecordKind::Tool);
        if !is_tool && !record.is_a(RecordKind::Inference) {
            return None;
        }

        Some(Self {
            seq: record.entry.seq,
            observer: Observer::from_fields(&record.body.record)?,
            is_tool,
            id: record_id(&record.body.record).map(str::to_owned),
            tool: record.get(field::TOOL).map(str::to_owned),
            server: record.get(field::MCP_SERVER).map(str::to_owned),
            has_call_id: record.has(field::CALL_ID),
            has_text_call_id: record.get(field::CALL_ID).is_some(),
        })
    }

    fn names_tool_of(&self, other: &Self) -> bool {
        let names = self.tool.as_ref().zip(other.tool.as_ref());
        names.is_some_and(|(name, tool)| names_tool(name, tool, other.server.as_deref()))
    }
}

impl Call {
    fn new(report: Report) -> Self {
        Self {
            observers: BTreeSet::from([report.observer]),
            has_call_id: report.has_text_call_id,
            counted: report,
            copies: Vec::new(),
        }
    }

    /// Whether a record that shares `key` with the call is of that call.
    fn admits(&self, report: &Report, key: &Key) -> bool {
        let counted = &self.counted;
        if report.is_tool != counted.is_tool {
            return false;
        }

        // An observer sees a call once, so its second record is of a second call.
        let is_new_observer = !self.observers.contains(&report.observer);
        let is_same_tool = || report.names_tool_of(counted) || counted.names_tool_of(report);
        match key {
            Key::Span(_) | Key::CallId(_) => is_new_observer && is_same_tool(),
            // Several layers of one program may each have a span.
            Key::Response(_) | Key::ToolCall(_) => {
                is_new_observer || report.observer == Observer::Telemetry
            }
            Key::Arguments(_) => {
                let lacks_id = !self.has_call_id || !report.has_call_id;
                is_new_observer && lacks_id && is_same_tool()
            }
        }
    }

    fn add(&mut self, mut report: Report) {
        self.observers.insert(report.observer);
        self.has_call_id |= report.has_text_call_id;
        if report.observer < self.counted.observer {
            std::mem::swap(&mut report, &mut self.counted);
        }
        self.copies.push(report.seq);
    }
}
