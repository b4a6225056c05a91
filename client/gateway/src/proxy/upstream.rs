//! Sends a request to the provider and filters the headers in both directions.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use bytes::Bytes;

use crate::api_error::{ApiError, ErrorCode};
use crate::credentials::{is_candor_token, parameter_credential, parameters};
use crate::headers::header_text;
use crate::providers::{CREDENTIAL_HEADERS, remove_session_headers};
use crate::proxy::call::Call;

/// Headers that are not forwarded: hop-by-hop headers, and those that the gateway handles itself.
const UNFORWARDED_HEADERS: [&str; 12] = [
    "accept-encoding",
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The headers that belong to a caller's own AWS signature.
const SIGNATURE_HEADERS: [&str; 3] = ["x-amz-content-sha256", "x-amz-date", "x-amz-security-token"];

/// The response headers in which providers and other gateways name a request, by preference.
const REQUEST_ID_HEADERS: [&str; 6] = [
    "x-request-id",
    "request-id",
    "apim-request-id",
    "x-amzn-requestid",
    "x-goog-request-id",
    "x-litellm-call-id",
];

/// The request headers in which SDKs announce their own timeout in seconds, by preference.
const TIMEOUT_HEADERS: [&str; 3] = [
    "x-stainless-read-timeout",
    "x-stainless-timeout",
    "x-server-timeout",
];

/// The time by which the gateway outwaits the caller, so that the caller's own timeout fires.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

/// The longest timeout that a caller can announce.
const ANNOUNCED_TIMEOUT_MAX: Duration = Duration::from_hours(2);

/// Sends the caller's own bytes upstream, or else the `amended` body uncompressed, and waits for the
/// response headers.
pub(super) async fn send(
    http: &reqwest::Client,
    call: &Call,
    amended: Option<Bytes>,
    hides_session: bool,
) -> Result<reqwest::Response, ApiError> {
    let mut query: Vec<_> = parameters(&call.request.uri).collect();
    query.retain(|pair| {
        parameter_credential(pair).is_none_or(|key| forwards_credential(call, &key))
    });
    let url = call.route.url(&call.path, &query, &call.request.headers);

    let method = &call.request.method;
    let mut headers = request_headers(call);
    if hides_session {
        remove_session_headers(&mut headers);
    }

    let body = match (amended, &call.compressed) {
        (Some(amended), _) => amended,
        (None, Some(compressed)) => {
            headers.insert(header::CONTENT_ENCODING, compressed.encoding.clone());
            compressed.bytes.clone()
        }
        (None, None) => call.body.clone(),
    };

    if let Some(identity) = &call.route.identity {
        identity.authorize(&call.request, &url, &body, &mut headers).await.map_err(|error| {
            tracing::error!(route = call.route.settings.name, problem = %error, "cannot get the route's cloud credentials");
            let message = "the gateway cannot get the credentials of its cloud identity";
            ApiError::new(call.parsed.api, ErrorCode::NoIdentity, message)
        })?;
    }

    let response = http
        .request(method.clone(), url)
        .headers(headers)
        .body(body)
        .send();
    let (code, problem) = match tokio::time::timeout(read_timeout(call), response).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) => (
            ErrorCode::UpstreamUnreachable,
            format!("is unreachable: {}", describe(error)),
        ),
        Err(_) => (
            ErrorCode::UpstreamTimeout,
            "did not respond in time".to_owned(),
        ),
    };

    let message = format!(
        "the upstream of route `{}` {problem}",
        call.route.settings.name
    );
    Err(ApiError::new(call.parsed.api, code, message))
}

/// Reads the next chunk of a response, or `None` at its end.
pub(super) async fn next_chunk(
    call: &Call,
    response: &mut reqwest::Response,
) -> Result<Option<Bytes>, ApiError> {
    let problem = match tokio::time::timeout(read_timeout(call), response.chunk()).await {
        Ok(Ok(chunk)) => return Ok(chunk),
        Ok(Err(error)) => describe(error),
        Err(_) => "read timed out".to_owned(),
    };
    let message = format!("the upstream response was interrupted: {problem}");
    Err(ApiError::new(
        call.parsed.api,
        ErrorCode::UpstreamInterrupted,
        message,
    ))
}

/// Describes an error with its causes, but without the URL, which may contain a key.
pub(crate) fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    let first: &dyn std::error::Error = &error;
    std::iter::successors(Some(first), |error| (*error).source())
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

/// Returns the longest time that the provider may send nothing.
pub(super) fn read_timeout(call: &Call) -> Duration {
    let configured = Duration::from_secs(call.route.settings.timeout_s.into());
    let announced = TIMEOUT_HEADERS.iter().find_map(|name| {
        let seconds = call.request.headers.get(*name)?.to_str().ok()?;
        Duration::try_from_secs_f64(seconds.parse().ok()?).ok()
    });

    match announced {
        Some(announced) => configured.max(announced.min(ANNOUNCED_TIMEOUT_MAX) + TIMEOUT_MARGIN),
        None => configured,
    }
}

/// A route's key replaces the caller's, and the token that authenticated a caller goes no further.
fn forwards_credential(call: &Call, value: &[u8]) -> bool {
    let is_own_token = call.actor.is_some() && is_candor_token(value);
    !call.route.has_credential() && !is_own_token
}

fn request_headers(call: &Call) -> HeaderMap {
    let mut headers = end_to_end_headers(&call.request.headers, |name, value| {
        !CREDENTIAL_HEADERS.contains(&name.as_str()) || forwards_credential(call, value.as_bytes())
    });
    if call.route.has_credential() {
        for name in SIGNATURE_HEADERS {
            headers.remove(name);
        }
    }

    // The gateway has to read the response.
    headers.insert(
        header::ACCEPT_ENCODING,
        HeaderValue::from_static("identity"),
    );
    if let Ok(id) = HeaderValue::try_from(&call.trace.span_id) {
        headers.entry("x-request-id").or_insert(id);
    }
    if let Some(key) = &call.route.key {
        let (name, value) = call.parsed.api.key_header(key, &call.request.headers);
        let mut value =
            HeaderValue::try_from(value).expect("invariant: the key is printable ASCII");
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    headers
}

/// Returns the upstream response headers that the caller receives.
pub(super) fn response_headers(headers: &HeaderMap) -> HeaderMap {
    end_to_end_headers(headers, |_, _| true)
}

pub(super) fn provider_request_id(headers: &HeaderMap) -> Option<String> {
    REQUEST_ID_HEADERS
        .iter()
        .find_map(|name| header_text(headers, name))
}

/// Copies the headers that concern neither one connection nor this gateway.
pub(crate) fn end_to_end_headers(
    headers: &HeaderMap,
    accept: impl Fn(&HeaderName, &HeaderValue) -> bool,
) -> HeaderMap {
    let hop_by_hop: Vec<_> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|names| names.split(','))
        .collect();
    let is_forwarded = |name: &str| {
        !UNFORWARDED_HEADERS.contains(&name)
            && !name.starts_with("x-candor-")
            && !hop_by_hop
                .iter()
                .any(|other| other.trim().eq_ignore_ascii_case(name))
    };

    headers
        .iter()
        .filter(|(name, value)| is_forwarded(name.as_str()) && accept(name, value))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}
