//! What happens to a call from its first byte to its last.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use candor_client::Error;
use candor_ledger::entry::Subject;
use serde_json::Value;

use crate::api_error::Refusal;
use crate::cache::Stored;
use crate::config::{Recording, Route};
use crate::gateway::Gateway;
use crate::providers::request::{Api, Asked};
use crate::providers::response::Answered;
use crate::proxy::body::{KEPT_BYTES, Kept};
use crate::proxy::call::{CacheWord, Call, Outcome, says};
use crate::proxy::stream::stream;
use crate::proxy::upstream::{patience, returned, send};

/// Takes a call in. It goes on when its caller goes away: the model is paid all the same.
pub(crate) async fn take(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let path = match gateway.route(parts.uri.path()) {
        Ok((_, path)) => path,
        Err(refusal) => return refusal.into_response(),
    };
    let api = Api::of(&parts.method, path);
    let body = match read(&gateway, api, &parts.headers, body).await {
        Ok(body) => body,
        Err(refusal) => return refusal.into_response(),
    };
    let call = tokio::spawn(async move { answer(gateway, parts, body).await });
    match call.await {
        Ok(Ok(response)) => response,
        Ok(Err(refusal)) => refusal.into_response(),
        Err(_) => {
            let message = "a fault in the gateway".to_owned();
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            Refusal::new(api, status, "internal", message).into_response()
        }
    }
}

/// Reads a request, unless it is too long.
pub(crate) async fn read(
    gateway: &Gateway,
    api: Api,
    headers: &HeaderMap,
    body: axum::body::Body,
) -> Result<Bytes, Refusal> {
    let config = &gateway.config;
    let headers = headers.iter();
    let header_bytes: usize = headers
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum();
    if header_bytes > config.header_bytes {
        let most = config.header_bytes;
        let message = format!("the headers have {header_bytes} bytes, and {most} are allowed");
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Err(Refusal::new(api, status, "headers_too_large", message));
    }
    let body = axum::body::to_bytes(body, config.body_bytes).await;
    body.map_err(|problem| {
        let too_long = StatusCode::PAYLOAD_TOO_LARGE;
        let most = config.body_bytes;
        let is_length = std::error::Error::source(&problem)
            .is_some_and(|cause| cause.to_string().contains("length limit"));
        if is_length {
            let message = format!("the request is longer than {most} bytes");
            return Refusal::new(api, too_long, "request_too_large", message);
        }
        let message = format!("the request broke off: {problem}");
        Refusal::new(api, StatusCode::BAD_REQUEST, "request_broke_off", message)
    })
}

async fn answer(gateway: Arc<Gateway>, parts: Parts, body: Bytes) -> Result<Response, Refusal> {
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let (route, path) = gateway.route(path)?;
    let mut call = begin(&gateway, &parts, route, path, body)?;
    let is_cached = call.asked.uncached.is_none();
    let is_required = call.route.recording == Recording::Required;
    let is_ready = !(is_cached || is_required) || gateway.recorder.is_ready().await;
    if is_required && !is_ready {
        let message = "the call cannot be recorded now, so it was not made";
        return Err(unavailable(call.asked.api, message));
    }
    let mut began = call.says.clone();
    began.insert("decision".to_owned(), call.place.decision.clone().into());
    let numbered = gateway.journal.begin(Value::Object(began).to_string());
    let looked_up = async {
        if is_cached && is_ready {
            look_up(&gateway, &mut call).await
        } else {
            None
        }
    };
    let (number, stored) = tokio::join!(numbered, looked_up);
    call.number = number.map_err(|problem| {
        tracing::error!(%problem, "a call was refused");
        let message = "the gateway cannot write to its disk, so the call was not made";
        unavailable(call.asked.api, message)
    })?;
    if let Some(stored) = stored {
        return serve_stored(&gateway, call, stored).await;
    }
    let counted = call.asked.counted(&call.request);
    let counted = counted.filter(|_| call.route.count_streams);
    call.is_counted = counted.is_some();
    let body = counted.unwrap_or_else(|| call.request.clone());
    let key = gateway.keys.get(&call.route.name).map(String::as_str);
    let target = (&call.route, key);
    let kind = (call.asked.api, parts.method);
    match send(&gateway.http, target, kind, path, &parts.headers, body).await {
        Ok(response) => pass_on(gateway, call, response).await,
        Err(refusal) => {
            gateway.end(&call, &Outcome::failed(&refusal)).await?;
            Err(refusal)
        }
    }
}

