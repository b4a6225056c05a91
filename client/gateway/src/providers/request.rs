//! Parses a request to find its model, its tool results and whether it is cacheable.

use axum::http::{HeaderMap, Method};
use bytes::Bytes;
use candor_client::FieldsWithParameters;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::fingerprint::FieldError;
use serde_json::{Map, Value};

use crate::config::{CacheMode, Route};

/// The model version used in fingerprints until the real one is known.
const UNPINNED: &str = "unpinned";

/// Request fields that make the response depend on state held by the provider.
const STATEFUL_FIELDS: [&str; 5] = [
    "background",
    "conversation",
    "container",
    "mcp_servers",
    "previous_response_id",
];

/// Type prefixes of tools that the provider runs itself.
const HOSTED_TOOLS: [&str; 7] = [
    "code_execution",
    "code_interpreter",
    "computer",
    "file_search",
    "image_generation",
    "mcp",
    "web_",
];

/// The provider endpoints that the gateway can parse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    Chat,
    Completions,
    Embeddings,
    Messages,
    Responses,
    /// Any other endpoint. Its calls are forwarded and recorded, but never cached.
    Other,
}

/// The fields parsed from a request's body and headers.
#[derive(Clone, Debug)]
pub(crate) struct ParsedRequest {
    pub(crate) api: Api,
    pub(crate) model: Option<String>,
    pub(crate) response_format: ResponseFormat,
    /// The earlier tool calls and responses that this request refers to.
    pub(crate) references: Vec<Reference>,
    /// The reason why the call bypasses the cache, or `None` if it is cacheable. Callers see it in
    /// the `x-candor-cache-reason` header.
    pub(crate) bypass_reason: Option<&'static str>,
    /// The maximum age of a cached response, in seconds. Zero forces a fresh response, which may
    /// then be cached.
    pub(crate) max_age: Option<u64>,
}

/// The response format that the caller requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseFormat {
    Json,
    /// A stream, requested without `stream_options`.
    Stream,
    /// A stream, requested with `stream_options`.
    StreamWithOptions {
        include_usage: bool,
    },
}

/// A reference to an earlier tool call or response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) id: String,
    /// The tool's result, if the reference is to a tool call.
    pub(crate) result: Option<ToolResult>,
}

/// The result of a tool call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ToolResult {
    pub(crate) digest: TaggedDigest,
    pub(crate) is_error: bool,
}

impl Api {
    /// Identifies the endpoint from the method and the path after the route prefix.
    pub(crate) fn detect(method: &Method, path: &str) -> Self {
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

    /// Returns the operation name used in records and metrics.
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

impl ParsedRequest {
    pub(crate) fn parse(api: Api, body: &[u8], headers: &HeaderMap, route: &Route) -> Self {
        let body: Option<Map<String, Value>> = match api {
            Api::Other => None,
            _ => serde_json::from_slice(body).ok(),
        };
        let controls: Vec<String> = headers
            .get_all("cache-control")
            .iter()
            .filter_map(|value| Some(value.to_str().ok()?.to_ascii_lowercase()))
            .collect();
        let has_directive =
            |directive: &str| controls.iter().any(|control| control.contains(directive));
        let max_age = controls.iter().find_map(|control| {
            let (_, age) = control.split_once("max-age=")?;
            let digits = age.split(|char: char| !char.is_ascii_digit()).next()?;
            digits.parse().ok()
        });
        let bypass_reason = match &body {
            _ if route.cache == CacheMode::Off => Some("off"),
            None => Some("not understood"),
            _ if has_directive("no-store") => Some("no-store"),
            Some(body) => external_dependency(body).or_else(|| {
                let may_vary =
                    route.cache == CacheMode::Deterministic && !is_deterministic(api, body);
                may_vary.then_some("may differ each time")
            }),
        };
        let body = body.unwrap_or_default();
        Self {
            api,
            model: body.get("model").and_then(Value::as_str).map(str::to_owned),
            response_format: response_format(&body),
            references: references_in(&body),
            bypass_reason,
            max_age: if has_directive("no-cache") {
                Some(0)
            } else {
                max_age
            },
        }
    }

    /// Returns `body` with `stream_options.include_usage` added, if it requests a chat or text
    /// completion stream without `stream_options`.
    pub(crate) fn with_usage_option(&self, body: &[u8]) -> Option<Bytes> {
        let is_applicable = self.response_format == ResponseFormat::Stream
            && matches!(self.api, Api::Chat | Api::Completions);
        let prefix = body
            .trim_ascii_end()
            .strip_suffix(b"}")
            .filter(|_| is_applicable)?;
        let suffix: &[u8] = br#","stream_options":{"include_usage":true}}"#;
        Some([prefix, suffix].concat().into())
    }

    /// Builds the cache key from every part of the request that can change the response.
    pub(crate) fn cache_fields(
        &self,
        body: &[u8],
        route: &Route,
    ) -> Result<FieldsWithParameters, FieldError> {
        let version = route.model_version.as_deref().unwrap_or(UNPINNED);
        let hardware = candor_client::HARDWARE_UNDISCLOSED;
        let mut fields = FieldsWithParameters::of_request(body, version, hardware)?;
        let response_format = match self.response_format {
            ResponseFormat::Json => "json",
            ResponseFormat::Stream
            | ResponseFormat::StreamWithOptions {
                include_usage: false,
            } => "sse",
            ResponseFormat::StreamWithOptions {
                include_usage: true,
            } => "sse-with-usage",
        };
        fields.parameters = fields
            .parameters
            .with("candor_api", self.api.name())
            .with("candor_form", response_format)
            .with("candor_upstream", route.upstream.as_str());
        Ok(fields)
    }
}

/// Returns the reason, if any, why the response depends on more than the request itself.
fn external_dependency(body: &Map<String, Value>) -> Option<&'static str> {
    let is_set = |name: &str| {
        let value = body.get(name);
        value.is_some_and(|value| !value.is_null() && value != &Value::Bool(false))
    };
    if STATEFUL_FIELDS.into_iter().any(is_set) {
        return Some("depends on what is stored elsewhere");
    }
    let tools = body.get("tools").and_then(Value::as_array);
    let types = tools
        .into_iter()
        .flatten()
        .filter_map(|tool| tool.get("type")?.as_str());
    let is_hosted = |tool: &str| HOSTED_TOOLS.iter().any(|name| tool.starts_with(name));
    let mut types = types;
    if types.any(is_hosted) || body.contains_key("web_search_options") {
        return Some("uses tools that run elsewhere");
    }
    let requests_audio = body.get("audio").is_some_and(|audio| !audio.is_null());
    let is_external = ["messages", "input"]
        .iter()
        .filter_map(|name| body.get(*name))
        .any(has_external_content);
    (requests_audio || is_external).then_some("refers to files or sounds")
}

/// Checks whether `value` refers to content by URL or file ID instead of embedding it.
fn has_external_content(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_external_content),
        Value::Object(fields) => fields.iter().any(|(name, value)| {
            let is_id = name == "file_id" || name == "file_url";
            let is_url = (name == "url" || name == "image_url")
                && value
                    .as_str()
                    .is_some_and(|text| !text.starts_with("data:"));
            is_id || is_url || has_external_content(value)
        }),
        _ => false,
    }
}

