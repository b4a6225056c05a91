//! Parses a request to find its model, its tool results and whether it is cacheable.

use std::collections::BTreeSet;

use axum::http::{HeaderMap, header};
use bytes::Bytes;
use candor_client::FieldsWithParameters;
use candor_client::internal::confirm::Layout;
use candor_client::internal::{ParametersExt as _, forms};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::internal::without_bom;
use candor_records::transcript::uploads;
use candor_records::transcript::wire::multipart;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::api::Api;
use super::endpoint::{Endpoint, Operation};
use super::fields::{Fields as _, record_name};
use super::history::History;
use super::output_schema::{TextFormat, forced_tool};
use super::provider::{RequestFacts, ResponseFormat};
use super::repeatable::{CACHE_OFF, NOT_UNDERSTOOD};
use super::response::{Expected, ParsedResponse};
use super::session::{self, METADATA_MEMBERS, end_user, session_id};
use super::{parameters, usage_option, verbatim};
use crate::config::CacheMode;
use crate::json::parse_lenient;

/// The reason why a call that could be cached skips the cache.
pub(crate) const NO_STORE: &str = "no-store";

/// The parameter of a cache key with the digest of the [`verbatim`] parts.
const VERBATIM: &str = "candor_verbatim";

/// A request that allows no more tokens than this asks for a label.
const LABEL_TOKENS_MAX: u64 = 64;

/// The fields parsed from a request's path, headers and body.
#[derive(Clone, Debug)]
pub(crate) struct ParsedRequest {
    pub(crate) api: Api,
    /// Whether it is a model call whose body is neither a JSON object nor a form.
    pub(crate) is_unreadable: bool,
    pub(crate) model: Option<String>,
    /// The end user whom the request names, as it was sent. Record only a pseudonym of it.
    pub(crate) user: Option<String>,
    /// Its other names for that user.
    pub(crate) further_names: Vec<String>,
    /// The session or conversation that the client names, as it was sent.
    pub(crate) session: Option<String>,
    pub(crate) history: History,
    /// The IDs of the uploaded files that a model call refers to.
    pub(crate) files: BTreeSet<String>,
    /// The numeric parameters, such as the temperature.
    pub(crate) parameters: Map<String, Value>,
    /// Its only tool, if the model must call it.
    pub(crate) forced_tool: Option<String>,
    /// The form that it requires of the answer's text.
    text_format: TextFormat,
    /// The ID of the stored response that the path names.
    pub(crate) stored_response: Option<String>,
    /// The reason why the call bypasses the cache, or `None` if it is cacheable. Callers see it in
    /// the `x-candor-cache-reason` header.
    pub(crate) bypass_reason: Option<&'static str>,
    /// The maximum age of a cached response, in seconds. Zero forces a fresh response, which may
    /// then be cached.
    pub(crate) max_age: Option<u64>,
    format: ResponseFormat,
    accepts_usage_option: bool,
    layout: Layout,
    /// The parts of the body that the cache key must take as they are written.
    verbatim: Vec<u8>,
    /// The same without the session's ID in `metadata`.
    unlabelled_verbatim: Vec<u8>,
}

