//! Doors for those who cannot change a URL: what other programs tell of their calls becomes records too.
//!
//! It is told after the fact, so nothing can be refused or answered here. Senders repeat what they got no answer for:
//! a record that is there already is not added again.

use std::io::Read as _;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use serde_json::{Map, Value, json};

use crate::api_error::Refusal;
use crate::gateway::Gateway;
use crate::journal::Said;
use crate::providers::request::Api;
use crate::proxy::handler::read;

mod litellm;
mod otlp;
mod records;

/// What was read of a message.
struct Told {
    records: Vec<Said>,
    /// Parts that can never be a record, and why.
    refused: Vec<String>,
}

/// `POST /v1/traces`
pub(crate) async fn traces(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    let headers = request.headers().clone();
    let is_json = headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    let read = |body: &[u8]| otlp::read(body, is_json, gateway.config.keep_told);
    match take(&gateway, "traces", request, read).await {
        Ok(told) => otlp::reply(&told.refused, is_json),
        Err(refusal) => refusal.into_response(),
    }
}

/// `POST /v1/ingest/litellm`
pub(crate) async fn litellm(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    let read = |body: &[u8]| litellm::read(body, gateway.config.keep_told);
    reply(take(&gateway, "litellm", request, read).await)
}

/// `POST /v1/ingest/records`
pub(crate) async fn shipped(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    reply(take(&gateway, "records", request, records::read).await)
}

/// Puts what a message tells on disk, from where it goes to the ledger.
async fn take(
    gateway: &Gateway,
    door: &'static str,
    request: Request,
    read_records: impl FnOnce(&[u8]) -> Result<Told, String>,
) -> Result<Told, Refusal> {
    let (parts, body) = request.into_parts();
    let body = body_of(gateway, &parts.headers, body).await?;
    let refused = |problem| {
        Refusal::new(
            Api::Other,
            StatusCode::BAD_REQUEST,
            "not_understood",
            problem,
        )
    };
    let mut told = read_records(&body).map_err(refused)?;
    let records = std::mem::take(&mut told.records);
    let count = u64::try_from(records.len()).unwrap_or(0);
    if !records.is_empty() {
        gateway.journal.tell(records).await.map_err(|problem| {
            tracing::error!(%problem, door, "records were refused");
            let message = "the gateway cannot write to its disk".to_owned();
            let status = StatusCode::SERVICE_UNAVAILABLE;
            Refusal::new(Api::Other, status, "audit_unavailable", message).again()
        })?;
    }
    let counter = gateway
        .metrics
        .told
        .get_or_create(&[("door", door.to_owned())]);
    counter.inc_by(count);
    Ok(told)
}

async fn body_of(gateway: &Gateway, headers: &HeaderMap, body: Body) -> Result<Bytes, Refusal> {
    let body = read(gateway, Api::Other, headers, body).await?;
    match headers
        .get(header::CONTENT_ENCODING)
        .map(HeaderValue::as_bytes)
    {
        None | Some(b"identity" | b"") => return Ok(body),
        Some(b"gzip") => {}
        Some(_) => {
            let (status, code) = (StatusCode::UNSUPPORTED_MEDIA_TYPE, "unknown_encoding");
            let message = "want `gzip` or no compression".to_owned();
            return Err(Refusal::new(Api::Other, status, code, message));
        }
    }
    let most = gateway.config.body_bytes;
    let mut plain = Vec::new();
    let unpacked = flate2::read::MultiGzDecoder::new(&*body);
    let unpacked = unpacked
        .take(u64::try_from(most).unwrap_or(u64::MAX).saturating_add(1))
        .read_to_end(&mut plain);
    let (status, code, message) = match unpacked {
        Ok(len) if len <= most => return Ok(plain.into()),
        Ok(_) => {
            let message = format!("unpacked it is longer than {most} bytes");
            (StatusCode::PAYLOAD_TOO_LARGE, "request_too_large", message)
        }
        Err(problem) => (
            StatusCode::BAD_REQUEST,
            "not_understood",
            problem.to_string(),
        ),
    };
    Err(Refusal::new(Api::Other, status, code, message))
}

fn reply(told: Result<Told, Refusal>) -> Response {
    match told {
        Ok(told) => {
            let body = json!({ "refused": told.refused }).to_string();
            ([(header::CONTENT_TYPE, "application/json")], body).into_response()
        }
        Err(refusal) => refusal.into_response(),
    }
}

/// JSON objects as programs send them: one, a list, or one a line.
fn objects(body: &[u8]) -> Result<Vec<Map<String, Value>>, String> {
    let text = candor_ledger::text::read(body).map_err(|problem| problem.to_string())?;
    let mut objects = Vec::new();
    for value in serde_json::Deserializer::from_str(&text).into_iter::<Value>() {
        let items = match value.map_err(|problem| format!("is no JSON: {problem}"))? {
            Value::Array(items) => items,
            other => vec![other],
        };
        for item in items {
            match item {
                Value::Object(members) => objects.push(members),
                // LiteLLM has some where it could not tell about a call.
                Value::Null => {}
                _ => return Err("want JSON objects".to_owned()),
            }
        }
    }
    Ok(objects)
}

fn digest(text: &str) -> String {
    TaggedDigest::sha3(sha3_256(text.as_bytes())).to_string()
}

/// Names a record that names nothing itself, by its digest.
fn subject_of(digest: &str) -> String {
    digest.trim_start_matches("sha3-256:").to_owned()
}

/// As text, where it says something.
fn text_of(value: Option<&Value>) -> Option<String> {
    match value? {
        Value::Null => None,
        Value::String(text) if text.is_empty() => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

fn content(role: &str, text: &str) -> (String, String, String) {
    let media_type = match text.trim_start().as_bytes().first() {
        Some(b'{' | b'[') => "application/json",
        _ => "text/plain; charset=utf-8",
    };
    (
        role.to_owned(),
        media_type.to_owned(),
        STANDARD.encode(text),
    )
}
