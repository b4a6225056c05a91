//! The interface that each provider's module implements.

use axum::http::{HeaderMap, HeaderName, StatusCode, header};
pub(super) use candor_client::internal::forms::ResponseFormat;
use serde_json::Value;

use super::endpoint::{Endpoint, Operation};
use super::history::History;
use super::repeatable::NOT_UNDERSTOOD;
use super::response::ParsedResponse;

/// The wire format of one provider's API.
pub(super) trait Provider {
    /// Returns the operation of a `POST` to `endpoint`, or `None` if the request belongs to another
    /// provider.
    fn detect(&self, endpoint: &Endpoint<'_>, headers: &HeaderMap) -> Option<Operation>;

    /// Returns the header that carries `key`.
    fn key_header(&self, key: &str) -> (HeaderName, String) {
        bearer(key)
    }

    /// Builds an error in the shape that the provider's SDKs read.
    fn error_body(&self, status: StatusCode, code: &str, message: &str) -> Value;

    /// Frames an error so that the provider's SDKs raise it in the middle of a stream.
    fn error_event(&self, body: &Value) -> Vec<u8>;

    /// Checks whether the provider's SDKs skip comments in server-sent events.
    fn skips_comments(&self) -> bool {
        true
    }

    /// Returns the model, if the path names it. It overrides a `model` in the body.
    fn model_in_path<'a>(&self, _endpoint: &Endpoint<'a>) -> Option<&'a str> {
        None
    }

    /// Reads a request. `body` is a JSON object.
    fn read_request(
        &self,
        operation: Operation,
        endpoint: &Endpoint<'_>,
        body: &Value,
    ) -> RequestFacts;

    /// Reads a response that is one JSON value.
    fn read_body(&self, operation: Operation, body: &Value, response: &mut ParsedResponse);

    /// Reads what only the response's headers say.
    fn read_headers(&self, _headers: &HeaderMap, _response: &mut ParsedResponse) {}

    /// Reads the next event of a stream.
    fn read_event(&self, operation: Operation, event: &Value, response: &mut ParsedResponse);
}

/// The properties of a request that each provider expresses differently.
#[derive(Default)]
pub(super) struct RequestFacts {
    pub(super) format: ResponseFormat,
    /// True if the gateway may add `stream_options.include_usage`.
    pub(super) accepts_usage_option: bool,
    /// True if the sampling settings ask for a repeatable response.
    pub(super) is_deterministic: bool,
    /// The reason, if any, why the response must not be cached in any mode.
    pub(super) bypass_reason: Option<&'static str>,
    pub(super) history: History,
}

impl RequestFacts {
    /// Describes a request whose response is never cached.
    pub(super) fn not_understood() -> Self {
        Self {
            bypass_reason: Some(NOT_UNDERSTOOD),
            ..Self::default()
        }
    }
}

pub(super) fn bearer(key: &str) -> (HeaderName, String) {
    (header::AUTHORIZATION, format!("Bearer {key}"))
}

/// Returns the error type for a status, from the list that `OpenAI` and Anthropic clients know.
pub(super) fn error_type(status: StatusCode) -> &'static str {
    match status.as_u16() {
        401 => "authentication_error",
        403 => "permission_error",
        404 => "not_found_error",
        413 => "request_too_large",
        429 => "rate_limit_error",
        400..500 => "invalid_request_error",
        503 => "overloaded_error",
        _ => "api_error",
    }
}
