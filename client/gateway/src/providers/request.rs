//! What a request asks for, read from a copy: the caller's own bytes go on as they are.

use axum::http::{HeaderMap, Method};
use bytes::Bytes;
use candor_client::FieldsWithParameters;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::fingerprint::FieldError;
use serde_json::{Map, Value};

use crate::config::{CacheMode, Route};

/// The version of a model that nobody names.
const UNPINNED: &str = "unpinned";

/// Members that make an answer depend on more than the request.
const STATEFUL: [&str; 5] = [
    "background",
    "conversation",
    "container",
    "mcp_servers",
    "previous_response_id",
];

/// Tools that run at the provider's, by how their type begins.
const TOOLS_ELSEWHERE: [&str; 7] = [
    "code_execution",
    "code_interpreter",
    "computer",
    "file_search",
    "image_generation",
    "mcp",
    "web_",
];

/// The kinds of calls that are understood.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    Chat,
    Completions,
    Embeddings,
    Messages,
    Responses,
    /// Passed on and recorded, never cached.
    Other,
}

/// A request.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    pub(crate) api: Api,
    pub(crate) model: Option<String>,
    pub(crate) form: Form,
    /// What it answers: tool calls and responses that came before.
    pub(crate) follows: Vec<Followed>,
    /// Why its answer is not stored; `None` when it may be.
    pub(crate) uncached: Option<&'static str>,
    /// How old a stored answer may be, in seconds; 0 asks for a fresh one, which may be stored.
    pub(crate) max_age: Option<u64>,
}

/// How an answer comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Json,
    /// Event by event. Whether token counts are wanted is left open.
    Stream,
    /// Event by event, and the caller has said whether token counts are wanted.
    StreamAsSaid {
        counts: bool,
    },
}

/// Something that a request refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Followed {
    pub(crate) id: String,
    /// Of a tool call: what came of it.
    pub(crate) result: Option<ToolResult>,
}

/// What came of a tool call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ToolResult {
    pub(crate) digest: TaggedDigest,
    pub(crate) is_error: bool,
}

impl Api {
    /// By the path after the route's own part.
    pub(crate) fn of(method: &Method, path: &str) -> Self {
        let path = path.trim_end_matches('/');
        match path.strip_prefix("/v1").unwrap_or(path) {
            _ if method != Method::POST => Self::Other,
            "/chat/completions" => Self::Chat,
            "/completions" => Self::Completions,
            "/embeddings" => Self::Embeddings,
            "/messages" => Self::Messages,
            "/responses" => Self::Responses,
            _ => Self::Other,
        }
    }

    /// As records name it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Chat => "chat",
            Self::Completions => "completions",
            Self::Embeddings => "embeddings",
            Self::Messages => "messages",
            Self::Responses => "responses",
            Self::Other => "other",
        }
    }
}

impl Asked {
    pub(crate) fn read(api: Api, body: &[u8], headers: &HeaderMap, route: &Route) -> Self {
        let body: Option<Map<String, Value>> = match api {
            Api::Other => None,
            _ => serde_json::from_slice(body).ok(),
        };
        let controls: Vec<String> = headers
            .get_all("cache-control")
            .iter()
            .filter_map(|value| Some(value.to_str().ok()?.to_ascii_lowercase()))
            .collect();
        let says = |word: &str| controls.iter().any(|control| control.contains(word));
        let max_age = controls.iter().find_map(|control| {
            let (_, age) = control.split_once("max-age=")?;
            let digits = age.split(|char: char| !char.is_ascii_digit()).next()?;
            digits.parse().ok()
        });
        let uncached = match &body {
            _ if route.cache == CacheMode::Off => Some("off"),
            None => Some("not understood"),
            _ if says("no-store") => Some("no-store"),
            Some(body) => depends_on_more(body).or_else(|| {
                let is_open = route.cache == CacheMode::Deterministic && !is_determined(api, body);
                is_open.then_some("may differ each time")
            }),
        };
        let body = body.unwrap_or_default();
        Self {
            api,
            model: body.get("model").and_then(Value::as_str).map(str::to_owned),
            form: form(&body),
            follows: followed(&body),
            uncached,
            max_age: if says("no-cache") { Some(0) } else { max_age },
        }
    }

