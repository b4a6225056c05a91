//! Reads and decompresses request bodies within the limits, and discards those of rejected requests.

use std::io::Read as _;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tokio_stream::StreamExt as _;

use crate::api_error::{ApiError, ErrorCode};
use crate::capacity::{CallPermit, parse_bytes_max};
use crate::gateway::Gateway;
use crate::providers::Api;
use crate::proxy::encoding::Encoding;

/// The longest pause within a request body.
const CHUNK_TIMEOUT: Duration = Duration::from_mins(1);

/// The longest time spent on discarding a body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

const DECODED_CHUNK_BYTES: usize = 64 << 10;

/// A body as the caller sent it.
pub(super) struct CompressedBody {
    pub(super) encoding: HeaderValue,
    pub(super) bytes: Bytes,
}

/// A body that counts against `max_buffered_bytes` until it is dropped.
#[derive(Default)]
struct Buffered {
    bytes: Vec<u8>,
    permit: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Buffered {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A body with the memory for parsing it.
struct Reserved {
    body: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// Like [`read_body`], and then counts the call as in flight. An error counts as a rejection.
pub(crate) async fn read_call_body(
    gateway: &Gateway,
    api: Api,
    caller: Option<&str>,
    headers: &HeaderMap,
    body: Body,
) -> Result<(Bytes, CallPermit), ApiError> {
    let body = read_body(gateway, api, caller, headers, body).await;
    body.and_then(|body| Ok((body, gateway.take_permit(api, caller)?)))
        .inspect_err(|api_error| gateway.count_rejection(api_error.code))
}

/// Reads a request body, enforcing the limits on header size, body size and memory.
pub(crate) async fn read_body(
    gateway: &Gateway,
    api: Api,
    caller: Option<&str>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Bytes, ApiError> {
    let announced_len = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let within_limits =
        check_header_size(gateway, api, headers).and(check_body_size(gateway, api, announced_len));
    if let Err(api_error) = within_limits {
        discard(headers, body).await;
        return Err(api_error);
    }

    let mut chunks = body.into_data_stream();
    let mut buffered = Buffered::default();
    let mut share = gateway.upload_shares.start(caller);
    loop {
        let chunk = match tokio::time::timeout(CHUNK_TIMEOUT, chunks.next()).await {
            Ok(None) => return Ok(Bytes::from_owner(buffered)),
            Ok(Some(chunk)) => chunk.map_err(|error| error.to_string()),
            Err(_) => Err("timed out".to_owned()),
        };
        let chunk = chunk.map_err(|error| {
            let message = format!("failed to read the request body: {error}");
            ApiError::new(api, ErrorCode::RequestInterrupted, message)
        })?;

        let pushed = if share.grow(chunk.len()) {
            buffered.push(gateway, api, &chunk)
        } else {
            Err(memory_is_full(api))
        };
        if let Err(api_error) = pushed {
            drop((buffered, share));
            // Without headers, because a client that sent `Expect` is already sending its body.
            discard(&HeaderMap::new(), Body::from_stream(chunks)).await;
            return Err(api_error);
        }
    }
}

/// Decompresses a body, within the same limits on size and memory.
pub(crate) fn decompress(
    gateway: &Gateway,
    api: Api,
    encoding: &HeaderValue,
    body: Bytes,
) -> Result<Bytes, ApiError> {
    let Some(encoding) = Encoding::parse(encoding) else {
        let message =
            "unsupported compression: expected one of `gzip`, `deflate`, `zstd` and `br`, or none";
        return Err(ApiError::new(api, ErrorCode::UnsupportedEncoding, message));
    };
    if encoding == Encoding::Identity {
        return Ok(body);
    }

    let invalid = |error| {
        let message = format!("failed to decompress the request body: {error}");
        ApiError::new(api, ErrorCode::InvalidBody, message)
    };
    let mut decoder = encoding.decoder(&body).map_err(invalid)?;
    let mut buffered = Buffered::default();
    let mut chunk = vec![0; DECODED_CHUNK_BYTES];

    // It does not yield, so that at most one decoder's window for each worker is in memory.
    loop {
        let len = decoder.read(&mut chunk).map_err(invalid)?;
        if len == 0 {
            return Ok(Bytes::from_owner(buffered));
        }

        let (filled, _) = chunk.split_at(len);
        buffered.push(gateway, api, filled)?;
    }
}

/// Takes the memory that parsing a body will need, for as long as the result lives.
pub(crate) fn reserve_for_parsing(
    gateway: &Gateway,
    api: Api,
    body: Bytes,
    cost_of: fn(&[u8]) -> usize,
) -> Result<Bytes, ApiError> {
    let permit = take_parsing_memory(gateway, api, cost_of(&body))?;
    Ok(Bytes::from_owner(Reserved {
        body,
        _permit: permit,
    }))
}

/// Takes this much of the memory for parsing, if one request may.
pub(crate) fn take_parsing_memory(
    gateway: &Gateway,
    api: Api,
    cost: usize,
) -> Result<OwnedSemaphorePermit, ApiError> {
    let limit = parse_bytes_max(gateway.config.max_body_bytes);
    if cost > limit {
        let message = format!(
            "the request body has too many values: parsing it would take {} MiB, over the limit of \
             {} (eight times `max_body_bytes`). Send it in smaller parts",
            cost >> 20,
            limit >> 20
        );
        return Err(ApiError::new(api, ErrorCode::RequestTooLarge, message));
    }

    let permit = gateway.parsing.take(cost, cost);
    permit.ok_or_else(|| memory_is_full(api))
}

/// Responds with an error to a request whose body has not been read.
pub(crate) async fn reject(
    gateway: &Gateway,
    headers: &HeaderMap,
    body: Body,
    api_error: ApiError,
) -> Response {
    gateway.count_rejection(api_error.code);
    discard(headers, body).await;
    api_error.into_response()
}

/// Most clients send the whole body before they read the response. If the connection closed
/// earlier, they would report a broken pipe instead of the error, and retry.
pub(crate) async fn discard(headers: &HeaderMap, body: Body) {
    // This client waits for permission to send the body.
    if headers.contains_key(header::EXPECT) {
        return;
    }

    let mut chunks = body.into_data_stream();
    let read_all = async { while let Some(Ok(_)) = chunks.next().await {} };
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, read_all).await;
}

impl Buffered {
    fn push(&mut self, gateway: &Gateway, api: Api, chunk: &[u8]) -> Result<(), ApiError> {
        check_body_size(gateway, api, self.bytes.len().saturating_add(chunk.len()))?;

        let permit = gateway
            .buffer
            .take(chunk.len(), self.bytes.len() + chunk.len());
        let permit = permit.ok_or_else(|| memory_is_full(api))?;

        match &mut self.permit {
            Some(earlier) => earlier.merge(permit),
            None => self.permit = Some(permit),
        }
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }
}

fn memory_is_full(api: Api) -> ApiError {
    let message = "the gateway's memory for requests (`max_buffered_bytes`) is full: retry later";
    ApiError::new(api, ErrorCode::TooManyCalls, message)
}

fn check_header_size(gateway: &Gateway, api: Api, headers: &HeaderMap) -> Result<(), ApiError> {
    let limit = gateway.config.max_header_bytes;
    let size: usize = headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum();
    if size <= limit {
        return Ok(());
    }

    let message = format!(
        "the request headers have {size} bytes, over the limit of {limit} (`max_header_bytes`)"
    );
    Err(ApiError::new(api, ErrorCode::HeadersTooLarge, message))
}

fn check_body_size(gateway: &Gateway, api: Api, size: usize) -> Result<(), ApiError> {
    let limit = gateway.config.max_body_bytes;
    if size <= limit {
        return Ok(());
    }
    let message = format!(
        "the request body exceeds the limit of {limit} bytes (`max_body_bytes`), as sent or once decompressed"
    );
    Err(ApiError::new(api, ErrorCode::RequestTooLarge, message))
}
