//! Builds a transcript one record at a time, so that only one request need be in memory.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;

use super::body::Request;
use super::content::{Content, role};
use super::history::History;
use super::model::{Block, Part, Speaker, Tool, ToolResult, Transcript, Turn};
use super::recent::RecentRequests;
use super::source::Source;
use super::tools::{Observer, ToolCalls};
use crate::case::Case;
use crate::record::action::record_id;
use crate::record::names;
use crate::record::schema::{CaptureMethod, RecordKind, field};
use crate::record::view::Record;

/// The model calls on one page of the console.
const PAGE_CALLS: usize = 100;

/// The calls before a page that are read too, to know what its requests repeat.
const CONTEXT_CALLS: usize = 4;

/// A transcript in the making. [Add](Self::add) its [records](Self::records) in their order.
#[derive(Default)]
pub struct Builder<'e> {
    records: Vec<Record<'e>>,
    /// The first report of each call that was reported again.
    originals: BTreeMap<Seq, Seq>,
    /// The report from which each call is shown: the first that has contents.
    shown_reports: BTreeMap<Seq, Seq>,
    /// The entry that erased each value.
    erased: BTreeMap<[u8; 32], Seq>,
    /// The roles of the contents that exist, but that a file leaves out.
    left_out: BTreeMap<Seq, Vec<&'e str>>,
    transcript: Transcript,
    history: History,
    recent_requests: RecentRequests,
    tools: ToolCalls,
    /// The system prompt of the last request, and the entry that first had each.
    system: Option<Vec<Block>>,
    system_entries: HashMap<Vec<Block>, Seq>,
    settings: Vec<Block>,
    /// A prompt that an agent has logged, and that its next request will repeat.
    logged_prompt: Option<Block>,
    /// A response that an agent has logged apart from its request, and may log again as text.
    logged_response: Vec<Block>,
}

impl<'e> Builder<'e> {
    pub fn new(entries: &[&'e Entry]) -> Self {
        let mut records: Vec<_> = entries.iter().copied().filter_map(Record::of).collect();
        let originals = find_originals(&records);
        records.sort_by_cached_key(|record| {
            let original = originals.get(&record.entry.seq);
            let anchor = original.unwrap_or(record);
            (
                anchor.occurred(),
                anchor.get(field::STEP),
                anchor.entry.seq,
                original.is_some(),
            )
        });

        let erased = entries.iter().rev().filter_map(|entry| match &entry.body {
            Body::Erase(erase) => Some((erase.digest, entry.seq)),
            _ => None,
        });
        Self {
            records,
            originals: originals
                .into_iter()
                .map(|(copy, original)| (copy, original.entry.seq))
                .collect(),
            erased: erased.collect(),
            ..Self::default()
        }
    }

    /// Returns all records of the case, in the order of the conversation.
    pub fn records(&self) -> Vec<Record<'e>> {
        self.records.clone()
    }

    /// Divides the positions of the [records](Self::records) into pages. There is at least one.
    pub fn pages(&self) -> Vec<Range<usize>> {
        let breaks: Vec<_> = self.call_positions().step_by(PAGE_CALLS).skip(1).collect();
        let starts = [0].into_iter().chain(breaks.clone());
        let ends = breaks.into_iter().chain([self.records.len()]);
        starts.zip(ends).map(|(start, end)| start..end).collect()
    }

    /// Returns the records to add before [`Self::start_page`].
    pub fn context_of(&self, page: &Range<usize>) -> Range<usize> {
        let earlier = self
            .call_positions()
            .rev()
            .filter(|position| *position < page.start);
        earlier.take(CONTEXT_CALLS).min().unwrap_or(page.start)..page.start
    }

    fn call_positions(&self) -> impl DoubleEndedIterator<Item = usize> {
        let positions = self.records.iter().enumerate();
        positions
            .filter(|(_, record)| {
                record.is_a(RecordKind::Inference)
                    && !self.originals.contains_key(&record.entry.seq)
            })
            .map(|(position, _)| position)
    }