/// Checks whether the caller requested a repeatable response.
fn is_deterministic(api: Api, body: &Map<String, Value>) -> bool {
    let is_zero = |value: &Value| value.as_f64() == Some(0.0);
    let has_seed = body.get("seed").is_some_and(Value::is_number);
    api == Api::Embeddings || has_seed || body.get("temperature").is_some_and(is_zero)
}

fn response_format(body: &Map<String, Value>) -> ResponseFormat {
    let is_stream = body.get("stream") == Some(&Value::Bool(true));
    match body.get("stream_options") {
        _ if !is_stream => ResponseFormat::Json,
        None => ResponseFormat::Stream,
        Some(options) => ResponseFormat::StreamWithOptions {
            include_usage: options.get("include_usage") == Some(&Value::Bool(true)),
        },
    }
}

/// Collects the response that the request continues and the tool calls whose results it carries.
fn references_in(body: &Map<String, Value>) -> Vec<Reference> {
    let previous = body.get("previous_response_id").and_then(Value::as_str);
    let previous = previous.map(|id| Reference {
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
        // In the Responses API the tool call has a `call_id` too. Only its result has `output`.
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
        Some(Reference { id, result })
    });
    previous.into_iter().chain(results).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn parse(mode: CacheMode, body: &str) -> ParsedRequest {
        let config = Config::for_upstream("http://127.0.0.1:1/v1".to_owned(), mode);
        let route = config
            .routes
            .first()
            .expect("invariant: `for_upstream` creates one route");
        ParsedRequest::parse(Api::Chat, body.as_bytes(), &HeaderMap::new(), route)
    }

    #[test]
    fn only_repeatable_requests_are_cacheable() {
        let cached = |mode, body: &str| parse(mode, body).bypass_reason.is_none();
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
            "not JSON",
        ] {
            assert!(!cached(all, stateful), "{stateful}");
        }
        assert!(cached(
            all,
            r#"{"messages": [{"content": [{"image_url": {"url": "data:image/png;base64,"}}]}]}"#
        ));
    }

    #[test]
    fn tool_results_are_found_in_a_request() {
        let body = r#"{"messages": [{"role": "tool", "tool_call_id": "call_1", "content": "42"},
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "toolu_2"}]}]}"#;
        let references = parse(CacheMode::All, body).references;
        let ids: Vec<_> = references
            .iter()
            .map(|reference| reference.id.as_str())
            .collect();
        assert_eq!(ids, ["call_1", "toolu_2"]);
        let digest = TaggedDigest::sha3(sha3_256(b"42"));
        let result = references
            .first()
            .and_then(|reference| reference.result.as_ref());
        assert_eq!(result.map(|result| result.digest), Some(digest));
    }

    #[test]
    fn usage_is_requested_only_for_streams_without_stream_options() {
        let with_usage_option =
            |body: &str| parse(CacheMode::All, body).with_usage_option(body.as_bytes());
        let expected = r#"{"stream":true,"n": 1.0,"stream_options":{"include_usage":true}}"#;
        let amended = with_usage_option("{\"stream\":true,\"n\": 1.0}\n");
        assert_eq!(amended.as_deref(), Some(expected.as_bytes()));
        for body in [
            r#"{"stream": false}"#,
            r#"{"stream": true, "stream_options": {"include_usage": false}}"#,
            expected,
        ] {
            assert_eq!(with_usage_option(body), None, "{body}");
        }
    }
}
