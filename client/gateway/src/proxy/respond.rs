//! Produces the response to a journaled call, from the cache or from the provider.

use std::sync::Arc;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};

use crate::api_error::{ApiError, ErrorCode};
use crate::cache::CachedResponse;
use crate::gateway::Gateway;
use crate::providers::{JobResults, ParsedResponse, StreamParser};
use crate::proxy::call::{CALLER_DISCONNECTED, Call, Outcome, Status};
use crate::proxy::capture::{CapturedBody, MAX_CAPTURE_BYTES};
use crate::proxy::stream::relay;
use crate::proxy::upstream::{next_chunk, provider_request_id, response_headers, send};

/// The size up to which a JSON response is buffered and parsed. Generated images and large batches
/// of embeddings exceed what is captured.
const MAX_JSON_BYTES: usize = 64 << 20;

pub(super) async fn serve_cached(
    gateway: &Gateway,
    mut call: Box<Call>,
    cached: CachedResponse,
) -> Result<Response, ApiError> {
    let media_type = cached.media_type.to_str().unwrap_or_default().to_owned();
    let mut outcome = Outcome {
        status: Status::Ok,
        http_status: Some(StatusCode::OK),
        parsed: ParsedResponse::parse(call.parsed.api, &media_type, &cached.value),
        body: CapturedBody::new(&cached.value),
        media_type,
        cached: Some(cached.provenance),
        ..Outcome::default()
    };
    call.end(gateway, &mut outcome).await?;

    let mut response = cached.value.into_response();
    let headers = response.headers_mut();
    call.add_headers(headers, outcome.cached.as_ref());
    headers.insert(header::CONTENT_TYPE, cached.media_type);
    call.sample_semantic_hit(gateway);
    Ok(response)
}

/// Sends the call upstream and returns the provider's response.
pub(super) async fn forward(
    gateway: Arc<Gateway>,
    mut call: Box<Call>,
) -> Result<Response, ApiError> {
    // An upstream that remembers sessions would give an answer that others must not get.
    let hides_session = call.may_serve_other_sessions(&gateway);
    let mut amended = None;
    if hides_session {
        amended = call.parsed.without_session_id(&call.body);
    }

    let body = amended.as_ref().unwrap_or(&call.body);
    if call.route.settings.request_stream_usage
        && let Some(body) = call.parsed.with_usage_option(body)
    {
        amended = Some(body);
        call.added_usage_option = true;
    }

    match call
        .unless_disconnected(send(&gateway.http, &call, amended, hides_session))
        .await
    {
        Some(Ok(response)) => return_response(gateway, call, response).await,
        Some(Err(api_error)) => fail(&gateway, call, Outcome::failed(&api_error), api_error).await,
        None => abandon(&gateway, call, Outcome::default()).await,
    }
}

/// Buffers and journals a JSON or short response before the caller receives any of it. Relays
/// others as they arrive.
async fn return_response(
    gateway: Arc<Gateway>,
    mut call: Box<Call>,
    mut response: reqwest::Response,
) -> Result<Response, ApiError> {
    call.provider_request_id = provider_request_id(response.headers());
    let media_type = response
        .headers()
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let mut outcome = Outcome {
        http_status: Some(response.status()),
        headers: response.headers().clone(),
        job_results: JobResults::for_request(&call.request.method, &call.path, response.status()),
        media_type: media_type.unwrap_or_default().to_owned(),
        ..Outcome::default()
    };

    let api = call.parsed.api;
    let parser = StreamParser::new(api, &outcome.media_type, call.added_usage_option);
    if parser.is_some() || !should_buffer(&response, &outcome.media_type) {
        return Ok(relay(gateway, call, response, outcome, parser, Vec::new()));
    }

    outcome.first_byte = Some(call.started.elapsed());
    let mut body = Vec::new();
    loop {
        match call
            .unless_disconnected(next_chunk(&call, &mut response))
            .await
        {
            Some(Ok(Some(chunk))) => body.extend_from_slice(&chunk),
            Some(Ok(None)) => break,
            Some(Err(api_error)) => {
                outcome.body = CapturedBody::new(&body);
                outcome.interrupt(api_error.code.as_str());
                return fail(&gateway, call, outcome, api_error).await;
            }
            None => {
                // Dropping the response cancels the upstream request.
                drop(response);
                return abandon(&gateway, call, outcome).await;
            }
        }

        if body.len() > MAX_JSON_BYTES {
            return Ok(relay(gateway, call, response, outcome, None, body));
        }
    }

    outcome.body = CapturedBody::new(&body);
    outcome.classify(api, ParsedResponse::parse(api, &outcome.media_type, &body));
    if let Some(results) = &mut outcome.job_results {
        results.push(&body);
    }

    call.end(&gateway, &mut outcome).await?;

    let mut reply = Response::new(body.into());
    *reply.status_mut() = response.status();
    *reply.headers_mut() = response_headers(response.headers());
    call.add_headers(reply.headers_mut(), None);
    call.update_cache(gateway, outcome);
    Ok(reply)
}

fn should_buffer(response: &reqwest::Response, media_type: &str) -> bool {
    let len = response
        .content_length()
        .and_then(|len| usize::try_from(len).ok());
    let name = media_type.split(';').next().unwrap_or_default().trim();
    let is_json = name.ends_with("/json") || name.ends_with("+json");
    is_json || len.is_some_and(|len| len <= MAX_CAPTURE_BYTES)
}

/// Records a failed call, and responds with its error and its IDs.
async fn fail(
    gateway: &Gateway,
    mut call: Box<Call>,
    mut outcome: Outcome,
    api_error: ApiError,
) -> Result<Response, ApiError> {
    call.end(gateway, &mut outcome).await?;
    let mut response = api_error.into_response();
    call.add_headers(response.headers_mut(), None);
    Ok(response)
}

/// Records a call whose caller has disconnected. Nobody receives the response.
async fn abandon(
    gateway: &Gateway,
    call: Box<Call>,
    mut outcome: Outcome,
) -> Result<Response, ApiError> {
    outcome.interrupt(CALLER_DISCONNECTED);
    let api_error = ApiError::new(
        call.parsed.api,
        ErrorCode::RequestInterrupted,
        "disconnected",
    );
    fail(gateway, call, outcome, api_error).await
}
