//! Builds a transcript one record at a time, so that only one request need be in memory.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;

use super::body::Request;
use super::content::{Content, UNREADABLE_PREFIX, role};
use super::history::History;
use super::json;
use super::model::{Block, Part, Speaker, Tool, ToolResult, Transcript, Turn};
use super::tools::{Observer, ToolCalls};
use crate::names;
use crate::schema::{CaptureMethod, RecordKind, field};
use crate::view::Record;

const REQUEST_ROLES: &[&str] = &[role::REQUEST, role::PROMPT, role::INPUT];
const ANSWER_ROLES: &[&str] = &[role::ANSWER, role::ANSWER_TEXT, role::OUTPUT];

/// A transcript in the making. [Add](Self::add) its [records](Self::records) in their order.
#[derive(Default)]
pub struct Builder<'e> {
    records: Vec<Record<'e>>,
    /// The first report of each call that was reported again.
    originals: BTreeMap<Seq, Seq>,
    erased: BTreeSet<[u8; 32]>,
    transcript: Transcript,
    history: History,
    tools: ToolCalls,
    /// The system prompt of the last request, and the entry that first had each.
    system: Option<Vec<Block>>,
    system_entries: HashMap<Vec<Block>, Seq>,
    settings: Vec<Block>,
    /// A prompt that an agent has logged, and that its next request will repeat.
    logged_prompt: Option<Block>,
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

        let erased = entries.iter().filter_map(|entry| match &entry.body {
            Body::Erase(erase) => Some(erase.digest),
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

    /// Returns the turns so far.
    pub fn transcript(&self) -> &Transcript {
        &self.transcript
    }

    /// Adds a record with those of its contents that could be read.
    pub fn add(&mut self, record: Record<'_>, contents: &[Content<'_>]) {
        let mut source = Source {
            record,
            contents,
            is_erased: record
                .body
                .content
                .values()
                .any(|content| self.erased.contains(&content.digest)),
            used: BTreeSet::new(),
        };
        let has = |role| record.body.content.contains_key(role);
        match record.kind() {
            Some(RecordKind::Inference) => self.add_call(&mut source),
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
        let seq = source.record.entry.seq;
        let mut remarks = Vec::new();
        let content = source.take(REQUEST_ROLES, &mut remarks);
        let mut request = content
            .map(|content| content.read_request(&mut remarks))
            .unwrap_or_default();
        // The input of any other kind of model is for the timeline.
        if source.used.contains(role::INPUT) && !request.has_history {
            return source.used.clear();
        }

        if source.record.body.content.contains_key(role::SYSTEM_PROMPT)
            && let Some(prompt) = source.take(&[role::SYSTEM_PROMPT], &mut remarks)
        {
            request.add_system_prompt(
                &json::parse(prompt.bytes).unwrap_or_else(|| prompt.to_text().into()),
            );
            request.system.dedup();
        }
        let answer = source.take_answer();

        let original = self.originals.get(&seq).map(|original| original.0);
        if let Some(original) = original.filter(|entry| self.transcript.sources.contains_key(entry))
        {
            let mut blocks = [request.system, request.messages, answer].concat();
            blocks.retain(|block| block.speaker != Speaker::Transcript && !self.history.has(block));
            for block in &blocks {
                self.history.intern(block);
            }
            return self.transcript.turns.push(Turn {
                entry: seq.0,
                copy_of: Some(original),
                blocks,
            });
        }

        let mut blocks = Vec::new();
        if content.is_some() || !request.system.is_empty() {
            blocks = self.changed_setup(seq, &request);
        }
        for block in self
            .history
            .add_call(seq.0, request.messages, request.has_history, &answer)
        {
            if self
                .logged_prompt
                .take_if(|prompt| *prompt == block)
                .is_none()
            {
                blocks.push(block);
            }
        }
        self.add_turn(seq, [blocks, remarks, answer].concat(), Observer::Model);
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
        self.add_turn(source.record.entry.seq, blocks, Observer::Application);
    }

    fn add_tool(&mut self, source: &mut Source<'_>) {
        let record = source.record;
        let seq = record.entry.seq;
        let mut remarks = Vec::new();
        let arguments = source.take(&[role::ARGUMENTS, role::INPUT], &mut remarks);
        let result = source.take(&[role::RESULT, role::OUTPUT], &mut remarks);
        // That a tool has no arguments, or no stored result, shows without a remark.
        if !source.is_erased {
            remarks.clear();
        }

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

        let blocks = [vec![Block::new(Speaker::Tool, Part::Tool(tool))], remarks].concat();
        self.add_turn(seq, blocks, observer);
        self.transcript.turns.pop_if(|turn| turn.blocks.is_empty());
    }

    fn add_turn(&mut self, seq: Seq, blocks: Vec<Block>, observer: Observer) {
        let turns = &mut self.transcript.turns;
        turns.push(Turn {
            entry: seq.0,
            copy_of: None,
            blocks: Vec::new(),
        });
        for block in blocks {
            self.tools.place(turns, block, observer);
        }
    }
}

/// A record whose contents are being taken into the transcript.
struct Source<'s> {
    record: Record<'s>,
    contents: &'s [Content<'s>],
    is_erased: bool,
    used: BTreeSet<String>,
}

impl<'s> Source<'s> {
    fn find(&self, role: &str) -> Option<Content<'s>> {
        self.contents
            .iter()
            .find(|content| content.role == role)
            .copied()
    }

    /// Returns the content with the first of these roles, or adds a remark on why there is none.
    fn take(&mut self, roles: &[&str], remarks: &mut Vec<Block>) -> Option<Content<'s>> {
        let is_stored = roles
            .iter()
            .any(|role| self.record.body.content.contains_key(*role));
        let state = match roles.iter().find_map(|role| self.find(role)) {
            Some(content) if content.bytes.starts_with(UNREADABLE_PREFIX.as_bytes()) => {
                &content.to_text()
            }
            Some(content) => {
                self.used.insert(content.role.to_owned());
                return Some(content);
            }
            None if !is_stored => "not stored",
            None if self.is_erased => "erased",
            None => "no longer readable, because it shares bytes with an erased turn",
        };
        let name = roles.first()?.replace('_', " ");
        remarks.push(Block::remark(format!("The {name}: {state}.")));
        None
    }

    fn take_answer(&mut self) -> Vec<Block> {
        let mut remarks = Vec::new();
        let Some(answer) = self.take(ANSWER_ROLES, &mut remarks) else {
            return remarks;
        };
        let mut blocks = answer.read_answer();

        if let Some(text) = self.find(role::ANSWER_TEXT) {
            self.used.insert(text.role.to_owned());
            // The text of a long stream is whole even if its events were cut.
            if self.record.has(field::CONTENTS) {
                blocks.retain(|block| !matches!(block.part, Part::Text(_)));
                blocks.splice(..0, text.read_answer());
            }
        }
        if blocks.is_empty() {
            blocks.push(Block::remark("The answer is empty."));
        }
        blocks
    }
}

/// Returns the record that counts, for each second report of a call.
fn find_originals<'e>(records: &[Record<'e>]) -> BTreeMap<Seq, Record<'e>> {
    let spans: HashMap<_, _> = records
        .iter()
        .filter_map(|record| Some((record.get(field::SPAN_ID)?, *record)))
        .collect();
    records
        .iter()
        .filter_map(|record| {
            Some((
                record.entry.seq,
                *spans.get(record.get(field::SAME_CALL_AS)?)?,
            ))
        })
        .collect()
}