impl ParsedRequest {
    pub(crate) fn parse(
        api: Api,
        path: &str,
        query: Option<&str>,
        bytes: &[u8],
        headers: &HeaderMap,
        mode: CacheMode,
    ) -> Self {
        let provider = api.provider();
        let operation = api.operation();
        let endpoint = Endpoint::new(path, query);
        let exact = read_object(api, headers, bytes);
        let is_exact = exact.is_some();
        let body = exact
            .or_else(|| repair_object(api, bytes))
            .unwrap_or_default();
        let facts = if operation.is_cacheable() && body.is_object() {
            provider.read_request(operation, &endpoint, &body)
        } else {
            RequestFacts::not_understood()
        };

        let model_in_path = provider
            .model_in_path(&endpoint)
            .map(|model| percent_decode_str(model).decode_utf8_lossy());
        let mut model = model_in_path.as_deref().or_else(|| body.text("model"));
        if operation == Operation::Interactions {
            model = model.or_else(|| body.text("agent"));
        }

        let control = CacheControl::parse(headers);
        let is_repeatable = operation == Operation::Embeddings || facts.is_deterministic;
        // The first reason that applies is the one that the caller sees.
        let bypass_reason = match facts.bypass_reason {
            _ if mode == CacheMode::Off => Some(CACHE_OFF),
            // Different bodies can be repaired to the same.
            _ if !is_exact => Some(NOT_UNDERSTOOD),
            Some(NOT_UNDERSTOOD) => Some(NOT_UNDERSTOOD),
            _ if control.no_store => Some(NO_STORE),
            Some(reason) => Some(reason),
            None if model.is_none() => Some(NOT_UNDERSTOOD),
            None if mode == CacheMode::Deterministic && !is_repeatable => {
                Some("may differ each time")
            }
            None => None,
        };

        let verbatim = |labels| match bypass_reason {
            None => verbatim::parts(operation, bytes, labels),
            Some(_) => Vec::new(),
        };
        let mut names = end_user(headers, &body).into_iter();
        Self {
            api,
            is_unreadable: api.is_inference() && !body.is_object(),
            model: model.and_then(record_name),
            user: names.next(),
            further_names: names.collect(),
            session: session_id(headers, &endpoint, &body),
            history: facts.history,
            files: if api.is_inference() {
                uploads::referenced(&body)
            } else {
                BTreeSet::new()
            },
            parameters: parameters::read(&body),
            forced_tool: forced_tool(&body).and_then(record_name),
            text_format: TextFormat::of(&body),
            stored_response: match endpoint.resource() {
                ["interactions" | "responses", id, ..]
                    if !matches!(*id, "compact" | "input_tokens") =>
                {
                    record_name(id)
                }
                _ => None,
            },
            verbatim: verbatim(&[]),
            unlabelled_verbatim: verbatim(&METADATA_MEMBERS),
            bypass_reason,
            max_age: control.max_age,
            format: facts.format,
            accepts_usage_option: facts.accepts_usage_option,
            layout: detect_layout(&body),
        }
    }

    /// Returns `body` with `stream_options.include_usage` added, if it requests a chat or text
    /// completion stream without setting that option.
    pub(crate) fn with_usage_option(&self, body: &[u8]) -> Option<Bytes> {
        if !self.accepts_usage_option {
            return None;
        }

        usage_option::add(body).map(Bytes::from)
    }

    /// Returns `body` without the session IDs that a shared cache key leaves out, if it has any.
    pub(crate) fn without_session_id(&self, body: &[u8]) -> Option<Bytes> {
        // The Responses API repeats `metadata`, which is therefore part of the key.
        let in_metadata = match self.api.operation() {
            Operation::Responses => &[][..],
            _ => &METADATA_MEMBERS,
        };
        session::without_session_id(body, in_metadata).map(Bytes::from)
    }

    /// Returns whether the caller asked for a stream.
    pub(crate) fn is_stream(&self) -> bool {
        self.format != ResponseFormat::Json
    }

