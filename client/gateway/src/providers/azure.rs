//! Azure `OpenAI`: `OpenAI`'s bodies, with the deployment in the path and another header for keys.

use axum::http::{HeaderMap, HeaderName, StatusCode};
use serde_json::Value;

use super::endpoint::{Endpoint, Operation};
use super::fields::Fields as _;
use super::openai::{self, OpenAi};
use super::provider::{Provider, RequestFacts, bearer};
use super::response::ParsedResponse;

/// The first API version that accepts `stream_options`.
const STREAM_OPTIONS_SINCE: &str = "2024-09-01";

pub(super) struct Azure;

impl Provider for Azure {
    /// Other providers also serve `/openai/v1`, so that path alone does not mean Azure. Azure
    /// accepts their bearer header there.
    fn detect(&self, endpoint: &Endpoint<'_>, headers: &HeaderMap) -> Option<Operation> {
        let is_unversioned =
            endpoint.segments.first() == Some(&"openai") && !endpoint.has_version();
        let is_azure = is_unversioned
            || self.model_in_path(endpoint).is_some()
            || headers.contains_key("api-key");
        if !is_azure {
            return None;
        }

        Some(openai::operation(endpoint).unwrap_or_else(|| endpoint.unparsed_operation()))
    }

    fn key_header(&self, key: &str) -> (HeaderName, String) {
        // Microsoft Entra ID tokens are JSON Web Tokens.
        if key.starts_with("eyJ") && key.contains('.') {
            return bearer(key);
        }
        (HeaderName::from_static("api-key"), key.to_owned())
    }

    fn error_body(&self, status: StatusCode, code: &str, message: &str) -> Value {
        OpenAi.error_body(status, code, message)
    }

    fn error_event(&self, body: &Value) -> Vec<u8> {
        OpenAi.error_event(body)
    }

    fn model_in_path<'a>(&self, endpoint: &Endpoint<'a>) -> Option<&'a str> {
        match endpoint.segments.as_slice() {
            ["openai", "deployments", name, ..] | ["deployments", name, ..] => Some(name),
            _ => None,
        }
    }

    fn read_request(
        &self,
        operation: Operation,
        endpoint: &Endpoint<'_>,
        body: &Value,
    ) -> RequestFacts {
        let mut facts = OpenAi.read_request(operation, endpoint, body);
        let version = endpoint.parameter("api-version");
        let is_old = version.is_some_and(|version| version < STREAM_OPTIONS_SINCE);
        // Requests with data sources are validated separately, and reject the option too.
        if is_old || body.has("data_sources") {
            facts.accepts_usage_option = false;
        }
        facts
    }

    fn read_body(&self, operation: Operation, body: &Value, response: &mut ParsedResponse) {
        OpenAi.read_body(operation, body, response);
    }

    fn read_headers(&self, headers: &HeaderMap, response: &mut ParsedResponse) {
        let region = headers
            .get("x-ms-region")
            .and_then(|value| value.to_str().ok())
            .map(|name| name.replace(' ', "").to_ascii_lowercase());
        response.billing.set_region(region.as_deref());
    }

    fn read_event(&self, operation: Operation, event: &Value, response: &mut ParsedResponse) {
        OpenAi.read_event(operation, event, response);
    }
}
