//! Ingestion endpoints, which turn telemetry and logs from other programs into records.
//!
//! The calls have already happened, so they cannot be blocked or served from the cache. Senders
//! retry unacknowledged requests, and duplicates are recorded once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_records::case::model_identity::ModelIdentity;
use candor_records::record::schema::RecordKind;
use serde_json::{Map, Value, json};

use crate::api_error::{ApiError, ErrorCode};
use crate::gateway::Gateway;
use crate::journal::PendingRecord;
use crate::providers::Api;
use crate::proxy::body::{decompress, read_body, reserve_for_parsing, take_parsing_memory};
use crate::proxy::parse_cost;

mod call_line;
mod dead_letters;
pub(crate) mod lines;
mod litellm;
mod otlp;
pub(crate) mod records;

use lines::Lines;
pub(crate) use otlp::Signal;
pub(crate) use otlp::errors::{error_as_status, http_error_as_status};
use otlp::{ConversionContext, Encoding, grpc};

/// The most rejected items that a response describes.
const MAX_DESCRIBED: usize = 100;

const NOT_OBJECTS: &str = "expected a JSON object, an array of objects or JSON Lines";

/// The authenticated actor of an ingestion request, as a request extension.
#[derive(Clone)]
pub(crate) struct Sender(pub(crate) Option<String>);

impl Sender {
    fn actor(request: &Parts) -> Option<&str> {
        request.extensions.get::<Self>()?.0.as_deref()
    }
}

/// The result of parsing one ingestion request.
pub(crate) struct ParsedBatch {
    pub(crate) records: Vec<PendingRecord>,
    /// The reason for each item that is permanently rejected, or becomes a dead letter.
    rejected: Vec<String>,
}

/// The way in which a request's body holds its payload.
#[derive(Clone, Copy)]
enum Transport {
    Grpc,
    Http,
}

/// Handles an OTLP export over HTTP.
pub(crate) async fn otlp_http(gateway: Arc<Gateway>, signal: Signal, request: Request) -> Response {
    let encoding = Encoding::from_headers(request.headers());
    let reply = ingest_otlp(&gateway, signal, request, Transport::Http, encoding).await;
    reply.map(|body| encoding.response(body)).into_response()
}

/// Handles an OTLP export over gRPC. Its errors need [`error_as_status`].
pub(crate) async fn otlp_grpc(gateway: Arc<Gateway>, signal: Signal, request: Request) -> Response {
    let reply = ingest_otlp(
        &gateway,
        signal,
        request,
        Transport::Grpc,
        Encoding::Protobuf,
    )
    .await;
    reply.map(|body| grpc::response(&body)).into_response()
}

/// Journals the records of an OTLP export, and returns the encoded response.
async fn ingest_otlp(
    gateway: &Gateway,
    signal: Signal,
    request: Request,
    transport: Transport,
    encoding: Encoding,
) -> Result<Vec<u8>, ApiError> {
    let context = ConversionContext {
        ancestry: &gateway.ancestry,
        ignored: &gateway.metrics.ignored,
        prices: &gateway.config.prices,
        store_content: gateway.config.stores_ingested_content(),
    };
    let parse = |body: &[u8]| signal.parse(body, encoding, &context);
    let cost_of = match encoding {
        Encoding::Json => parse_cost::of_json,
        Encoding::Protobuf => parse_cost::of_otlp,
    };
    let ingested = ingest(gateway, signal.name(), request, transport, cost_of, parse).await?;
    Ok(signal.reply(&ingested.rejected, encoding))
}

/// Handles `POST /v1/ingest/litellm`.
pub(crate) async fn litellm(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    let parse = |body: &[u8]| litellm::parse(body, gateway.config.stores_ingested_content());
    let cost_of = parse_cost::of_json;
    let result = ingest(
        &gateway,
        "litellm",
        request,
        Transport::Http,
        cost_of,
        parse,
    )
    .await;
    result
        .map(|ingested| json_response(&shortened(&ingested.rejected), &BTreeSet::new()))
        .into_response()
}

/// Handles `POST /v1/ingest/records`.
pub(crate) async fn records(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    ingest_lines(&gateway, request).await.into_response()
}

