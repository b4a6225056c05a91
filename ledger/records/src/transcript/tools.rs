//! Puts a tool's result and its records beside the call that the model made.

use std::collections::HashMap;

use super::json;
use super::model::{Block, Part, Tool, ToolResult, Turn};

/// How many calls back a result may belong. One that is further away is shown by itself.
const LOOKBACK_MAX: usize = 512;

/// The tool calls of a transcript, oldest first.
#[derive(Default)]
pub(super) struct ToolCalls {
    calls: Vec<Call>,
    /// The position of the call that each tool record belongs to.
    by_entry: HashMap<u64, usize>,
}

struct Call {
    turn: usize,
    block: usize,
    id: String,
    name: String,
    arguments: String,
    observers: Vec<Observer>,
}

/// A source that tells of a call at most once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Observer {
    /// A request or response, with the result that the model got.
    Model,
    Proxy,
    Mcp,
    Application,
}

impl ToolCalls {
    /// Notes that the ledger has a record as another report of an earlier one.
    pub(super) fn link(&mut self, copy: u64, original: u64) {
        if let Some(position) = self.by_entry.get(&original) {
            self.by_entry.insert(copy, *position);
        }
    }

    /// Appends a block to the last turn, unless it belongs to an earlier call.
    pub(super) fn place(&mut self, turns: &mut [Turn], mut block: Block, observer: Observer) {
        if let Part::Tool(tool) = &mut block.part {
            let is_new_call = observer == Observer::Model && tool.arguments.is_some();
            if !is_new_call && self.join(turns, tool, observer).is_some() {
                return;
            }

            let is_awaited = is_new_call && tool.results.is_empty();
            self.by_entry
                .extend(tool.entries.iter().map(|entry| (*entry, self.calls.len())));
            self.calls.push(Call {
                turn: turns.len().saturating_sub(1),
                block: turns.last().map_or(0, |turn| turn.blocks.len()),
                id: tool.id.clone(),
                name: tool.name.clone(),
                arguments: normalize_arguments(tool.arguments.as_deref().unwrap_or_default()),
                observers: if is_awaited {
                    Vec::new()
                } else {
                    vec![observer]
                },
            });
        }
        if let Some(turn) = turns.last_mut() {
            turn.blocks.push(block);
        }
    }

    /// Moves a report's results and entries to its call. Returns `None` if there is no such call.
    fn join(&mut self, turns: &mut [Turn], report: &mut Tool, observer: Observer) -> Option<()> {
        let position = self.find(report, observer)?;
        let call = self.calls.get_mut(position)?;
        let Part::Tool(tool) = &mut turns.get_mut(call.turn)?.blocks.get_mut(call.block)?.part
        else {
            return None;
        };

        call.observers.push(observer);
        self.by_entry
            .extend(report.entries.iter().map(|entry| (*entry, position)));
        if tool.arguments.is_none() {
            tool.arguments = report.arguments.take();
        }
        tool.entries.append(&mut report.entries);
        for result in report.results.drain(..) {
            add_result(tool, result);
        }
        Some(())
    }

    fn find(&self, report: &Tool, observer: Observer) -> Option<usize> {
        if let Some(position) = report
            .entries
            .iter()
            .find_map(|entry| self.by_entry.get(entry))
        {
            return Some(*position);
        }

        let arguments = report.arguments.as_deref().map(normalize_arguments);
        let is_match = |call: &Call| {
            !call.observers.contains(&observer)
                && call.is_named_by(report)
                && arguments
                    .as_ref()
                    .is_none_or(|arguments| *arguments == call.arguments)
        };
        // An equal ID wins, then the latest turn, and in it the first call, because results come in
        // the calls' order.
        let recent = self.calls.iter().enumerate().rev().take(LOOKBACK_MAX);
        let (position, _) = recent
            .filter(|(_, call)| is_match(call))
            .max_by_key(|(_, call)| (!call.id.is_empty() && call.id == report.id, call.turn))?;
        Some(position)
    }
}

impl Call {
    fn is_named_by(&self, report: &Tool) -> bool {
        if !self.id.is_empty() && !report.id.is_empty() {
            return self.id == report.id;
        }
        // A model knows a tool of an MCP server as `mcp__SERVER__TOOL`.
        let prefix = self.name.strip_suffix(&report.name);
        report.name.is_empty()
            || prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with("__"))
    }
}

/// Adds a result, unless it is there. The one that the model got comes first.
fn add_result(tool: &mut Tool, result: ToolResult) {
    if result.entry.is_none() {
        tool.results.retain(|other| other.parts != result.parts);
        tool.results.insert(0, result);
    } else if tool.results.iter().all(|other| other.parts != result.parts) {
        tool.results.push(result);
    }
}

/// Returns the form in which arguments are compared.
pub(super) fn normalize_arguments(arguments: &str) -> String {
    match arguments.trim() {
        "" | "null" => "{}".to_owned(),
        text => {
            json::parse(text.as_bytes()).map_or_else(|| text.to_owned(), |value| value.to_string())
        }
    }
}