    pub(crate) fn expected(&self) -> Expected<'_> {
        let limit = self.parameters.get("max_tokens").and_then(Value::as_u64);
        Expected {
            forced_tool: self.forced_tool.as_deref(),
            is_label: limit.is_some_and(|limit| limit <= LABEL_TOKENS_MAX),
            is_json: self.text_format == TextFormat::Json,
        }
    }

    /// Takes a session's ID in `metadata` out of a key from [`Self::cache_fields`].
    pub(crate) fn without_metadata_labels(
        &self,
        mut fields: FieldsWithParameters,
    ) -> FieldsWithParameters {
        fields.parameters.retain(|name| name != VERBATIM);
        if !self.unlabelled_verbatim.is_empty() {
            fields.parameters = fields
                .parameters
                .with_digest_of(VERBATIM, &self.unlabelled_verbatim);
        }
        fields
    }

    pub(crate) fn has_metadata_labels(&self) -> bool {
        self.verbatim != self.unlabelled_verbatim
    }

    /// Builds the cache key from a path and from every part of the body that can change the
    /// response.
    pub(crate) fn cache_fields(
        &self,
        path: &str,
        body: &[u8],
        version: &str,
        hardware: &str,
    ) -> Result<FieldsWithParameters, FieldError> {
        let mut fields = self.layout.read(body, version, hardware)?;

        let model = self.model.clone().unwrap_or_default();
        let model_in_body = std::mem::replace(&mut fields.fields.model_name, model);
        fields.parameters = fields
            .parameters
            .with("candor_api", self.api.name())
            .with(forms::PARAMETER, self.format.name())
            .with_digest_of(
                "candor_target",
                format!("{path} {model_in_body}").as_bytes(),
            );
        if !self.verbatim.is_empty() {
            fields.parameters = fields.parameters.with_digest_of(VERBATIM, &self.verbatim);
        }
        Ok(fields)
    }
}

impl ParsedResponse {
    /// Gives the tool calls without an ID the one under which a continuation of `request` will
    /// refer to them.
    pub(crate) fn link_to(&mut self, request: &ParsedRequest) {
        self.derive_ids(request.history.end.context);
    }
}

impl History {
    /// Adds the results of the provider's tools that were still open at the end of the request.
    pub(crate) fn add_late_results(&mut self, response: &mut ParsedResponse) {
        for (id, result) in std::mem::take(&mut response.late_results) {
            self.add_result(Some(&id), None, result);
            self.ends_in_result = true;
        }
    }
}

fn detect_layout(body: &Value) -> Layout {
    match body.first_non_null(&["messages", "input", "prompt"]) {
        Some(_) if body.at("model").is_string() => Layout::Standard,
        Some(_) if body.get("model").is_none() => Layout::WithoutModel,
        _ => Layout::Foreign,
    }
}

/// Reads the body of an inference or an unknown request as a JSON object, or the text fields of a form.
fn read_object(api: Api, headers: &HeaderMap, body: &[u8]) -> Option<Value> {
    if api.operation() == Operation::Auxiliary {
        return None;
    }

    if !api.operation().is_cacheable()
        && let Some(content_type) = headers.get(header::CONTENT_TYPE)
        && let Ok(content_type) = content_type.to_str()
        && let Some(form) = multipart::text_fields(content_type, body)
    {
        return Some(form);
    }
    serde_json::from_slice(body).ok().filter(Value::is_object)
}

/// Reads JSON that providers accept although it is not strictly valid: with half an emoji, or after a
/// byte order mark.
fn repair_object(api: Api, body: &[u8]) -> Option<Value> {
    let body = without_bom(body);
    if api.operation() == Operation::Auxiliary || !body.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    parse_lenient(body).ok()
}

/// The directives of a request's `Cache-Control` headers.
#[derive(Default)]
struct CacheControl {
    no_store: bool,
    max_age: Option<u64>,
}

impl CacheControl {
    fn parse(headers: &HeaderMap) -> Self {
        let directives = headers
            .get_all(header::CACHE_CONTROL)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split([',', ';']));

        let mut control = Self::default();
        for directive in directives {
            let (name, value) = directive.split_once('=').unwrap_or((directive, ""));
            let max_age = match name.trim().to_ascii_lowercase().as_str() {
                "no-store" => {
                    control.no_store = true;
                    None
                }
                "no-cache" => Some(0),
                "max-age" => value.trim().trim_matches('"').parse().ok(),
                _ => None,
            };

            // The strictest limit applies.
            if let Some(limit) = max_age
                && control.max_age.is_none_or(|earlier| limit < earlier)
            {
                control.max_age = Some(limit);
            }
        }
        control
    }
}