/// Converts and journals a request's lines, one portion at a time. If the journal fails midway, the
/// sender repeats the request, and the earlier portions are duplicates.
async fn ingest_lines(gateway: &Gateway, request: Request) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let body = read_body(
        gateway,
        Api::Other,
        Sender::actor(&parts),
        &parts.headers,
        body,
    )
    .await?;
    let (body, encoding) = payload(&parts.headers, body, Transport::Http)?;

    // An invalid body leaves no record, so all of it is checked first.
    let len = encoding.is_none().then_some(body.len());
    let check = || {
        let body = decompressed(gateway, body, encoding)?;
        let lines = Lines::read(&body).map_err(invalid_body)?;
        let memory = take_parsing_memory(gateway, Api::Other, lines.cost())?;
        records::check(lines.iter()).map_err(invalid_body)?;
        Ok::<_, ApiError>((lines, (body, memory)))
    };
    let (lines, _memory) = gateway.workers.run(len, check).await?;

    let policy = gateway.client.privacy_policy();
    let mut converter = records::Converter::new(policy);
    let mut recorded = 0;
    let mut refused = Vec::new();
    let mut refused_count = 0;
    for portion in lines.portions() {
        let convert = || {
            let mut records = converter.convert(&portion).map_err(invalid_body)?;
            name_sender(&mut records, &parts);
            let invalid = dead_letters::describe(&gateway.client, &records, recorded);
            Ok::<_, ApiError>((records, invalid))
        };
        let (records, invalid) = gateway.workers.run(len, convert).await?;

        recorded += records.len();
        refused_count += invalid.len();
        refused.extend(invalid);
        refused.truncate(MAX_DESCRIBED);
        gateway.ingest("records", records).await?;
    }

    refused.extend(count_of_others(refused_count));
    Ok(json_response(&refused, &converter.warnings))
}

/// Parses a request and writes its records to the journal.
async fn ingest(
    gateway: &Gateway,
    source: &'static str,
    request: Request,
    transport: Transport,
    cost_of: fn(&[u8]) -> usize,
    parse: impl FnOnce(&[u8]) -> Result<ParsedBatch, String>,
) -> Result<ParsedBatch, ApiError> {
    let (parts, body) = request.into_parts();
    let body = read_body(
        gateway,
        Api::Other,
        Sender::actor(&parts),
        &parts.headers,
        body,
    )
    .await?;
    let (body, encoding) = payload(&parts.headers, body, transport)?;

    let len = encoding.is_none().then_some(body.len());
    let convert = || {
        let body = decompressed(gateway, body, encoding)?;
        let body = reserve_for_parsing(gateway, Api::Other, body, cost_of)?;
        let mut ingested = parse(&body).map_err(invalid_body)?;
        name_sender(&mut ingested.records, &parts);

        let invalid = dead_letters::describe(&gateway.client, &ingested.records, 0);
        ingested.rejected.extend(invalid);
        Ok::<_, ApiError>((ingested, body))
    };

    // The body holds the memory of its records until the journal has them.
    let (mut ingested, _body) = gateway.workers.run(len, convert).await?;
    let records = std::mem::take(&mut ingested.records);
    if source == Signal::Traces.name() {
        gateway
            .ingest_batches(source, span_batches(records))
            .await?;
    } else {
        gateway.ingest(source, records).await?;
    }
    Ok(ingested)
}

/// Separates the traces, and their model calls from the other spans. A batch waits as a whole, and
/// the spans at another gateway may be waiting for these calls.
fn span_batches(records: Vec<PendingRecord>) -> Vec<Vec<PendingRecord>> {
    let mut batches = BTreeMap::<_, Vec<_>>::new();
    for record in records {
        let key = (record.subject.clone(), record.kind != RecordKind::Inference);
        batches.entry(key).or_default().push(record);
    }
    batches.into_values().collect()
}

/// Sets `gateway_caller`. Only the gateway may, so a sender's own value never stays.
fn name_sender(records: &mut [PendingRecord], request: &Parts) {
    const FIELD: &str = "gateway_caller";
    let sender = Sender::actor(request);

    for record in records {
        if (sender.is_some() || record.record.contains(FIELD))
            && let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(&record.record)
        {
            fields.remove(FIELD);
            if let Some(actor) = sender {
                fields.insert(FIELD.to_owned(), actor.into());
            }
            record.record = Value::Object(fields).to_string();
        }
    }
}

