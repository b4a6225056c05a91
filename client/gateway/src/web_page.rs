//! Keeps web pages from acting through a gateway that has no `[auth]`.
//!
//! A browser lets any page send a request to loopback. Servers check `Host` against DNS rebinding,
//! but behind the gateway they get their own.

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

/// Desktop programs and browser extensions have schemes of their own. Any page can send `null`.
fn is_local(origin: &str) -> bool {
    Url::parse(origin)
        .is_ok_and(|url| is_loopback(&url) || !matches!(url.scheme(), "http" | "https"))
}