    /// Returns the turns so far.
    pub fn transcript(&self) -> &Transcript {
        &self.transcript
    }

    /// Notes a content that will not be added, although it is not erased.
    pub fn leave_out(&mut self, record: Seq, role: &'e str) {
        self.left_out.entry(record).or_default().push(role);
    }

    /// Adds a record with those of its contents that could be read.
    pub fn add(&mut self, record: Record<'_>, contents: &[Content<'_>]) {
        let mut source = Source {
            record,
            contents,
            left_out: self.left_out.remove(&record.entry.seq).unwrap_or_default(),
            erased_in: record
                .body
                .content
                .values()
                .find_map(|content| self.erased.get(&content.digest).copied()),
            used: BTreeSet::new(),
        };
        let has = |role| record.body.content.contains_key(role);
        match record.kind() {
            Some(RecordKind::Inference) => self.add_call(&mut source),
            Some(RecordKind::ApiCall) if source.has_model_output() => self.add_call(&mut source),
            Some(RecordKind::Tool) => self.add_tool(&mut source),
            Some(RecordKind::UserPrompt) => self.add_prompt(&mut source),
            Some(RecordKind::AgentStep) if has(role::ARGUMENTS) || has(role::RESULT) => {
                self.add_tool(&mut source);
            }
            Some(RecordKind::AgentStep) if has(role::REQUEST) || has(role::ANSWER) => {
                self.add_call(&mut source);
            }
            _ => {}
        }

        if let Some(request) = source.used_request() {
            self.recent_requests.add(request.bytes, &self.history);
        }
        if !source.used.is_empty() {
            self.transcript
                .sources
                .insert(record.entry.seq.0, source.used);
        }
    }

    /// Drops the turns so far. Their messages stay known, so that a page does not repeat them.
    pub fn start_page(&mut self) {
        self.transcript = Transcript::default();
        self.tools = ToolCalls::default();
        self.system = None;
        self.system_entries.clear();
        self.settings.clear();
    }

    /// Returns the transcript, which has no turns if no content went into it.
    pub fn finish(self) -> Transcript {
        if self.transcript.sources.is_empty() {
            return Transcript::default();
        }
        self.transcript
    }

    fn add_call(&mut self, source: &mut Source<'_>) {
        let record = source.record;
        let seq = record.entry.seq;
        if record.body.content.is_empty() {
            return self.add_turn(
                seq,
                vec![Block::remark("This record has no contents.")],
                Observer::Model,
            );
        }

        let mut remarks = Vec::new();
        let request = source.take_request(&self.recent_requests, &mut remarks);
        // Without messages, an input and an output are those of any model, and left to the timeline.
        let has_messages = request.as_ref().is_some_and(|request| request.has_history);
        let has_plain_roles = [role::INPUT, role::OUTPUT]
            .iter()
            .any(|role| record.body.content.contains_key(*role));
        if has_plain_roles && !has_messages && source.erased_in.is_none() {
            return source.used.clear();
        }
        let mut response = source.take_response();

        let call = self.originals.get(&seq).copied().unwrap_or(seq);
        if let Some(original) = self.shown_reports.get(&call) {
            let request = request.unwrap_or_default();
            return self.add_copy(
                seq,
                *original,
                [request.system, request.messages, response].concat(),
            );
        }

        let mut blocks = Vec::new();
        if let Some(request) = request {
            if !response.is_empty() {
                self.shown_reports.insert(call, seq);
            }
            self.logged_response.clear();
            blocks = self.changed_setup(seq, &request);
            blocks.append(&mut self.new_messages(record, request));
        } else if record.is_a(RecordKind::ApiCall) {
            // Each poll of a finished job returns its response again.
            response.retain(|block| !self.history.has(block));
        } else if record.is_a(RecordKind::AgentStep) {
            let logged: HashSet<_> = self.logged_response.drain(..).collect();
            response.retain(|block| !logged.contains(block));
            self.logged_response.clone_from(&response);
        }
        self.history.add_response(&response);
        self.add_turn(seq, [blocks, remarks, response].concat(), Observer::Model);
    }

    /// Adds a second report of a call, with whatever the first does not have.
    fn add_copy(&mut self, seq: Seq, original: Seq, mut blocks: Vec<Block>) {
        blocks.retain(|block| block.speaker != Speaker::Transcript && !self.history.has(block));
        for block in &blocks {
            self.history.intern(block);
        }
        self.transcript.turns.push(Turn {
            entry: seq.0,
            copy_of: Some(original.0),
            blocks,
        });
    }

    fn new_messages(&mut self, record: Record<'_>, mut request: Request) -> Vec<Block> {
        let is_cut = request.is_cut;
        let fragment = request.messages.pop_if(|_| is_cut);
        let mut blocks = self.history.add_request(
            record.entry.seq.0,
            request.repeated,
            request.messages,
            request.has_history,
        );

        // What a partly stored request lacks may well have been sent.
        if is_cut || record.has(field::CONTENTS) {
            blocks.retain(|block| block.speaker != Speaker::Transcript);
        }
        if let Some(prompt) = self.logged_prompt.take() {
            blocks.pop_if(|last| *last == prompt);
        }

        if let Some(fragment) = fragment.filter(|fragment| !self.history.has(fragment)) {
            self.history.intern(&fragment);
            blocks.push(fragment);
        }
        if is_cut {
            blocks.push(Block::remark("The stored request is cut off here."));
        }
        blocks
    }

    /// Returns the system prompt and the settings, as far as they differ from the last request's.
    fn changed_setup(&mut self, seq: Seq, request: &Request) -> Vec<Block> {
        let mut blocks = Vec::new();
        let previous = self.system.replace(request.system.clone());
        if previous.as_deref().unwrap_or_default() != request.system {
            if request.system.is_empty() {
                blocks.push(Block::remark("This request has no system prompt."));
            } else if let Some(first) = self.system_entries.get(&request.system) {
                blocks.push(Block::remark(format!(
                    "The system prompt is again that of entry {first}."
                )));
            } else {
                blocks.extend(previous.map(|_| Block::remark("The system prompt changed.")));
                for block in &request.system {
                    self.history.intern(block);
                    blocks.push(block.clone());
                }
                self.system_entries.insert(request.system.clone(), seq);
            }
        }

        let previous = std::mem::replace(&mut self.settings, request.settings.clone());
        blocks.extend(dropped_settings(&previous, &request.settings));
        let previous: HashSet<_> = previous.iter().collect();
        blocks.extend(
            request
                .settings
                .iter()
                .filter(|setting| !previous.contains(setting))
                .cloned(),
        );
        blocks
    }

    fn add_prompt(&mut self, source: &mut Source<'_>) {
        let mut blocks = Vec::new();
        let prompt = source.take(&[role::PROMPT], &mut blocks);
        self.logged_prompt =
            prompt.map(|prompt| Block::new(Speaker::User, Part::Text(prompt.to_text())));
        blocks.extend(self.logged_prompt.clone());
        self.logged_response.clear();
        self.add_turn(source.record.entry.seq, blocks, Observer::Application);
    }

    fn add_tool(&mut self, source: &mut Source<'_>) {
        let record = source.record;
        let seq = record.entry.seq;
        let mut remarks = Vec::new();
        let arguments = source.take(&[role::ARGUMENTS, role::INPUT], &mut remarks);
        let result = source.take(&[role::RESULT, role::OUTPUT], &mut remarks);

        let display = |name: Option<&str>| names::display(name.unwrap_or_default()).into_owned();
        let result = result.map(|result| ToolResult {
            parts: result.read_result(),
            is_error: false,
            entry: Some(seq.0),
        });
        let tool = Tool {
            id: display(record.get(field::CALL_ID)),
            name: display(record.get(field::TOOL).or(record.get(field::STEP_NAME))),
            arguments: arguments.map(Content::to_text),
            results: Vec::from_iter(result),
            entries: vec![seq.0],
        };
        let observer = match record.get(field::CAPTURE) {
            _ if record.has(field::MCP_TRANSPORT) => Observer::Mcp,
            Some(CaptureMethod::Gateway) => Observer::Proxy,
            _ => Observer::Application,
        };

        if let Some(original) = self.originals.get(&seq) {
            self.tools.link(seq.0, original.0);
        }
        let blocks = [vec![Block::new(Speaker::Tool, Part::Tool(tool))], remarks].concat();
        self.add_turn(seq, blocks, observer);
        self.transcript.turns.pop_if(|turn| turn.blocks.is_empty());
    }

    fn add_turn(&mut self, seq: Seq, blocks: Vec<Block>, observer: Observer) {
        let turns = &mut self.transcript.turns;
        turns.push(Turn::empty(seq.0));
        for block in blocks {
            self.tools.place(turns, block, observer);
        }
    }
}