    /// The same request, which also asks for token counts, where it leaves that open.
    pub(crate) fn counted(&self, body: &[u8]) -> Option<Bytes> {
        let is_open = self.form == Form::Stream && matches!(self.api, Api::Chat | Api::Completions);
        let end = body
            .trim_ascii_end()
            .strip_suffix(b"}")
            .filter(|_| is_open)?;
        let asks: &[u8] = br#","stream_options":{"include_usage":true}}"#;
        Some([end, asks].concat().into())
    }

    /// What names its answer in the cache. Everything in the body counts that can change the answer.
    pub(crate) fn fields(
        &self,
        body: &[u8],
        route: &Route,
    ) -> Result<FieldsWithParameters, FieldError> {
        let version = route.model_version.as_deref().unwrap_or(UNPINNED);
        let hardware = candor_client::HARDWARE_UNDISCLOSED;
        let mut fields = FieldsWithParameters::of_request(body, version, hardware)?;
        let form = match self.form {
            Form::Json => "json",
            Form::Stream | Form::StreamAsSaid { counts: false } => "sse",
            Form::StreamAsSaid { counts: true } => "sse-with-usage",
        };
        fields.parameters = fields
            .parameters
            .with("candor_api", self.api.name())
            .with("candor_form", form)
            .with("candor_upstream", route.upstream.as_str());
        Ok(fields)
    }
}

/// Why the same request can get another answer tomorrow.
fn depends_on_more(body: &Map<String, Value>) -> Option<&'static str> {
    let is_set = |name: &str| {
        let value = body.get(name);
        value.is_some_and(|value| !value.is_null() && value != &Value::Bool(false))
    };
    if STATEFUL.into_iter().any(is_set) {
        return Some("depends on what is stored elsewhere");
    }
    let tools = body.get("tools").and_then(Value::as_array);
    let types = tools
        .into_iter()
        .flatten()
        .filter_map(|tool| tool.get("type")?.as_str());
    let runs_elsewhere = |tool: &str| TOOLS_ELSEWHERE.iter().any(|name| tool.starts_with(name));
    let mut types = types;
    if types.any(runs_elsewhere) || body.contains_key("web_search_options") {
        return Some("uses tools that run elsewhere");
    }
    let asks_for_audio = body.get("audio").is_some_and(|audio| !audio.is_null());
    let refers = ["messages", "input"]
        .iter()
        .filter_map(|name| body.get(*name))
        .any(refers_elsewhere);
    (asks_for_audio || refers).then_some("refers to files or sounds")
}

/// Whether something in it is named by an address or an id instead of being there.
fn refers_elsewhere(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(refers_elsewhere),
        Value::Object(members) => members.iter().any(|(name, value)| {
            let is_id = name == "file_id" || name == "file_url";
            let is_address = (name == "url" || name == "image_url")
                && value
                    .as_str()
                    .is_some_and(|text| !text.starts_with("data:"));
            is_id || is_address || refers_elsewhere(value)
        }),
        _ => false,
    }
}

/// Whether the caller asks for the same answer each time.
fn is_determined(api: Api, body: &Map<String, Value>) -> bool {
    let is_zero = |value: &Value| value.as_f64() == Some(0.0);
    let has_seed = body.get("seed").is_some_and(Value::is_number);
    api == Api::Embeddings || has_seed || body.get("temperature").is_some_and(is_zero)
}

fn form(body: &Map<String, Value>) -> Form {
    let streams = body.get("stream") == Some(&Value::Bool(true));
    match body.get("stream_options") {
        _ if !streams => Form::Json,
        None => Form::Stream,
        Some(options) => Form::StreamAsSaid {
            counts: options.get("include_usage") == Some(&Value::Bool(true)),
        },
    }
}

