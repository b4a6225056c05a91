//! The framing of unary gRPC calls. Bodies are read as on every other endpoint, so that the same
//! limits and authentication apply.

use std::convert::Infallible;
use std::future::ready;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http_body_util::BodyExt as _;

/// A message starts with a flag for compression, and its length in four bytes.
const PREFIX_LEN: usize = 5;
const UNCOMPRESSED: u8 = 0;
const COMPRESSED: u8 = 1;

/// Returns the one message of a request, and whether it is compressed.
pub(in crate::ingest) fn message(body: &Bytes) -> Result<(Bytes, bool), String> {
    match body.split_first_chunk::<PREFIX_LEN>() {
        Some((&[flag @ (UNCOMPRESSED | COMPRESSED), ref len @ ..], rest))
            if u32::try_from(rest.len()) == Ok(u32::from_be_bytes(*len)) =>
        {
            Ok((body.slice(PREFIX_LEN..), flag == COMPRESSED))
        }
        _ => Err("invalid gRPC request: expected exactly one message".to_owned()),
    }
}

pub(in crate::ingest) fn response(message: &[u8]) -> Response {
    let len = u32::try_from(message.len()).unwrap_or(u32::MAX);
    let frame = [&[UNCOMPRESSED][..], &len.to_be_bytes(), message].concat();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));

    // As a stream, because some clients stop reading at a `content-length`, before the trailers.
    let body = Body::from_stream(tokio_stream::once(Ok::<_, Infallible>(frame)));
    let body = Body::new(body.with_trailers(ready(Some(Ok(trailers)))));
    ([(header::CONTENT_TYPE, "application/grpc")], body).into_response()
}
