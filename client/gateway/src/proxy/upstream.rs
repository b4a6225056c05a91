//! Sending a call to its model, and its answer back as it comes.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use bytes::Bytes;

use crate::api_error::Refusal;
use crate::config::Route;
use crate::providers::request::Api;

/// Headers that belong to one connection, and those that the gateway answers for.
const NOT_PASSED: [&str; 14] = [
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

/// How long a model may take to begin its answer, when the caller does not say.
const ANSWERS_WITHIN: Duration = Duration::from_mins(10);

/// Sends it on.
pub(crate) async fn send(
    http: &reqwest::Client,
    (route, key): (&Route, Option<&str>),
    (api, method): (Api, Method),
    path: &str,
    headers: &HeaderMap,
    body: Bytes,
) -> Result<reqwest::Response, Refusal> {
    let upstream = route.upstream.trim_end_matches('/');
    let url = format!("{upstream}{}", path.strip_prefix("/v1").unwrap_or(path));
    let sent = http
        .request(method, url)
        .headers(passed(api, headers, key))
        .body(body)
        .send();
    let refused = |status, code, message| Refusal::new(api, status, code, message);
    match tokio::time::timeout(patience(headers), sent).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(problem)) => {
            let problem = problem.without_url();
            let mut message = format!(
                "the model of route `{}` cannot be reached: {problem}",
                route.name
            );
            let mut cause = std::error::Error::source(&problem);
            while let Some(inner) = cause {
                message = format!("{message}: {inner}");
                cause = inner.source();
            }
            Err(refused(StatusCode::BAD_GATEWAY, "upstream_unreachable", message).again())
        }
        Err(_) => {
            let message = format!("the model of route `{}` did not answer in time", route.name);
            Err(refused(
                StatusCode::GATEWAY_TIMEOUT,
                "upstream_timeout",
                message,
            ))
        }
    }
}

/// A little less than the caller waits, so that it gets an error that it can read.
pub(crate) fn patience(headers: &HeaderMap) -> Duration {
    let told = headers
        .get("x-stainless-read-timeout")
        .or_else(|| headers.get("x-stainless-timeout"));
    let seconds = told.and_then(|value| value.to_str().ok()?.parse::<f64>().ok());
    let told = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds * 0.95).ok());
    told.unwrap_or(ANSWERS_WITHIN)
}

fn passed(api: Api, headers: &HeaderMap, key: Option<&str>) -> HeaderMap {
    let is_passed = |name: &HeaderName| {
        let name = name.as_str();
        !NOT_PASSED.contains(&name) && !name.starts_with("x-candor-")
    };
    let mut passed: HeaderMap = headers
        .iter()
        .filter(|(name, _)| is_passed(name))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    let Some(key) = key else {
        return passed;
    };
    passed.remove("x-api-key");
    passed.remove(header::AUTHORIZATION);
    let (name, value) = match api {
        Api::Messages => (HeaderName::from_static("x-api-key"), key.to_owned()),
        _ => (header::AUTHORIZATION, format!("Bearer {key}")),
    };
    if let Ok(mut value) = HeaderValue::try_from(value) {
        value.set_sensitive(true);
        passed.insert(name, value);
    }
    passed
}

/// The headers of an answer that its caller gets.
pub(crate) fn returned(headers: &HeaderMap) -> HeaderMap {
    let is_returned = |name: &HeaderName| !NOT_PASSED.contains(&name.as_str());
    let headers = headers.iter().filter(|(name, _)| is_returned(name));
    headers
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}