/// Returns whether a record belongs to one place in a conversation, and not to the whole case.
pub fn is_step(record: Record<'_>) -> bool {
    const KINDS: [RecordKind; 10] = [
        RecordKind::Agent,
        RecordKind::AgentStep,
        RecordKind::ApiCall,
        RecordKind::Guardrail,
        RecordKind::Inference,
        RecordKind::PromptTemplate,
        RecordKind::Retrieval,
        RecordKind::Tool,
        RecordKind::ToolPermission,
        RecordKind::UserPrompt,
    ];
    record.kind().is_some_and(|kind| KINDS.contains(&kind))
}

/// Returns the record that counts, for each second report of a call.
fn find_originals<'e>(records: &[Record<'e>]) -> BTreeMap<Seq, Record<'e>> {
    let by_seq: BTreeMap<_, _> = records
        .iter()
        .map(|record| (record.entry.seq, *record))
        .collect();
    let mut copies = Case::new(records.iter().map(|record| record.entry)).copies();

    // A gateway that knew the original has recorded the copy as a step that refers to it.
    let by_id: BTreeMap<_, _> = records
        .iter()
        .filter(|record| !record.has(field::SAME_CALL_AS))
        .filter_map(|record| Some((record_id(&record.body.record)?, record.entry.seq)))
        .collect();
    for step in records
        .iter()
        .filter(|record| record.is_a(RecordKind::AgentStep))
    {
        if let Some(original) = step.get(field::SAME_CALL_AS).and_then(|id| by_id.get(id)) {
            let counted = copies.get(original).copied().flatten().unwrap_or(*original);
            copies.insert(step.entry.seq, Some(counted));
        }
    }

    copies
        .into_iter()
        .filter_map(|(copy, original)| Some((copy, *by_seq.get(&original?)?)))
        .collect()
}

/// Without this, a reader would take the earlier settings to still apply.
fn dropped_settings(previous: &[Block], current: &[Block]) -> Option<Block> {
    fn name(setting: &Block) -> Option<&str> {
        match &setting.part {
            Part::Data { label, .. } => Some(label),
            _ => None,
        }
    }

    let kept: HashSet<_> = current.iter().filter_map(name).collect();
    let dropped: Vec<_> = previous
        .iter()
        .filter_map(name)
        .filter(|name| !kept.contains(name))
        .collect();
    if dropped.is_empty() {
        return None;
    }

    // The names are the caller's text, which must not read as a remark.
    let part = Part::Data {
        label: "no longer set".to_owned(),
        text: dropped.join(", "),
    };
    Some(Block::new(Speaker::Settings, part))
}
