//! The request handler: validates a call, journals it, and serves it from the cache or the
//! provider.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use candor_client::Error;
use candor_ledger::entry::Subject;
use serde_json::Value;

use crate::api_error::{ApiError, ErrorCode};
use crate::cache::CachedResponse;
use crate::config::{Recording, Route};
use crate::gateway::Gateway;
use crate::providers::request::{Api, ParsedRequest};
use crate::providers::response::ParsedResponse;
use crate::proxy::body::{CapturedBody, MAX_CAPTURE_BYTES};
use crate::proxy::call::{CacheStatus, Call, Outcome, initial_fields};
use crate::proxy::stream::stream;
use crate::proxy::upstream::{read_timeout, response_headers, send};

/// Handles one call. The work runs in its own task and continues if the caller disconnects, because
/// the provider bills the call anyway.
pub(crate) async fn handle(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let path = match gateway.route(parts.uri.path()) {
        Ok((_, path)) => path,
        Err(api_error) => return api_error.into_response(),
    };
    let api = Api::detect(&parts.method, path);
    let body = match read_body(&gateway, api, &parts.headers, body).await {
        Ok(body) => body,
        Err(api_error) => return api_error.into_response(),
    };
    let task = tokio::spawn(async move { serve_call(gateway, parts, body).await });
    match task.await {
        Ok(Ok(response)) => response,
        Ok(Err(api_error)) => api_error.into_response(),
        Err(_) => {
            let message = "internal error in the gateway: see its log".to_owned();
            ApiError::new(api, ErrorCode::Internal, message).into_response()
        }
    }
}

/// Reads a request body, enforcing the limits on header and body size.
pub(crate) async fn read_body(
    gateway: &Gateway,
    api: Api,
    headers: &HeaderMap,
    body: axum::body::Body,
) -> Result<Bytes, ApiError> {
    let config = &gateway.config;
    let headers = headers.iter();
    let header_bytes: usize = headers
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum();
    if header_bytes > config.header_bytes {
        let limit = config.header_bytes;
        let message = format!(
            "the request headers have {header_bytes} bytes, over the limit of {limit} \
             (`max_header_bytes`)"
        );
        return Err(ApiError::new(api, ErrorCode::HeadersTooLarge, message));
    }
    let body = axum::body::to_bytes(body, config.body_bytes).await;
    body.map_err(|error| {
        let limit = config.body_bytes;
        let is_too_large = std::error::Error::source(&error)
            .is_some_and(|cause| cause.to_string().contains("length limit"));
        if is_too_large {
            let message =
                format!("the request body exceeds the limit of {limit} bytes (`max_body_bytes`)");
            return ApiError::new(api, ErrorCode::RequestTooLarge, message);
        }
        let message = format!("failed to read the request body: {error}");
        ApiError::new(api, ErrorCode::RequestInterrupted, message)
    })
}

async fn serve_call(
    gateway: Arc<Gateway>,
    parts: Parts,
    body: Bytes,
) -> Result<Response, ApiError> {
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let (route, path) = gateway.route(path)?;
    let mut call = begin(&gateway, &parts, route, path, body)?;
    let is_cacheable = call.parsed.bypass_reason.is_none();
    let is_required = call.route.recording == Recording::Required;
    let is_ready = !(is_cacheable || is_required) || gateway.recorder.is_ready().await;
    if is_required && !is_ready {
        let message = "the ledger is unavailable, so the call was not forwarded: retry later";
        return Err(unavailable(call.parsed.api, message));
    }
    let mut initial = call.initial_fields.clone();
    initial.insert("decision".to_owned(), call.trace.decision.clone().into());
    let journaled = gateway.journal.begin(Value::Object(initial).to_string());
    let lookup = async {
        if is_cacheable && is_ready {
            look_up(&gateway, &mut call).await
        } else {
            None
        }
    };
    let (number, cached) = tokio::join!(journaled, lookup);
    call.number = number.map_err(|error| {
        tracing::error!(problem = %error, "rejected a call because the journal is not writable");
        let message =
            "the gateway cannot write to its journal, so the call was not forwarded: retry later";
        unavailable(call.parsed.api, message)
    })?;
    if let Some(cached) = cached {
        return serve_cached(&gateway, call, cached).await;
    }
    let amended = call.parsed.with_usage_option(&call.request);
    let amended = amended.filter(|_| call.route.count_streams);
    call.added_usage_option = amended.is_some();
    let body = amended.unwrap_or_else(|| call.request.clone());
    let key = gateway.keys.get(&call.route.name).map(String::as_str);
    let target = (&call.route, key);
    let endpoint = (call.parsed.api, parts.method);
    match send(&gateway.http, target, endpoint, path, &parts.headers, body).await {
        Ok(response) => return_response(gateway, call, response).await,
        Err(api_error) => {
            gateway.end(&call, &Outcome::failed(&api_error)).await?;
            Err(api_error)
        }
    }
}

