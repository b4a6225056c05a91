//! What the gateway itself refuses, in the words that the clients understand.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;

use crate::providers::request::Api;

/// A call that gets no answer of a model.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub(crate) status: StatusCode,
    /// Stable, for programs.
    pub(crate) code: &'static str,
    pub(crate) message: String,
    /// Whether another try may do: clients obey it.
    pub(crate) retry: bool,
    pub(crate) api: Api,
}

impl Refusal {
    pub(crate) fn new(api: Api, status: StatusCode, code: &'static str, message: String) -> Self {
        Self {
            status,
            code,
            message,
            retry: false,
            api,
        }
    }

    /// Nothing has happened yet, so a retry is harmless.
    pub(crate) fn again(self) -> Self {
        Self {
            retry: true,
            ..self
        }
    }

    /// The error as JSON, in the shape of the API that was called.
    pub(crate) fn to_json(&self) -> String {
        let Self { message, code, .. } = self;
        let error = match self.api {
            Api::Messages => json!({
                "type": "error",
                "error": { "type": self.kind(), "message": format!("{message} ({code})") }
            }),
            _ => json!({
                "error": { "message": message, "type": self.kind(), "param": null, "code": code }
            }),
        };
        error.to_string()
    }

    /// The same as an event of a stream that has begun.
    pub(crate) fn to_event(&self) -> String {
        match self.api {
            Api::Messages => format!("event: error\ndata: {}\n\n", self.to_json()),
            _ => format!("data: {}\n\n", self.to_json()),
        }
    }

    /// From the closed list that clients know.
    fn kind(&self) -> &'static str {
        match self.status.as_u16() {
            400 => "invalid_request_error",
            404 => "not_found_error",
            413 => "request_too_large",
            503 => "overloaded_error",
            _ => "api_error",
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut response = (self.status, self.to_json()).into_response();
        let headers = response.headers_mut();
        let json = HeaderValue::from_static("application/json");
        headers.insert(header::CONTENT_TYPE, json);
        let retry = HeaderValue::from_static(if self.retry { "true" } else { "false" });
        headers.insert("x-should-retry", retry);
        if self.retry {
            headers.insert("retry-after-ms", HeaderValue::from_static("1000"));
        }
        response
    }
}
