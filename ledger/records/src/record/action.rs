//! How the records of several observers are known to be of one model call or tool call.

use candor_ledger::canonical::Object;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::record::schema::{CaptureMethod, RecordKind, field};
use crate::record::turn::{MARK_DIGITS, is_hex};

/// Shorter IDs, such as `call_0` and Ollama's `chatcmpl-17`, repeat.
const UNIQUE_ID_LEN_MIN: usize = 16;

/// An ID of a model call or tool call. Records of one case that share one are of the same action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ActionId<'r> {
    /// The provider's ID for a request or its response.
    Response(&'r str),
    /// The ID that an observer gave the action.
    Span(&'r str),
    /// The model's ID for a tool call.
    ToolCall(&'r str),
}

/// The place from which a call was seen. Of several records, that of the first place counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Observer {
    /// Between an agent and its MCP server.
    Mcp,
    /// Between a program and its model.
    Proxy,
    /// In another proxy, such as `LiteLLM`.
    Callback,
    /// In a span or a log record.
    Telemetry,
}

/// The `operation` of an `agent_step` that links its parent, which is recorded already, to the
/// proxied call in `same_call_as`. The step has that call's trace, by which an erasure finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Link {
    /// The call counts in the parent's place.
    SameCall,
    /// The parent may be a copy of the call, but nothing proves it.
    PossiblySameCall,
}

/// The field `candor_action`: keyed digests that every observer can derive from a call's output.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Marks {
    /// Of a tool's arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arguments: Option<String>,
    /// Of the text of a model's answer or a tool's result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The ID of each of `requested_tools`, with the mark of its arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<(String, String)>,
}

impl Observer {
    /// Returns the observer of a record, unless a program or an import stated it.
    pub fn from_fields(fields: &Object) -> Option<Self> {
        match field::CAPTURE.read(fields)? {
            CaptureMethod::Gateway if field::MCP_TRANSPORT.raw().read(fields).is_some() => {
                Some(Self::Mcp)
            }
            CaptureMethod::Gateway => Some(Self::Proxy),
            CaptureMethod::Callback => Some(Self::Callback),
            CaptureMethod::Telemetry => Some(Self::Telemetry),
            _ => None,
        }
    }
}

impl Link {
    /// Returns the link that a record states.
    pub fn from_fields(fields: &Object) -> Option<Self> {
        // A span can state any operation.
        if Observer::from_fields(fields) != Some(Observer::Proxy) {
            return None;
        }

        let operation = field::OPERATION.read(fields)?;
        [Self::SameCall, Self::PossiblySameCall]
            .into_iter()
            .find(|link| link.name() == operation)
    }

    /// Returns the stored name.
    pub fn name(self) -> &'static str {
        match self {
            Self::SameCall => "same_call",
            Self::PossiblySameCall => "possibly_same_call",
        }
    }
}

impl Marks {
    /// Returns the marks of a record, if it has any.
    pub fn from_fields(fields: &Object) -> Option<Self> {
        serde_json::from_str(&field::CANDOR_ACTION.read(fields)?.to_text()).ok()
    }

    /// Returns every mark.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let requests = self.requests.iter_mut().map(|(_, arguments)| arguments);
        requests.chain(&mut self.arguments).chain(&mut self.output)
    }

    /// Whether a field holds only marks and IDs. No schema has it, so only then is it permanent.
    pub(crate) fn is_field(name: &str, value: &Value, is_id: impl Fn(&str) -> bool) -> bool {
        name == field::CANDOR_ACTION.name()
            && Self::deserialize(value).is_ok_and(|mut marks| {
                marks.requests.iter().all(|(id, _)| is_id(id))
                    && marks.iter_mut().all(|mark| is_hex(mark, MARK_DIGITS))
            })
    }
}

impl<'r> ActionId<'r> {
    /// Returns the IDs of the action that a record describes.
    pub fn from_record(kind: &str, fields: &'r Object) -> Vec<Self> {
        let mut ids = Vec::from_iter(field::SPAN_ID.read(fields).map(Self::Span));
        match RecordKind::parse(kind) {
            // A cache hit repeats the IDs of the call that filled the cache.
            Some(RecordKind::Inference) if field::READ_SEQ.read(fields).is_none() => {
                let stated = [field::RESPONSE_ID, field::PROVIDER_REQUEST_ID];
                let stated = stated.into_iter().filter_map(|id| id.read(fields));
                ids.extend(stated.filter(|id| is_unique_id(id)).map(Self::Response));
            }
            Some(RecordKind::Tool) => {
                let stated = field::CALL_ID.read(fields);
                ids.extend(stated.filter(|id| is_unique_id(id)).map(Self::ToolCall));
            }
            _ => {}
        }
        ids
    }
}

/// Whether an ID is long enough to stand for one action.
pub fn is_unique_id(id: &str) -> bool {
    id.len() >= UNIQUE_ID_LEN_MIN
}

/// Whether strangers may have the same session ID, such as `1` or `default-conversation`.
pub fn is_shareable_session(id: &str) -> bool {
    let is_words = |char: char| char.is_lowercase() || !char.is_alphanumeric();
    !is_unique_id(id.trim()) || id.chars().all(is_words)
}

/// Returns the ID by which a [`Link`] refers to a record. Logs have no span.
pub fn record_id(fields: &Object) -> Option<&str> {
    field::SPAN_ID
        .read(fields)
        .or(field::SOURCE_ID.read(fields))
}

/// Whether a model's name for a tool certainly stands for this tool of this MCP server.
pub fn names_tool(requested: &str, tool: &str, server: Option<&str>) -> bool {
    requested == tool || server.is_some_and(|server| requested == format!("mcp__{server}__{tool}"))
}
