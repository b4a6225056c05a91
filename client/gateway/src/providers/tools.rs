//! Tool calls, and the results that later requests carry for them.
//!
//! Gemini, Ollama and `OpenAI`'s legacy `function_call` have no IDs that survive the round trip.
//! For such a call the gateway derives an ID from the turns that led to it and from the call itself.
//! The request with the result repeats both, so it gives the same ID.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

use candor_ledger::digest::{TaggedDigest, sha3_256};
use serde_json::Value;

use super::fields::{record_name, to_text};

/// The maximum number of tool calls that are read from one response.
pub(super) const MAX_TOOL_CALLS: usize = 1024;

/// The key of derived IDs. They become permanent, so without a key they would let anybody confirm a
/// guess at an erased prompt. Runs are linked in memory, so the key need not outlive the process.
static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A tool call that the model requested.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ToolCall {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The arguments as the model wrote them, usually JSON.
    pub(crate) arguments: String,
    /// The result, if the provider ran the tool and returned it in the same response.
    pub(crate) result: Option<ToolResult>,
    /// False if `id` is derived.
    pub(super) has_own_id: bool,
    /// The choice index and tool index, by which stream events refer to this call.
    pub(super) position: (u64, u64),
}

/// The result of a tool call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ToolResult {
    pub(crate) digest: TaggedDigest,
    /// The text that has this digest.
    pub(crate) content: String,
    pub(crate) is_error: bool,
}

/// A reference to an earlier tool call or response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) id: String,
    /// The tool's result, if the reference is to a tool call.
    pub(crate) result: Option<ToolResult>,
}

/// Walks the turns of a request, and pairs each tool result with its call.
#[derive(Default)]
pub(super) struct Conversation {
    pub(super) references: Vec<Reference>,
    /// The arguments of the calls that the request repeats, by their ID.
    pub(super) arguments: HashMap<String, String>,
    /// A hash of the user's and the tools' turns so far.
    pub(super) context: u64,
    /// The IDs of the model's latest turn.
    ids: DerivedIds,
    /// The calls of that turn that have no result yet.
    pending: Vec<PendingCall>,
}

struct PendingCall {
    /// The ID that the request states for the call.
    stated_id: Option<String>,
    /// The ID that the call had in its response.
    id: String,
    name: String,
}

/// Derives the IDs for the calls of one turn.
#[derive(Default)]
pub(super) struct DerivedIds {
    context: u64,
    earlier: Vec<u64>,
}

impl ToolCall {
    pub(super) fn new(id: Option<&str>, name: Option<&str>, arguments: &Value) -> Self {
        let id = id.and_then(record_name);
        Self {
            has_own_id: id.is_some(),
            id: id.unwrap_or_default(),
            name: name.and_then(record_name).unwrap_or_default(),
            arguments: to_text(arguments),
            ..Self::default()
        }
    }

    pub(super) fn at_position(self, position: (u64, u64)) -> Self {
        Self { position, ..self }
    }
}

impl ToolResult {
    pub(super) fn new(content: &Value, is_error: bool) -> Self {
        let content = match content {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        Self {
            digest: TaggedDigest::sha3(sha3_256(content.as_bytes())),
            content,
            is_error,
        }
    }
}

impl DerivedIds {
    pub(super) fn new(context: u64) -> Self {
        Self {
            context,
            earlier: Vec::new(),
        }
    }

    pub(super) fn next(&mut self, call: &ToolCall) -> String {
        // Clients serialize the arguments again, so only their value counts.
        let arguments = match call.arguments.as_str() {
            "" => "{}".to_owned(),
            text => match serde_json::from_str::<Value>(text) {
                Ok(value) => value.to_string(),
                Err(_) => text.to_owned(),
            },
        };

        // Equal calls in one turn are told apart by their order.
        let hash = KEY.hash_one((self.context, &call.name, arguments));
        let repeats = self.earlier.iter().filter(|other| **other == hash).count();
        self.earlier.push(hash);
        format!("candor-{:016x}", KEY.hash_one((hash, repeats)))
    }
}

impl Conversation {
    /// Adds a turn of the user or of a tool. The model's turns do not count, because clients split
    /// and rewrite them, and neither do system prompts, which may change between steps.
    pub(super) fn add_turn(&mut self, turn: &Value) {
        self.context = KEY.hash_one((self.context, turn));
    }

    /// Adds a call from one of the model's turns. Its result may refer to it as `stated_id`.
    pub(super) fn add_call(&mut self, stated_id: Option<&str>, call: ToolCall) {
        // The context has moved on, so this call begins a new turn of the model.
        if self.ids.context != self.context {
            self.ids = DerivedIds::new(self.context);
            self.pending.clear();
        }
        if self.ids.earlier.len().max(self.pending.len()) >= MAX_TOOL_CALLS {
            return;
        }

        let id = if call.has_own_id {
            call.id
        } else {
            self.ids.next(&call)
        };
        self.arguments.insert(id.clone(), call.arguments);
        self.pending.push(PendingCall {
            stated_id: stated_id.map(str::to_owned),
            id,
            name: call.name,
        });
    }

    /// Notes the arguments of a call whose result will have the same ID.
    pub(super) fn remember_arguments(&mut self, id: Option<&str>, arguments: Option<&Value>) {
        if let Some(id) = id.and_then(record_name)
            && let Some(arguments) = arguments
        {
            self.arguments.insert(id, to_text(arguments));
        }
    }

    /// Adds a result. Without an ID on both sides, it belongs to the first open call of that name.
    pub(super) fn add_result(&mut self, id: Option<&str>, name: Option<&str>, result: ToolResult) {
        let name = name.and_then(record_name);
        let by_id = |call: &PendingCall| id.is_some() && call.stated_id.as_deref() == id;
        let by_name = |call: &PendingCall| {
            (id.is_none() || call.stated_id.is_none())
                && name.as_ref().is_none_or(|name| *name == call.name)
        };

        let index = self
            .pending
            .iter()
            .position(by_id)
            .or_else(|| self.pending.iter().position(by_name));
        let id = match index {
            Some(index) => Some(self.pending.remove(index).id),
            None => id.and_then(record_name),
        };
        if let Some(id) = id {
            self.references.push(Reference {
                id,
                result: Some(result),
            });
        }
    }

    /// Adds a reference to the response that the request continues.
    pub(super) fn continues(&mut self, response_id: Option<&str>) {
        if let Some(id) = response_id.and_then(record_name) {
            self.references.push(Reference { id, result: None });
        }
    }
}
