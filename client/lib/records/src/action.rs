//! The IDs by which several observers' records are known to be of one action.

use candor_ledger::canonical::Object;

use crate::schema::{RecordKind, field};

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
