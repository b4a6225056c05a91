//! Refuses requests with side effects that another page has made the browser send.
//!
//! `SameSite` cookies are not enough: another port or subdomain counts as the same site.

use axum::extract::{Query, Request};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::error::PageError;

pub(in crate::web) async fn refuse_foreign(request: Request, next: Next) -> Response {
    if has_effect(&request) && is_foreign(request.headers()) {
        let error = "This request came from another page, and was refused. Open the console and \
                     repeat it there.";
        return PageError::Status(StatusCode::FORBIDDEN, error.to_owned()).into_response();
    }
    next.run(request).await
}

/// Reading contents is recorded in the ledger under the user's name.
fn has_effect(request: &Request) -> bool {
    reads_contents(request.uri()) || !request.method().is_safe()
}

pub(in crate::web) fn reads_contents(uri: &Uri) -> bool {
    let query = Query::<Vec<(String, String)>>::try_from_uri(uri);
    query.is_ok_and(|query| query.iter().any(|(name, _)| name == "contents"))
}

/// Returns whether the browser states that a page of another origin made the request.
fn is_foreign(headers: &HeaderMap) -> bool {
    match (
        header_text(headers, "sec-fetch-site"),
        header_text(headers, "origin"),
    ) {
        (Some(site), _) => !matches!(site, "same-origin" | "none"),
        // An older browser.
        (None, Some(origin)) => {
            let host = origin.split_once("://").map(|(_, host)| host);
            host.is_none() || host != header_text(headers, "host")
        }
        (None, None) => false,
    }
}

/// Returns `Secure` as a cookie attribute, unless the browser uses plain HTTP on loopback. Some
/// clients would never send the cookie back there.
pub(in crate::web) fn secure_attribute(headers: &HeaderMap) -> &'static str {
    let host = header_text(headers, "host").map(|host| format!("http://{host}"));
    let address = header_text(headers, "origin").or(host.as_deref());
    let is_proxied =
        header_text(headers, "x-forwarded-proto").is_some_and(|scheme| scheme != "http");
    if is_proxied {
        return "; Secure";
    }
    secure_attribute_at(address.unwrap_or_default())
}

/// Like [`secure_attribute`], for a console with a known address.
pub(in crate::web) fn secure_attribute_at(address: &str) -> &'static str {
    let is_local = address.parse::<Uri>().is_ok_and(|address| {
        address.scheme_str() == Some("http")
            && matches!(address.host(), Some("127.0.0.1" | "localhost" | "[::1]"))
    });
    if is_local { "" } else { "; Secure" }
}

/// Returns a header's value, which is empty if it is not ASCII.
fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    Some(headers.get(name)?.to_str().unwrap_or_default())
}

pub(in crate::web) fn cookie(headers: &HeaderMap, cookie_name: &str) -> Option<String> {
    headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|cookies| cookies.to_str().ok())
        .flat_map(|cookies| cookies.split(';'))
        .find_map(|cookie| {
            let (name, value) = cookie.trim().split_once('=')?;
            (name == cookie_name).then(|| value.to_owned())
        })
}