/// Takes a concurrency permit, validates the headers and parses the request.
fn begin(
    gateway: &Gateway,
    parts: &Parts,
    route: &Route,
    path: &str,
    request: Bytes,
) -> Result<Call, ApiError> {
    let endpoint = path.split('?').next().unwrap_or_default();
    let api = Api::detect(&parts.method, endpoint);
    let permit = Arc::clone(&gateway.permits).try_acquire_owned();
    let permit = permit.map_err(|_| {
        let limit = gateway.config.open_calls;
        let message = format!(
            "the limit of {limit} concurrent calls (`max_in_flight`) is reached: retry later"
        );
        ApiError::new(api, ErrorCode::TooManyCalls, message)
    })?;
    if let Some(decision) = parts.headers.get("x-candor-decision") {
        let subject = decision.to_str().map_err(|error| error.to_string());
        let subject = subject.and_then(candor_records::subject);
        if !matches!(&subject, Ok(Subject::Decision(_))) {
            let error = subject
                .err()
                .unwrap_or_else(|| "expected a decision ID".to_owned());
            let message = format!("invalid header `x-candor-decision`: {error}");
            return Err(ApiError::new(api, ErrorCode::InvalidHeader, message));
        }
    }
    let parsed = ParsedRequest::parse(api, &request, &parts.headers, route);
    let trace = gateway
        .traces
        .context_for(&parts.headers, &parsed.references);
    let source = gateway.journal.name();
    Ok(Call {
        number: 0,
        initial_fields: initial_fields(source, &parts.headers, route, &parsed, &trace, endpoint),
        cache: match parsed.bypass_reason {
            Some("off") => CacheStatus::Off,
            _ => CacheStatus::Bypass,
        },
        started: Instant::now(),
        read_timeout: read_timeout(&parts.headers),
        request,
        cache_slot: None,
        added_usage_option: false,
        route: route.clone(),
        parsed,
        trace,
        _permit: permit,
    })
}

/// Looks the call up in the cache. A failed lookup only bypasses the cache.
async fn look_up(gateway: &Gateway, call: &mut Call) -> Option<CachedResponse> {
    let result: Result<_, Error> = async {
        let fields = call.parsed.cache_fields(&call.request, &call.route)?;
        let lookup = gateway
            .cache
            .look_up(&call.route, fields, call.parsed.max_age);
        lookup.await
    }
    .await;
    match result {
        Ok((slot, cached)) => {
            call.cache = CacheStatus::Miss;
            // After a hit, drop the slot so that identical calls stop waiting.
            call.cache_slot = cached.is_none().then_some(slot);
            cached
        }
        Err(error) => {
            tracing::warn!(problem = %error, "cache lookup failed; bypassing the cache");
            None
        }
    }
}

async fn serve_cached(
    gateway: &Gateway,
    mut call: Call,
    cached: CachedResponse,
) -> Result<Response, ApiError> {
    call.cache = CacheStatus::Hit;
    let media_type = cached.media_type.to_str().unwrap_or_default().to_owned();
    let outcome = Outcome {
        status: "ok",
        error_type: None,
        http_status: Some(200),
        first_byte: None,
        parsed: ParsedResponse::parse(call.parsed.api, &media_type, &cached.value),
        body: CapturedBody::new(&cached.value),
        media_type,
        cached: Some(cached.provenance),
    };
    gateway.end(&call, &outcome).await?;
    let mut response = cached.value.into_response();
    call.add_headers(response.headers_mut(), outcome.cached.as_ref());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, cached.media_type);
    Ok(response)
}

/// Returns the provider's response. A short response is buffered and journaled before the caller
/// receives any of it; others are streamed.
async fn return_response(
    gateway: Arc<Gateway>,
    call: Call,
    mut response: reqwest::Response,
) -> Result<Response, ApiError> {
    let media_type = response.headers().get(header::CONTENT_TYPE);
    let media_type = media_type.and_then(|value| value.to_str().ok());
    let media_type = media_type.unwrap_or_default().to_owned();
    let is_short = response
        .content_length()
        .is_some_and(|len| usize::try_from(len).is_ok_and(|len| len <= MAX_CAPTURE_BYTES));
    let is_json = media_type
        .split(';')
        .next()
        .is_some_and(|name| name.trim().ends_with("json"));
    let is_stream = media_type.contains("ndjson") || media_type.starts_with("text/event-stream");
    if is_stream || !(is_json || is_short) {
        return Ok(stream(gateway, call, response, (media_type, Vec::new())));
    }
    let first_byte = Some(call.started.elapsed());
    let mut body = Vec::new();
    loop {
        let chunk = match tokio::time::timeout(call.read_timeout, response.chunk()).await {
            Ok(chunk) => chunk.map_err(|error| error.without_url().to_string()),
            Err(_) => Err("read timed out".to_owned()),
        };
        match chunk {
            Ok(Some(chunk)) => body.extend_from_slice(&chunk),
            Ok(None) => break,
            Err(error) => {
                let message = format!("the upstream response was interrupted: {error}");
                let api_error =
                    ApiError::new(call.parsed.api, ErrorCode::UpstreamInterrupted, message);
                gateway.end(&call, &Outcome::failed(&api_error)).await?;
                return Err(api_error);
            }
        }
        if body.len() > MAX_CAPTURE_BYTES {
            return Ok(stream(gateway, call, response, (media_type, body)));
        }
    }
    let status = response.status();
    let outcome = Outcome {
        status: if status.is_success() { "ok" } else { "error" },
        error_type: None,
        http_status: Some(status.as_u16()),
        first_byte,
        parsed: ParsedResponse::parse(call.parsed.api, &media_type, &body),
        body: CapturedBody::new(&body),
        media_type,
        cached: None,
    };
    gateway.end(&call, &outcome).await?;
    let mut reply = (status, response_headers(response.headers()), body).into_response();
    call.add_headers(reply.headers_mut(), None);
    // Store in the background, so that the caller does not wait for the cache.
    tokio::spawn(async move { gateway.store(call, outcome).await });
    Ok(reply)
}

/// Builds the error for a call that was not forwarded because it cannot be recorded.
fn unavailable(api: Api, message: &str) -> ApiError {
    ApiError::new(api, ErrorCode::AuditUnavailable, message.to_owned())
}
