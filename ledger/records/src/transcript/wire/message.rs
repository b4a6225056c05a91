//! Decodes the role, the tool calls and the tool results of a message, in any provider's format.
//!
//! A format is recognised by its shape, because spans and imports do not say which API they copied.

use serde_json::Value;

use super::fields::{Fields as _, items};

/// The members of a message that list its calls.
pub(crate) const CALLS: &[&str] = &["tool_calls", "function_call"];

/// The members with the ID that a call and its result have in common.
pub(crate) const CALL_IDS: &[&str] = &[
    "call_id",
    "tool_call_id",
    "tool_use_id",
    "toolUseId",
    "toolCallId",
    "id",
];
pub(crate) const TOOL_NAMES: &[&str] = &["name", "tool_name", "toolName"];
const ARGUMENTS: &[&str] = &["arguments", "partial_json", "input", "args"];
pub(crate) const RESULTS: &[&str] = &[
    "content", "output", "outputs", "response", "result", "results", "error",
];

/// The author of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    System,
    User,
    Assistant,
    Tool,
}

/// A part of a message that concerns a tool.
#[derive(Clone, Copy, Debug)]
pub enum ToolPart<'v> {
    Call(Call<'v>),
    Reply(Reply<'v>),
}

/// A model's request to run a tool, or a streamed piece of one.
#[derive(Clone, Copy, Debug)]
pub struct Call<'v> {
    pub id: Option<&'v str>,
    pub name: Option<&'v str>,
    /// JSON, or a text with JSON. Null if there are none.
    pub arguments: &'v Value,
    /// The object that was decoded.
    pub source: &'v Value,
    /// The object with the name and the arguments: `source`, or one of its members.
    pub(crate) details: &'v Value,
}

/// The result of a tool.
#[derive(Clone, Copy, Debug)]
pub struct Reply<'v> {
    /// The ID of its call.
    pub id: Option<&'v str>,
    pub name: Option<&'v str>,
    pub content: &'v Value,
    pub outcome: Outcome,
    /// The object that was decoded.
    pub source: &'v Value,
}

/// The way in which a tool ended, as far as the format can say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Succeeded,
    Failed,
    Unknown,
}

impl Role {
    /// Returns `None` unless the value is a message with a known role.
    pub fn of(message: &Value) -> Option<Self> {
        let name = match message.text("role") {
            Some(role) => role,
            None if message.get("content").is_some() => message.kind(),
            None => return None,
        };
        match name.to_ascii_lowercase().as_str() {
            "system" | "developer" => Some(Self::System),
            "user" | "human" | "user_input" => Some(Self::User),
            "assistant" | "model" | "ai" | "chatbot" | "model_output" => Some(Self::Assistant),
            "tool" | "function" => Some(Self::Tool),
            _ => None,
        }
    }
}

/// Returns a message's text, or its parts.
pub fn content(message: &Value) -> &Value {
    let content = message.first_non_null(&["content", "parts", "refusal"]);
    content.unwrap_or(&Value::Null)
}

/// Returns the calls that a message lists beside its content.
pub fn listed_calls(message: &Value) -> impl Iterator<Item = Call<'_>> {
    let present = CALLS.iter().filter(|name| message.has(name));
    present
        .flat_map(|name| items(message.at(name)))
        .map(Call::read)
}

/// Returns all calls and results of a message, in order.
pub fn tool_parts(message: &Value) -> Vec<ToolPart<'_>> {
    // Such a message is a result, whatever its content looks like. Only Gemini has results in it.
    if Role::of(message) == Some(Role::Tool) && !message.has("parts") {
        return vec![ToolPart::Reply(Reply::read(message))];
    }

    let mut found = Vec::new();
    for part in items(content(message)) {
        if part.kind().is_empty() {
            let members = part.as_object().into_iter().flatten();
            found.extend(members.filter_map(|(name, value)| ToolPart::from_member(name, value)));
        } else {
            found.extend(ToolPart::from_typed(part));
        }
    }
    found.extend(listed_calls(message).map(ToolPart::Call));
    found
}

