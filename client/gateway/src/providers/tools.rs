//! Tool calls, and the results that later requests carry for them.
//!
//! Gemini, Ollama and `OpenAI`'s legacy `function_call` have no IDs that survive the round trip.
//! For such a call the gateway derives an ID from the turns that led to it and from the call itself.
//! The request with the result repeats both, so it gives the same ID.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_records::record::schema::Status;
use candor_records::transcript::wire::message::{Call, Outcome, Reply};
use serde_json::Value;

use super::fields::{Fields as _, record_name, to_text};

/// The maximum number of tool calls that are read from one response.
pub(super) const MAX_TOOL_CALLS: usize = 1024;

/// The key of derived IDs. They become permanent, so without a key they would let anybody confirm a
/// guess at an erased prompt. Only this process compares them, so the key need not outlive it.
static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The results with which the Agents SDK and the Vercel AI SDK report that a person said no.
const REFUSALS: [&str; 3] = [
    "Tool call execution denied.",
    "Tool execution denied.",
    "Tool execution was not approved.",
];

/// The start of the result with which the Agents SDK reports an exception.
const FAILURE_PREFIX: &str = "An error occurred while running the tool.";

/// A tool call that the model requested.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ToolCall {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The group of functions that it belongs to, if the request has any.
    pub(crate) namespace: Option<String>,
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
    /// `None` if the provider ran the tool and keeps the result to itself.
    pub(crate) digest: Option<TaggedDigest>,
    /// The text that has this digest.
    pub(crate) content: String,
    pub(crate) status: Status,
}

/// Derives the IDs for the calls of one turn.
#[derive(Clone, Debug, Default)]
pub(super) struct DerivedIds {
    context: [u8; 32],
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

impl From<Call<'_>> for ToolCall {
    fn from(call: Call<'_>) -> Self {
        // A tool of the provider's own may have only a type.
        let kind = call.source.text("type");
        let kind = kind.filter(|kind| !matches!(*kind, "function" | "custom"));
        Self::new(call.id, call.name.or(kind), call.arguments)
    }
}

impl From<Reply<'_>> for ToolResult {
    fn from(reply: Reply<'_>) -> Self {
        let result = Self::new(reply.content, reply.outcome == Outcome::Failed);
        match reply.outcome {
            Outcome::Succeeded => result.or_ok(),
            Outcome::Failed | Outcome::Unknown => result,
        }
    }
}

impl ToolResult {
    /// Reads a result. One that is not marked as an error has an unknown outcome.
    pub(super) fn new(content: &Value, is_error: bool) -> Self {
        // The places in which the providers' formats have a plain text.
        let mut texts = ["", "/0/text", "/content"]
            .into_iter()
            .filter_map(|path| content.pointer(path)?.as_str());
        let status = match texts.next().unwrap_or_default() {
            text if REFUSALS.contains(&text) => Status::Refused,
            text if is_error || text.starts_with(FAILURE_PREFIX) => Status::Error,
            _ => Status::Unknown,
        };

        let content = match content {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        Self {
            digest: Some(TaggedDigest::sha3(sha3_256(content.as_bytes()))),
            content,
            status,
        }
    }

    /// Describes a result that only the provider has seen.
    pub(super) fn withheld(status: Status) -> Self {
        Self {
            digest: None,
            content: String::new(),
            status,
        }
    }

    /// Counts an unknown outcome as a success, where a failure would have been marked.
    pub(super) fn or_ok(mut self) -> Self {
        if self.status == Status::Unknown {
            self.status = Status::Ok;
        }
        self
    }
}

impl DerivedIds {
    pub(super) fn new(context: [u8; 32]) -> Self {
        Self {
            context,
            earlier: Vec::new(),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.earlier.len()
    }

    pub(super) fn next(&mut self, call: &ToolCall) -> String {
        let arguments = arguments_digest(&call.arguments).bytes;

        // Equal calls in one turn are told apart by their order.
        let hash = KEY.hash_one((self.context, &call.name, arguments));
        let repeats = self.earlier.iter().filter(|other| **other == hash).count();
        self.earlier.push(hash);
        format!("candor-{:016x}", KEY.hash_one((hash, repeats)))
    }
}

/// Hashes the value of a call's arguments, which clients serialize again. No arguments are `{}`.
pub(crate) fn arguments_digest(arguments: &str) -> TaggedDigest {
    let text = match serde_json::from_str(arguments) {
        Ok(Value::Null) => "{}".to_owned(),
        Ok(value) => value.to_string(),
        Err(_) if arguments.is_empty() => "{}".to_owned(),
        Err(_) => arguments.to_owned(),
    };
    TaggedDigest::sha3(sha3_256(text.as_bytes()))
}