/// Reads what a call says of itself.
fn begin(
    gateway: &Gateway,
    parts: &Parts,
    route: &Route,
    path: &str,
    request: Bytes,
) -> Result<Call, Refusal> {
    let plain = path.split('?').next().unwrap_or_default();
    let api = Api::of(&parts.method, plain);
    let room = Arc::clone(&gateway.room).try_acquire_owned();
    let room = room.map_err(|_| {
        let message = format!("{} calls are under way already", gateway.config.open_calls);
        let status = StatusCode::SERVICE_UNAVAILABLE;
        Refusal::new(api, status, "too_many_calls", message).again()
    })?;
    if let Some(decision) = parts.headers.get("x-candor-decision") {
        let read = decision.to_str().map_err(|problem| problem.to_string());
        let read = read.and_then(candor_records::subject);
        if !matches!(&read, Ok(Subject::Decision(_))) {
            let problem = read.err().unwrap_or_else(|| "names no decision".to_owned());
            let message = format!("x-candor-decision: {problem}");
            let status = StatusCode::BAD_REQUEST;
            return Err(Refusal::new(api, status, "invalid_header", message));
        }
    }
    let asked = Asked::read(api, &request, &parts.headers, route);
    let place = gateway.links.place(&parts.headers, &asked.follows);
    let source = gateway.journal.name();
    Ok(Call {
        number: 0,
        says: says(source, &parts.headers, route, &asked, &place, plain),
        cache: match asked.uncached {
            Some("off") => CacheWord::Off,
            _ => CacheWord::Bypass,
        },
        began: Instant::now(),
        patience: patience(&parts.headers),
        request,
        name: None,
        is_counted: false,
        route: route.clone(),
        asked,
        place,
        _room: room,
    })
}

/// A stored answer. Whatever stands in its way, the model can still be asked.
async fn look_up(gateway: &Gateway, call: &mut Call) -> Option<Stored> {
    let found: Result<_, Error> = async {
        let fields = call.asked.fields(&call.request, &call.route)?;
        let looked_up = gateway
            .cache
            .look_up(&call.route, fields, call.asked.max_age);
        looked_up.await
    }
    .await;
    match found {
        Ok((name, stored)) => {
            call.cache = CacheWord::Miss;
            // Others need not wait for one that has its answer.
            call.name = stored.is_none().then_some(name);
            stored
        }
        Err(problem) => {
            tracing::warn!(%problem, "the cache was passed by");
            None
        }
    }
}

async fn serve_stored(
    gateway: &Gateway,
    mut call: Call,
    stored: Stored,
) -> Result<Response, Refusal> {
    call.cache = CacheWord::Hit;
    let media_type = stored.media_type.to_str().unwrap_or_default().to_owned();
    let outcome = Outcome {
        status: "ok",
        error_type: None,
        http_status: Some(200),
        first_byte: None,
        answered: Answered::of(call.asked.api, &media_type, &stored.value),
        answer: Kept::of(&stored.value),
        media_type,
        stored: Some(stored.about),
    };
    gateway.end(&call, &outcome).await?;
    let mut response = stored.value.into_response();
    call.mark(response.headers_mut(), outcome.stored.as_ref());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, stored.media_type);
    Ok(response)
}

/// Passes the model's answer on. A short one is recorded before its caller gets it.
async fn pass_on(
    gateway: Arc<Gateway>,
    call: Call,
    mut response: reqwest::Response,
) -> Result<Response, Refusal> {
    let media_type = response.headers().get(header::CONTENT_TYPE);
    let media_type = media_type.and_then(|value| value.to_str().ok());
    let media_type = media_type.unwrap_or_default().to_owned();
    let is_short = response
        .content_length()
        .is_some_and(|len| usize::try_from(len).is_ok_and(|len| len <= KEPT_BYTES));
    let is_json = media_type
        .split(';')
        .next()
        .is_some_and(|name| name.trim().ends_with("json"));
    let is_lines = media_type.contains("ndjson") || media_type.starts_with("text/event-stream");
    if is_lines || !(is_json || is_short) {
        return Ok(stream(gateway, call, response, (media_type, Vec::new())));
    }
    let first_byte = Some(call.began.elapsed());
    let mut answer = Vec::new();
    loop {
        let piece = match tokio::time::timeout(call.patience, response.chunk()).await {
            Ok(piece) => piece.map_err(|problem| problem.without_url().to_string()),
            Err(_) => Err("it stopped in the middle".to_owned()),
        };
        match piece {
            Ok(Some(piece)) => answer.extend_from_slice(&piece),
            Ok(None) => break,
            Err(problem) => {
                let message = format!("the model's answer broke off: {problem}");
                let (api, status) = (call.asked.api, StatusCode::BAD_GATEWAY);
                let refusal = Refusal::new(api, status, "upstream_broke_off", message);
                gateway.end(&call, &Outcome::failed(&refusal)).await?;
                return Err(refusal);
            }
        }
        if answer.len() > KEPT_BYTES {
            return Ok(stream(gateway, call, response, (media_type, answer)));
        }
    }
    let status = response.status();
    let outcome = Outcome {
        status: if status.is_success() { "ok" } else { "error" },
        error_type: None,
        http_status: Some(status.as_u16()),
        first_byte,
        answered: Answered::of(call.asked.api, &media_type, &answer),
        answer: Kept::of(&answer),
        media_type,
        stored: None,
    };
    gateway.end(&call, &outcome).await?;
    let mut passed = (status, returned(response.headers()), answer).into_response();
    call.mark(passed.headers_mut(), None);
    // The caller need not wait until its answer is in the cache.
    tokio::spawn(async move { gateway.store(call, outcome).await });
    Ok(passed)
}

/// Nothing has happened yet.
fn unavailable(api: Api, message: &str) -> Refusal {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    Refusal::new(api, status, "audit_unavailable", message.to_owned()).again()
}
