//! The errors that the gateway itself returns, in the formats that provider clients parse.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;

use crate::providers::request::Api;

/// Declares [`ErrorCode`]. Each entry gives the code on the wire, the HTTP status and the advice for
/// the reference page, where the doc comment becomes the meaning.
macro_rules! error_codes {
    ($($(#[doc = $doc:literal])+ $name:ident = $code:literal, $status:ident, $advice:literal;)+) => {
        /// The stable, machine-readable code of an [`ApiError`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum ErrorCode {
            $($(#[doc = $doc])+ $name,)+
        }

        impl ErrorCode {
            /// Every code, with its meaning and advice.
            #[cfg(test)]
            pub(crate) const DOCUMENTED: &[(Self, &str, &str)] =
                &[$((Self::$name, concat!($($doc),+), $advice),)+];

            pub(crate) fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $code,)+
                }
            }

            pub(crate) fn status(self) -> StatusCode {
                match self {
                    $(Self::$name => StatusCode::$status,)+
                }
            }
        }
    };
}

error_codes! {
    /// The `x-candor-decision` header is not a valid decision ID.
    InvalidHeader = "invalid_header", BAD_REQUEST,
        "Send a decision ID, such as `loan-17`, or omit the header.";
    /// The body of an ingestion request is not valid JSON, OTLP or gzip.
    InvalidBody = "not_understood", BAD_REQUEST,
        "Check the sender's format. Nothing from the request was recorded.";
    /// The request body could not be read to its end.
    RequestInterrupted = "request_broke_off", BAD_REQUEST,
        "Send the request again. It was not forwarded.";
    /// No route has the name that follows `/r/` in the path.
    UnknownRoute = "unknown_route", NOT_FOUND,
        "Correct the base URL, or add the route.";
    /// The request body exceeds `max_body_bytes`, before or after decompression.
    RequestTooLarge = "request_too_large", PAYLOAD_TOO_LARGE,
        "Send smaller requests, or raise the limit.";
    /// An ingestion request has a `Content-Encoding` other than `gzip`.
    UnsupportedEncoding = "unknown_encoding", UNSUPPORTED_MEDIA_TYPE,
        "Use gzip or no compression.";
    /// The request headers exceed `max_header_bytes`.
    HeadersTooLarge = "headers_too_large", REQUEST_HEADER_FIELDS_TOO_LARGE,
        "Send fewer or shorter headers, or raise the limit.";
    /// The handler failed because of a bug in the gateway. The call may have been forwarded.
    Internal = "internal", INTERNAL_SERVER_ERROR,
        "Report it, with the gateway's log.";
    /// The outcome could not be written to the journal, so the response was withheld. The provider
    /// may bill the call. Only routes with `recording = "required"` return this.
    NotRecorded = "audit_not_recorded", BAD_GATEWAY,
        "Check the journal's disk before you retry.";
    /// The provider's response stopped early or timed out. The provider may bill the call.
    UpstreamInterrupted = "upstream_broke_off", BAD_GATEWAY,
        "Discard the partial response, and retry if a second call is acceptable.";
    /// The connection to the provider failed before a response arrived.
    UpstreamUnreachable = "upstream_unreachable", BAD_GATEWAY,
        "Retry. If it persists, check the route's `upstream` and the network.";
    /// The request was not forwarded or ingested, because the journal is not writable or because the
    /// ledger is unavailable on a route with `recording = "required"`.
    AuditUnavailable = "audit_unavailable", SERVICE_UNAVAILABLE,
        "Retry. If it persists, check the cluster and the journal's disk.";
    /// The gateway is already handling `max_in_flight` calls.
    TooManyCalls = "too_many_calls", SERVICE_UNAVAILABLE,
        "Retry, or raise the limit.";
    /// The provider sent no response headers within the read timeout. It may bill the call.
    UpstreamTimeout = "upstream_timeout", GATEWAY_TIMEOUT,
        "Raise the client's timeout, or request a stream.";
}

impl ErrorCode {
    /// Checks whether clients should retry automatically, because the model has produced nothing.
    pub(crate) fn is_retryable(self) -> bool {
        matches!(
            self,
            Self::AuditUnavailable | Self::TooManyCalls | Self::UpstreamUnreachable
        )
    }
}

/// An error response that comes from the gateway rather than from the provider.
#[derive(Clone, Debug)]
pub(crate) struct ApiError {
    /// The API whose error format the caller expects.
    api: Api,
    pub(crate) code: ErrorCode,
    message: String,
}

impl ApiError {
    pub(crate) fn new(api: Api, code: ErrorCode, message: String) -> Self {
        Self { api, code, message }
    }

    /// Renders the error in the JSON format of the API that was called.
    fn to_json(&self) -> String {
        let (message, code) = (&self.message, self.code.as_str());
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

    /// Renders the error as a server-sent event, for a stream that has already started.
    pub(crate) fn to_event(&self) -> String {
        match self.api {
            Api::Messages => format!("event: error\ndata: {}\n\n", self.to_json()),
            _ => format!("data: {}\n\n", self.to_json()),
        }
    }

    /// Returns the error type, from the fixed list that provider clients know.
    fn kind(&self) -> &'static str {
        match self.code.status().as_u16() {
            400 => "invalid_request_error",
            404 => "not_found_error",
            413 => "request_too_large",
            503 => "overloaded_error",
            _ => "api_error",
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = (self.code.status(), self.to_json()).into_response();
        let headers = response.headers_mut();
        let json = HeaderValue::from_static("application/json");
        headers.insert(header::CONTENT_TYPE, json);
        let retry = HeaderValue::from_static(if self.code.is_retryable() {
            "true"
        } else {
            "false"
        });
        headers.insert("x-should-retry", retry);
        if self.code.is_retryable() {
            headers.insert("retry-after-ms", HeaderValue::from_static("1000"));
        }
        response
    }
}
