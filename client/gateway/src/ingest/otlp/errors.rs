//! Turns the gateway's errors into those of OTLP.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use serde::Serialize;
use serde_json::Value;
use tonic::Code;

use super::encoding::Encoding;

/// The gateway's own errors are much shorter.
const ERROR_LEN_MAX: usize = 64 << 10;

/// The message `google.rpc.Status`, without its details.
#[derive(prost::Message, Serialize)]
struct Status {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
}

/// Turns an error into a gRPC status.
pub(crate) async fn error_as_status(response: Response) -> Response {
    let Some(code) = error_code(response.status()) else {
        return response;
    };
    tonic::Status::new(code, read_message(response.into_body()).await).into_http()
}

/// Gives an error over HTTP a `Status` as its body, in the request's encoding.
pub(crate) async fn http_error_as_status(request: Request, next: Next) -> Response {
    let encoding = Encoding::from_headers(request.headers());
    let response = next.run(request).await;
    let Some(code) = error_code(response.status()) else {
        return response;
    };

    let (mut parts, body) = response.into_parts();
    let status = Status {
        code: code.into(),
        message: read_message(body).await,
    };
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static(encoding.media_type()),
    );
    Response::from_parts(parts, encoding.encode(&status).into())
}

/// Exporters retry only `UNAVAILABLE`.
fn error_code(status: StatusCode) -> Option<Code> {
    Some(match status {
        StatusCode::OK => return None,
        StatusCode::UNAUTHORIZED => Code::Unauthenticated,
        StatusCode::FORBIDDEN => Code::PermissionDenied,
        StatusCode::PAYLOAD_TOO_LARGE => Code::ResourceExhausted,
        StatusCode::UNSUPPORTED_MEDIA_TYPE => Code::Unimplemented,
        status if status.is_server_error() => Code::Unavailable,
        _ => Code::InvalidArgument,
    })
}

async fn read_message(body: Body) -> String {
    let body = to_bytes(body, ERROR_LEN_MAX).await.unwrap_or_default();
    let error: Value = serde_json::from_slice(&body).unwrap_or_default();
    let message = error.pointer("/error/message").and_then(Value::as_str);
    message.unwrap_or_default().to_owned()
}