/// The tool calls whose results it brings, and the response that it continues.
fn followed(body: &Map<String, Value>) -> Vec<Followed> {
    let previous = body.get("previous_response_id").and_then(Value::as_str);
    let previous = previous.map(|id| Followed {
        id: id.to_owned(),
        result: None,
    });
    let turns = ["messages", "input"]
        .iter()
        .filter_map(|name| body.get(*name)?.as_array());
    let parts = turns.flatten().flat_map(|turn| {
        let parts = turn.get("content").and_then(Value::as_array);
        parts.into_iter().flatten().chain([turn])
    });
    let results = parts.filter_map(|part| {
        let [chat, response, message] = ["tool_call_id", "call_id", "tool_use_id"]
            .map(|name| part.get(name).and_then(Value::as_str));
        // The tool call itself has such an id too; its result says something.
        let result = match response {
            Some(_) => part.get("output")?,
            None => part.get("content").unwrap_or(&Value::Null),
        };
        let id = chat.or(response).or(message)?.to_owned();
        let text = result
            .as_str()
            .map_or_else(|| result.to_string(), str::to_owned);
        let result = Some(ToolResult {
            digest: TaggedDigest::sha3(sha3_256(text.as_bytes())),
            is_error: part.get("is_error") == Some(&Value::Bool(true)),
        });
        Some(Followed { id, result })
    });
    previous.into_iter().chain(results).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn asked(mode: CacheMode, body: &str) -> Asked {
        let config = Config::of_upstream("http://127.0.0.1:1/v1".to_owned(), mode);
        let route = config.routes.first().expect("invariant: it has one");
        Asked::read(Api::Chat, body.as_bytes(), &HeaderMap::new(), route)
    }

    #[test]
    fn only_what_will_be_answered_the_same_way_again_is_cached() {
        let cached = |mode, body: &str| asked(mode, body).uncached.is_none();
        let (all, strict) = (CacheMode::All, CacheMode::Deterministic);
        assert!(cached(all, r#"{"model": "m", "messages": []}"#));
        assert!(!cached(strict, r#"{"model": "m", "messages": []}"#));
        assert!(cached(strict, r#"{"messages": [], "temperature": 0.0}"#));
        assert!(cached(strict, r#"{"messages": [], "seed": 7}"#));
        assert!(!cached(CacheMode::Off, r#"{"messages": [], "seed": 7}"#));
        for stateful in [
            r#"{"messages": [], "previous_response_id": "r"}"#,
            r#"{"messages": [], "tools": [{"type": "web_search"}]}"#,
            r#"{"messages": [{"content": [{"image_url": {"url": "https://a.example/b.png"}}]}]}"#,
            r#"{"messages": [{"content": [{"type": "file", "file": {"file_id": "f"}}]}]}"#,
            "no JSON",
        ] {
            assert!(!cached(all, stateful), "{stateful}");
        }
        assert!(cached(
            all,
            r#"{"messages": [{"content": [{"image_url": {"url": "data:image/png;base64,"}}]}]}"#
        ));
    }

    #[test]
    fn a_request_says_which_tool_calls_it_answers() {
        let body = r#"{"messages": [{"role": "tool", "tool_call_id": "call_1", "content": "42"},
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "toolu_2"}]}]}"#;
        let follows = asked(CacheMode::All, body).follows;
        let ids: Vec<_> = follows.iter().map(|one| one.id.as_str()).collect();
        assert_eq!(ids, ["call_1", "toolu_2"]);
        let digest = TaggedDigest::sha3(sha3_256(b"42"));
        let result = follows.first().and_then(|one| one.result.as_ref());
        assert_eq!(result.map(|result| result.digest), Some(digest));
    }

    #[test]
    fn streams_are_asked_for_token_counts_only_where_the_caller_leaves_that_open() {
        let counted = |body: &str| asked(CacheMode::All, body).counted(body.as_bytes());
        let asks = r#"{"stream":true,"n": 1.0,"stream_options":{"include_usage":true}}"#;
        let given = counted("{\"stream\":true,\"n\": 1.0}\n");
        assert_eq!(given.as_deref(), Some(asks.as_bytes()));
        for body in [
            r#"{"stream": false}"#,
            r#"{"stream": true, "stream_options": {"include_usage": false}}"#,
            asks,
        ] {
            assert_eq!(counted(body), None, "{body}");
        }
    }
}