/// Returns the payload of a body, with its compression.
fn payload(
    headers: &HeaderMap,
    body: Bytes,
    transport: Transport,
) -> Result<(Bytes, Option<&HeaderValue>), ApiError> {
    Ok(match transport {
        Transport::Http => (body, headers.get(header::CONTENT_ENCODING)),
        Transport::Grpc => {
            let (message, is_compressed) = grpc::message(&body).map_err(invalid_body)?;
            if is_compressed {
                (message, headers.get("grpc-encoding"))
            } else {
                (message, None)
            }
        }
    })
}

fn decompressed(
    gateway: &Gateway,
    body: Bytes,
    encoding: Option<&HeaderValue>,
) -> Result<Bytes, ApiError> {
    match encoding {
        Some(encoding) => decompress(gateway, Api::Other, encoding, body),
        None => Ok(body),
    }
}

fn invalid_body(message: impl Into<String>) -> ApiError {
    ApiError::new(Api::Other, ErrorCode::InvalidBody, message)
}

fn json_response(refused: &[String], warnings: &BTreeSet<String>) -> Response {
    let body = if warnings.is_empty() {
        json!({ "refused": refused })
    } else {
        json!({ "refused": refused, "warnings": warnings })
    };
    (
        [(header::CONTENT_TYPE, "application/json")],
        body.to_string(),
    )
        .into_response()
}

/// Returns the first reasons, and the number of the others.
fn shortened(reasons: &[String]) -> Vec<String> {
    let first = reasons.iter().take(MAX_DESCRIBED).cloned();
    first.chain(count_of_others(reasons.len())).collect()
}

/// Returns the line that stands for the reasons that a response has no room for.
fn count_of_others(reasons: usize) -> Option<String> {
    (reasons > MAX_DESCRIBED).then(|| format!("and {} more", reasons - MAX_DESCRIBED))
}

/// Parses JSON objects given as a single object, an array or JSON Lines.
fn objects(body: &[u8]) -> Result<Vec<Map<String, Value>>, String> {
    let text = candor_ledger::text::read(body).map_err(|error| error.to_string())?;
    let mut objects = Vec::new();
    // A float would round long ids.
    let text = candor_records::value::json::quote_long_numbers(&text);
    for value in serde_json::Deserializer::from_str(&text).into_iter::<Value>() {
        let items = match value.map_err(|error| format!("invalid JSON: {error}"))? {
            Value::Array(items) => items,
            other => vec![other],
        };
        for item in items {
            match item {
                Value::Object(object) => objects.push(object),
                // LiteLLM sends `null` for a call that it could not serialize.
                Value::Null => {}
                _ => return Err(NOT_OBJECTS.to_owned()),
            }
        }
    }
    Ok(objects)
}

fn digest(text: &str) -> String {
    TaggedDigest::sha3(sha3_256(text.as_bytes())).to_string()
}

/// Returns the version of the model that answered, by which reports select calls.
fn answering_version(requested: Option<&str>, observed: Option<&str>) -> Option<String> {
    ModelIdentity::of_call(requested?, None, observed)
        .version
        .map(str::to_owned)
}

/// Derives a decision ID from a record's `source_id`, for a record that has no ID of its own. The
/// journal recognises such an ID, and keys it on the way to the ledger.
fn derived_subject(digest: &str) -> String {
    digest.trim_start_matches("sha3-256:").to_owned()
}

/// Converts a value to text. Returns `None` for null and for the empty string.
fn non_empty_text(value: Option<&Value>) -> Option<String> {
    match value? {
        Value::Null => None,
        Value::String(text) if text.is_empty() => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

/// Returns the role, media type and encoded value of a content, as the journal takes them.
fn content(role: &str, text: &str) -> (String, String, String) {
    let media_type = match text.trim_start().as_bytes().first() {
        Some(b'{' | b'[') => "application/json",
        _ => "text/plain; charset=utf-8",
    };
    (
        role.to_owned(),
        media_type.to_owned(),
        candor_journal::content::compressed(&candor_records::record::credentials::mask(
            text.as_bytes(),
        )),
    )
}
