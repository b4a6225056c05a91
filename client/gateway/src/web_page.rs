//! Keeps web pages from acting through a gateway that has no `[auth]`.
//!
//! A browser lets any page send a request to loopback. Servers check `Host` against DNS rebinding,
//! but behind the gateway they get their own.

use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use candor_runtime::client::is_loopback;
use reqwest::Url;

use crate::api_error::{ApiError, ErrorCode};
use crate::providers::Api;

/// Fails if an unauthenticated request comes from a page that is not on loopback. `action` says what
/// the gateway would do in its own name.
pub(crate) fn refuse_remote_origin(
    api: Api,
    actor: Option<&str>,
    headers: &HeaderMap,
    action: &str,
) -> Result<(), ApiError> {
    let Some(origin) = headers.get(header::ORIGIN) else {
        return Ok(());
    };
    if actor.is_some() || origin.to_str().is_ok_and(is_local) {
        return Ok(());
    }

    let message = format!("a web page cannot {action} through a gateway without `[auth]`");
    Err(ApiError::new(api, ErrorCode::Forbidden, message))
}

/// Fails unless the request is addressed to loopback. A page whose name resolves there sends that
/// name.
pub(crate) fn refuse_remote_host(request: &Parts) -> Result<(), ApiError> {
    // HTTP/2 has the host in the URI.
    let header = request.headers.get(header::HOST);
    let host = request.uri.host().or_else(|| header?.to_str().ok());
    let url = host.and_then(|host| Url::parse(&format!("http://{host}")).ok());
    if url.is_some_and(|url| is_loopback(&url)) {
        return Ok(());
    }

    let message = "the `Host` header must be `localhost` or a loopback address (`check_host`)";
    Err(ApiError::new(Api::Other, ErrorCode::Forbidden, message))
}

/// Desktop programs and browser extensions have schemes of their own. Any page can send `null`.
fn is_local(origin: &str) -> bool {
    Url::parse(origin)
        .is_ok_and(|url| is_loopback(&url) || !matches!(url.scheme(), "http" | "https"))
}
