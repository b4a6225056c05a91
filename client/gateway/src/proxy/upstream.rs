//! Sends a request to the provider and filters the headers in both directions.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use bytes::Bytes;

use crate::api_error::{ApiError, ErrorCode};
use crate::config::Route;
use crate::providers::request::Api;

/// Headers that are not forwarded: hop-by-hop headers, and those that the gateway handles itself.
const UNFORWARDED_HEADERS: [&str; 14] = [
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
    "x-request-id",
    "request-id",
];

/// The read timeout to use when the caller does not send its own.
const DEFAULT_READ_TIMEOUT: Duration = Duration::from_mins(10);

/// Sends the request upstream and waits for the response headers.
pub(crate) async fn send(
    http: &reqwest::Client,
    (route, key): (&Route, Option<&str>),
    (api, method): (Api, Method),
    path: &str,
    headers: &HeaderMap,
    body: Bytes,
) -> Result<reqwest::Response, ApiError> {
    let upstream = route.upstream.trim_end_matches('/');
    let url = format!("{upstream}{}", path.strip_prefix("/v1").unwrap_or(path));
    let response_future = http
        .request(method, url)
        .headers(request_headers(api, headers, key))
        .body(body)
        .send();
    match tokio::time::timeout(read_timeout(headers), response_future).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) => {
            let error = error.without_url();
            let mut message = format!(
                "the upstream of route `{}` is unreachable: {error}",
                route.name
            );
            let mut cause = std::error::Error::source(&error);
            while let Some(inner) = cause {
                message = format!("{message}: {inner}");
                cause = inner.source();
            }
            Err(ApiError::new(api, ErrorCode::UpstreamUnreachable, message))
        }
        Err(_) => {
            let message = format!(
                "the upstream of route `{}` did not respond in time",
                route.name
            );
            Err(ApiError::new(api, ErrorCode::UpstreamTimeout, message))
        }
    }
}

/// Returns 95% of the timeout that the caller's SDK announces, so that the caller gets an error
/// response before it gives up.
pub(crate) fn read_timeout(headers: &HeaderMap) -> Duration {
    let announced = headers
        .get("x-stainless-read-timeout")
        .or_else(|| headers.get("x-stainless-timeout"));
    let seconds = announced.and_then(|value| value.to_str().ok()?.parse::<f64>().ok());
    let announced = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds * 0.95).ok());
    announced.unwrap_or(DEFAULT_READ_TIMEOUT)
}

/// Returns the headers to send upstream, with `key` in place of the caller's credential.
fn request_headers(api: Api, headers: &HeaderMap, key: Option<&str>) -> HeaderMap {
    let is_forwarded = |name: &HeaderName| {
        let name = name.as_str();
        !UNFORWARDED_HEADERS.contains(&name) && !name.starts_with("x-candor-")
    };
    let mut forwarded: HeaderMap = headers
        .iter()
        .filter(|(name, _)| is_forwarded(name))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    let Some(key) = key else {
        return forwarded;
    };
    forwarded.remove("x-api-key");
    forwarded.remove(header::AUTHORIZATION);
    let (name, value) = match api {
        Api::Messages => (HeaderName::from_static("x-api-key"), key.to_owned()),
        _ => (header::AUTHORIZATION, format!("Bearer {key}")),
    };
    if let Ok(mut value) = HeaderValue::try_from(value) {
        value.set_sensitive(true);
        forwarded.insert(name, value);
    }
    forwarded
}

/// Returns the upstream response headers that the caller receives.
pub(crate) fn response_headers(headers: &HeaderMap) -> HeaderMap {
    let is_forwarded = |name: &HeaderName| !UNFORWARDED_HEADERS.contains(&name.as_str());
    let headers = headers.iter().filter(|(name, _)| is_forwarded(name));
    headers
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}