impl<'v> ToolPart<'v> {
    /// Decodes a part that names its type. The suffixes cover the types that providers add.
    pub(crate) fn from_typed(part: &'v Value) -> Option<Self> {
        const REPLIES: &[&str] = &[
            "tool_result",
            "function_result",
            "_call_output",
            "_call_response",
        ];

        let kind = part.kind().replace('-', "_");
        let has_suffix = |suffixes: &[&str]| suffixes.iter().any(|suffix| kind.ends_with(suffix));
        if has_suffix(&["tool_use", "_call"]) {
            Some(Self::Call(Call::read(part)))
        } else if has_suffix(REPLIES) || part.has("tool_use_id") {
            Some(Self::Reply(Reply::read(part)))
        } else {
            None
        }
    }

    /// Decodes a part of Gemini or Converse, whose type is the name of its member.
    pub fn from_member(name: &str, value: &'v Value) -> Option<Self> {
        match name {
            _ if !value.is_object() => None,
            "functionCall" | "function_call" | "toolUse" => Some(Self::Call(Call::read(value))),
            "functionResponse" | "function_response" | "toolResult" => {
                Some(Self::Reply(Reply::read(value)))
            }
            _ => None,
        }
    }
}

impl<'v> Call<'v> {
    /// Decodes a call, whose details may be in the member that its type names, such as `function`.
    pub fn read(call: &'v Value) -> Self {
        let source = call.get("tool_call").unwrap_or(call);
        let inner = source.first_non_null(&[source.kind(), "function", "custom"]);
        let details = inner.unwrap_or(source);

        // A stream's `partial_json` stays empty for a tool without arguments.
        let mut members = ARGUMENTS.iter().map(|name| details.at(name));
        let arguments = members.find(|value| !value.is_null() && **value != "");

        // In a chat completion, the result names `id`, whichever others a client has added.
        let chat_id = inner.and(source.text("id"));
        Self {
            id: chat_id.or_else(|| first_text(source, CALL_IDS)),
            name: first_text(details, TOOL_NAMES),
            arguments: arguments.unwrap_or(&Value::Null),
            source,
            details,
        }
    }

    /// Drops the empty object with which a stream starts the arguments that it sends later, as text.
    #[must_use]
    pub fn without_placeholder(mut self) -> Self {
        if self
            .arguments
            .as_object()
            .is_some_and(serde_json::Map::is_empty)
        {
            self.arguments = &Value::Null;
        }
        self
    }
}

impl<'v> Reply<'v> {
    /// Decodes a result, or the one in a call that the provider has run.
    pub fn read(source: &'v Value) -> Self {
        Self {
            id: first_text(source, CALL_IDS),
            name: first_text(source, TOOL_NAMES),
            content: source.first_non_null(RESULTS).unwrap_or(&Value::Null),
            outcome: Outcome::of(source),
            source,
        }
    }
}

impl Outcome {
    fn of(reply: &Value) -> Self {
        let has_failed = |command: &Value| {
            command.has("outcome") && command.at("outcome").count("exit_code") != Some(0)
        };
        let is_error = reply.enables("is_error")
            || reply.has("error")
            || reply.at("response").has("error")
            || reply.at("content").kind().ends_with("_error")
            || matches!(reply.text("status"), Some("error" | "failed"))
            || reply.list("output").iter().any(has_failed);

        // Anthropic marks every failure. Converse and Interactions may say either, or nothing.
        let is_success = reply.has("tool_use_id")
            || (reply.has("toolUseId") && reply.text("status") == Some("success"))
            || (reply.kind().ends_with("_result") && reply.at("is_error") == false);

        if is_error {
            Self::Failed
        } else if is_success {
            Self::Succeeded
        } else {
            Self::Unknown
        }
    }
}

fn first_text<'v>(object: &'v Value, names: &[&str]) -> Option<&'v str> {
    names.iter().find_map(|name| object.text(name))
}
